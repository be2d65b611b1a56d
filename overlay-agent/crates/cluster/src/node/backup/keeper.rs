//! Workers keep a copy of the managers' state, so that it survives the loss of all managers.
//!
//! Some workers have a sealed backup of nearly the current state in `<data-dir>/swarm/sealed.backup`. A manager that is
//! being restored asks for it.

use std::{fs, path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use overlay_files::FileError;
use overlay_model::{ClusterView, NodeId, Role, chain};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tracing::{debug, info, warn};

use super::Sealed;
use crate::{
    client::{Client, ClientError},
    consensus::continuation_index,
    node::Disk,
    server::ErrorKind,
};

const FILE: &str = "sealed.backup";

/// The last backup from before the managers were lost.
const BEFORE: &str = "sealed-before.backup";

/// Number of workers that keep a backup.
pub(super) const KEEPERS: usize = 7;

/// Interval between checks for changes that no view shows.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Minimum interval between fetches; at least this multiple of the time that a fetch took.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const PAUSE_FACTOR: u32 = 20;

/// Whether a worker is one of those that keep a backup: the first ones by identifier.
fn is_keeper(view: &ClusterView, node: NodeId) -> bool {
    let workers = view
        .members
        .values()
        .filter(|member| member.role == Role::Worker);
    workers.take(KEEPERS).any(|member| member.id == node)
}

/// The sealed backup on this node, if there is one.
pub fn kept(disk: &Disk) -> Option<Vec<u8>> {
    fs::read(disk.directory().join(FILE)).ok()
}

/// Keeps this node's sealed backup up to date, and sends it to a manager that is being restored, until the view has no
/// more receivers.
pub async fn keep(
    client: Client,
    disk: Disk,
    node: NodeId,
    mut view: watch::Receiver<Arc<ClusterView>>,
) {
    let file = disk.directory().join(FILE);
    let mut index = kept(&disk)
        .and_then(|bytes| Sealed::from_bytes(&bytes).ok())
        .map_or(0, |sealed| sealed.index());
    loop {
        if is_keeper(&view.borrow_and_update(), node) {
            let begun = Instant::now();
            let pause = match client.sealed_backup(index).await {
                Ok(fetched) => {
                    let saved = fetched.and_then(|bytes| save(&file, &bytes, index));
                    index = saved.unwrap_or(index);
                    (begun.elapsed() * PAUSE_FACTOR).max(MIN_PAUSE)
                }
                Err(error) if is_wanted(&error) => {
                    give(&client, &file).await;
                    MIN_PAUSE
                }
                Err(error) => {
                    debug!(
                        error = chain(&error),
                        "could not fetch a newer sealed backup"
                    );
                    MIN_PAUSE
                }
            };
            sleep(pause).await;
        }
        tokio::select! {
            changed = view.changed() => if changed.is_err() { return },
            () = sleep(CHECK_INTERVAL) => {}
        }
    }
}

fn is_wanted(error: &ClientError) -> bool {
    error
        .refusal()
        .is_some_and(|refusal| refusal.kind == ErrorKind::Conflict)
}

async fn give(client: &Client, file: &Path) {
    let Ok(bytes) = fs::read(file) else {
        return;
    };
    match client.give_backup(Bytes::from(bytes)).await {
        Ok(()) => info!("sent this node's sealed backup to a manager that is being restored"),
        Err(error) => debug!(
            error = chain(&error),
            "could not send this node's sealed backup"
        ),
    }
}

/// Returns the index of the stored backup. A much older backup is kept beside it: it may be all that is left of what a
/// restored swarm has lost.
fn save(file: &Path, bytes: &[u8], before: u64) -> Option<u64> {
    let index = Sealed::from_bytes(bytes).ok()?.index();
    let unfinished = file.with_extension("new");
    let write = || -> Result<(), FileError> {
        if before > 0
            && index >= continuation_index(before, 0)
            && let Some(older) = overlay_files::read(file)?
        {
            overlay_files::replace(&file.with_file_name(BEFORE), &unfinished, &older)?;
        }
        overlay_files::replace(file, &unfinished, bytes)
    };
    match write() {
        Ok(()) => Some(index),
        Err(error) => {
            warn!(error = chain(&error), "could not save the sealed backup");
            None
        }
    }
}
