//! Locks on directories and on the network namespace: one agent each, and none during `uninstall`. Commands that change the plugin
//! take turns.

use std::{
    fs::{File, OpenOptions, TryLockError},
    io,
    os::{
        linux::net::SocketAddrExt as _,
        unix::{
            fs::OpenOptionsExt as _,
            net::{SocketAddr, UnixDatagram},
        },
    },
    path::{Path, PathBuf},
};

use overlay_files::FileError;

/// The lock of a run directory, which the socket's listener takes as well.
pub(crate) const RUN_LOCK: &str = "agent.lock";

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("another agent is using {}; stop it, or use a different --run-dir and --data-dir", .path.display())]
    InUse { path: PathBuf },
    #[error(
        "another agent is running in this network namespace; stop it, or start this one in a different namespace"
    )]
    NamespaceInUse,
    #[error("could not lock the network namespace")]
    NamespaceLock { source: io::Error },
    #[error(transparent)]
    File(#[from] FileError),
}

/// A locked directory. The kernel releases the lock when the process ends.
#[derive(Debug)]
pub(crate) struct LockFile {
    _lock: File,
}

impl LockFile {
    /// Locks a directory with the lock file of this name; creates the directory if it is missing.
    pub(crate) fn take(directory: &Path, lock: &str) -> Result<Self, Error> {
        let failed = |operation| FileError::of(operation, directory);
        overlay_files::create_directory(directory).map_err(failed("create"))?;
        let mut options = OpenOptions::new();
        options.create(true).append(true).mode(0o600);
        let lock = options
            .open(directory.join(lock))
            .map_err(failed("open the lock file in"))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self { _lock: lock }),
            Err(TryLockError::WouldBlock) => Err(Error::InUse {
                path: directory.to_owned(),
            }),
            Err(TryLockError::Error(source)) => Err(failed("lock")(source).into()),
        }
    }

    /// Locks the directory itself, which leaves no file behind, and does not concern the holder of a lock file in it. Calls `waiting`
    /// before it waits for another process.
    pub(crate) fn wait_for(directory: &Path, waiting: impl FnOnce()) -> Result<Self, FileError> {
        let failed = |operation| FileError::of(operation, directory);
        overlay_files::create_directory(directory).map_err(failed("create"))?;
        let lock = File::open(directory).map_err(failed("open"))?;
        if lock.try_lock().is_err() {
            waiting();
            lock.lock().map_err(failed("lock"))?;
        }
        Ok(Self { _lock: lock })
    }
}

/// Name of an abstract socket: such a name is local to a network namespace, and is free again when the process ends.
const NAMESPACE_SOCKET: &[u8] = b"overlay-agent";

/// The lock on the calling thread's network namespace.
#[derive(Debug)]
pub(crate) struct NamespaceLock {
    _socket: UnixDatagram,
}

impl NamespaceLock {
    pub(crate) fn take() -> Result<Self, Error> {
        let bind = || UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(NAMESPACE_SOCKET)?);
        match bind() {
            Ok(socket) => Ok(Self { _socket: socket }),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => Err(Error::NamespaceInUse),
            Err(source) => Err(Error::NamespaceLock { source }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::upkeep::data_directory::DATA_LOCK;

    #[test]
    fn a_directory_has_one_owner_at_a_time() {
        let directory = tempfile::tempdir().unwrap();
        let first = LockFile::take(directory.path(), DATA_LOCK).unwrap();

        let refused = LockFile::take(directory.path(), DATA_LOCK);
        assert!(matches!(refused, Err(Error::InUse { .. })));

        drop(first);
        assert!(LockFile::take(directory.path(), DATA_LOCK).is_ok());
    }
}
