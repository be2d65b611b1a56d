//! Notices that the data directory is full, or was removed while the agent runs. Traffic goes on, but the next agent would know
//! neither its swarm nor its endpoints.

use std::{
    future::pending,
    path::{Path, PathBuf},
    time::Duration,
};

use overlay_model::chain;
use tokio::time::sleep;
use tracing::error;

/// The lock file of the data directory. That of the run directory has another name, because both may be one directory.
pub(crate) const DATA_LOCK: &str = "data.lock";

/// Whether the directory still has the running agent's lock.
pub(crate) fn is_there(data_dir: &Path) -> bool {
    data_dir.join(DATA_LOCK).exists()
}

/// Why the directory takes no write at this moment.
pub(crate) fn fault(data_dir: &Path) -> Option<String> {
    overlay_files::probe(data_dir)
        .err()
        .map(|error| chain(&error))
}

/// Logs an error when the directory is gone. Looks once in each interval; never ends.
pub(crate) async fn watch(data_dir: PathBuf, interval: Duration) {
    while is_there(&data_dir) {
        sleep(interval).await;
    }
    error!(
        directory = %data_dir.display(),
        "the data directory was removed: after a restart this host would have lost its swarm and its endpoints; \
         `overlay doctor` says what to do"
    );
    pending::<()>().await;
}
