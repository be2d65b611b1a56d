//! Removes the `resolv.conf` files of named namespaces that outlived their endpoints, for example after a reboot.

use std::{collections::BTreeSet, sync::Arc};

use overlay_dns::NetnsFile;
use overlay_model::chain;
use tracing::{info, warn};

use crate::shared::Shared;

/// Runs immediately and then at the audit interval, until the future is dropped.
pub(super) async fn remove_leftovers(shared: Arc<Shared>) {
    loop {
        remove(&shared);
        tokio::time::sleep(shared.settings.audit_interval).await;
    }
}

fn remove(shared: &Shared) {
    // List the files first: each is written after its endpoint is created.
    let written = NetnsFile::all_of(&shared.settings.run_dir);
    if written.is_empty() {
        return;
    }
    let needed: BTreeSet<NetnsFile> = shared
        .directory()
        .iter()
        .filter_map(|endpoint| NetnsFile::of(&endpoint.netns))
        .collect();
    for file in written.iter().filter(|file| !needed.contains(file)) {
        let path = file.path().display();
        match file.take() {
            Ok(()) => {
                info!(file = %path, "removed the resolv.conf of a namespace that has no endpoints");
            }
            Err(error) => {
                warn!(
                    error = chain(&error),
                    file = %path,
                    "could not remove a stale resolv.conf; DNS lookups in its namespace will fail"
                );
            }
        }
    }
}
