//! Removes files of named namespaces that outlived their endpoints, as after a restart of the machine.

use std::{collections::BTreeSet, sync::Arc};

use overlay_dns::NetnsFile;
use tracing::{info, warn};

use crate::shared::Shared;

/// Looks at once and then at the interval of the audits, until it is dropped.
pub(crate) async fn remove_leftovers(shared: Arc<Shared>) {
    loop {
        remove(&shared);
        tokio::time::sleep(shared.settings.audit_interval).await;
    }
}

fn remove(shared: &Shared) {
    // The files first: each is written after its endpoint was made.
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
            Ok(()) => info!(file = %path, "removed: its namespace has no endpoint"),
            Err(error) => warn!(%error, file = %path, "could not be removed; nobody answers there"),
        }
    }
}
