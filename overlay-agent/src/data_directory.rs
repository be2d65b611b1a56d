//! Notices that the data directory is full, or was removed while the agent runs. Traffic goes on, but the next agent would know
//! neither its swarm nor its endpoints.

use std::{future::pending, path::Path, time::Duration};

use overlay_model::chain;
use tokio::time::sleep;
use tracing::error;

use super::lock::DATA_LOCK;

/// Whether the directory still has the running agent's lock.
pub(super) fn is_there(data_dir: &Path) -> bool {
    data_dir.join(DATA_LOCK).exists()
}

/// Why the directory takes no write at this moment.
pub(super) fn fault(data_dir: &Path) -> Option<String> {
    overlay_files::probe(data_dir)
        .err()
        .map(|error| chain(&error))
}

/// Logs an error when the directory is gone. Looks once in each interval; never ends.
pub(super) async fn watch(data_dir: &Path, interval: Duration) {
    while is_there(data_dir) {
        sleep(interval).await;
    }
    error!(
        directory = %data_dir.display(),
        "the data directory was removed: after a restart this host would have lost its swarm and its endpoints; \
         `overlay doctor` says what to do"
    );
    pending::<()>().await;
}
