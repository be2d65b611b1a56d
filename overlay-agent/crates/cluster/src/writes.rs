//! All writes to a node's files go through this module, so that simulations can fail each of them in turn.

use std::path::Path;

#[cfg(test)]
pub(crate) use faults::{Faults, check};
use overlay_files::FileError;

/// Called before every write to `path`.
#[cfg(not(test))]
#[expect(clippy::unnecessary_wraps, reason = "it fails in tests")]
pub(crate) fn check(_path: &Path) -> std::io::Result<()> {
    Ok(())
}

/// Replaces a file atomically and durably.
pub(crate) fn replace(path: &Path, content: &[u8]) -> Result<(), FileError> {
    check(path).map_err(FileError::of("write", path))?;
    overlay_files::replace(path, &path.with_extension("new"), content)
}

/// Appends to a file that exists. Unless `is_durable`, a power failure may lose the content, or a part of it.
pub(crate) fn append(path: &Path, content: &[u8], is_durable: bool) -> Result<(), FileError> {
    check(path).map_err(FileError::of("write", path))?;
    overlay_files::append(path, content, is_durable)
}

/// Renames a file or a directory durably.
pub(crate) fn rename(from: &Path, to: &Path) -> Result<(), FileError> {
    check(to)
        .and_then(|()| overlay_files::rename(from, to))
        .map_err(FileError::of("move", from))
}

/// Removes a file, if it exists.
pub(crate) fn remove(path: &Path) -> Result<(), FileError> {
    if path.exists() {
        check(path).map_err(FileError::of("remove", path))?;
    }
    overlay_files::remove(path)
}

#[cfg(test)]
mod faults {
    use std::{
        collections::BTreeMap,
        io,
        path::{Path, PathBuf},
        sync::{Arc, Mutex},
    };

    type Decide = Arc<dyn Fn() -> bool + Send + Sync>;

    static BY_DIRECTORY: Mutex<BTreeMap<PathBuf, Decide>> = Mutex::new(BTreeMap::new());

    /// While this exists, a function decides whether each write below a directory fails.
    pub(crate) struct Faults(PathBuf);

    impl Faults {
        pub(crate) fn new(
            directory: &Path,
            fails: impl Fn() -> bool + Send + Sync + 'static,
        ) -> Self {
            let mut all = BY_DIRECTORY.lock().unwrap();
            all.insert(directory.to_owned(), Arc::new(fails));
            Self(directory.to_owned())
        }
    }

    impl Drop for Faults {
        fn drop(&mut self) {
            BY_DIRECTORY.lock().unwrap().remove(&self.0);
        }
    }

    pub(crate) fn check(path: &Path) -> io::Result<()> {
        let all = BY_DIRECTORY.lock().unwrap();
        let fails = path.ancestors().find_map(|above| all.get(above).cloned());
        drop(all);
        if fails.is_some_and(|fails| fails()) {
            Err(io::ErrorKind::StorageFull.into())
        } else {
            Ok(())
        }
    }
}
