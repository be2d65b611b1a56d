//! Detects that the data directory is full or was removed while the agent is running. Traffic continues, but the next
//! agent would have neither its swarm state nor its endpoints.

use std::{
    future::pending,
    path::{Path, PathBuf},
    time::Duration,
};

use overlay_model::chain;
use tokio::time::sleep;
use tracing::error;

/// The data directory's lock file. Its name differs from the run directory's, because both may be the same directory.
pub(crate) const DATA_LOCK: &str = "data.lock";

/// Whether the directory still has the running agent's lock.
pub(crate) fn exists(data_dir: &Path) -> bool {
    data_dir.join(DATA_LOCK).exists()
}

/// Why the directory is not writable, if it is not.
pub(crate) fn write_error(data_dir: &Path) -> Option<String> {
    overlay_files::probe(data_dir)
        .err()
        .map(|error| chain(&error))
}

/// Checks once per interval, and logs an error when the directory is gone. Never returns.
pub(crate) async fn watch(data_dir: PathBuf, interval: Duration) {
    while exists(&data_dir) {
        sleep(interval).await;
    }
    error!(
        directory = %data_dir.display(),
        "the data directory was removed; this node will lose its endpoints and any cluster membership when the agent \
         restarts; run `overlay doctor` for recovery steps"
    );
    pending::<()>().await;
}
