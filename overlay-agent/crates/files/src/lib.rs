//! Files that are either complete or missing, whenever the process is killed or the power fails.
//!
//! Unfinished files have fixed names: what a killed process has left is replaced by the next write, so secrets never
//! pile up.

#![forbid(unsafe_code)]

use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::{Handle, RuntimeFlavor};

pub mod format;
#[cfg(feature = "testing")]
pub mod manual;
mod text;

pub use text::{TextError, decode, read_text};

/// An operation on a file or directory failed.
#[derive(Debug, thiserror::Error)]
#[error("could not {operation} {}", .path.display())]
pub struct FileError {
    /// What was attempted, as a verb phrase.
    pub operation: &'static str,
    pub path: PathBuf,
    pub source: io::Error,
}

impl FileError {
    /// Adds the operation and the path to an error of the system: `fs::read(path).map_err(FileError::of("read", path))`.
    pub fn of(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |source| Self {
            operation,
            path,
            source,
        }
    }
}

/// Runs code that may wait for the disk, or for a lock that is held during a write. On a thread of the async runtime, the
/// other tasks move to another thread first, so that names, gossip and probes go on. This crate's functions use it.
pub fn blocking<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        Ok(_) | Err(_) => work(),
    }
}

/// Takes a lock that others hold while they write, as [`blocking`] does it.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex
        .try_lock()
        .unwrap_or_else(|| blocking(|| mutex.lock()))
}

/// Replaces a file atomically; the new content is durable when this returns. Only its owner can read the file, and the
/// directory if this creates it. `unfinished` is in the same directory and has the new content until then.
///
/// # Errors
/// The file has its previous content, or all of the new one.
pub fn replace(path: &Path, unfinished: &Path, content: &[u8]) -> Result<(), FileError> {
    let write = || {
        if let Some(directory) = path.parent() {
            create_directory(directory)?;
        }
        let mut file = create(unfinished)?;
        file.write_all(content)?;
        sync(&file)?;
        rename(unfinished, path)
    };
    blocking(write).map_err(|error| {
        // It would keep a full disk full.
        drop(remove(unfinished));
        FileError::of("write", path)(error)
    })
}

/// Appends to a file that exists. Unless `is_durable`, a power failure may lose the content, or a part of it.
pub fn append(path: &Path, content: &[u8], is_durable: bool) -> Result<(), FileError> {
    let write = || {
        let mut file = File::options().append(true).open(path)?;
        file.write_all(content)?;
        if is_durable { sync(&file) } else { Ok(()) }
    };
    blocking(write).map_err(FileError::of("write", path))
}

/// Waits until a file or a directory is on the disk.
#[expect(clippy::disallowed_methods, reason = "this is the one caller")]
pub fn sync(file: &File) -> io::Result<()> {
    blocking(|| file.sync_all())
}

/// Checks that a directory is writable. Nothing is synced, so this is cheap and does not wear out flash memory.
pub fn probe(directory: &Path) -> Result<(), FileError> {
    let path = directory.join(".probe");
    let written = blocking(|| fs::write(&path, [1; 4096]));
    let removed = if_exists(blocking(|| fs::remove_file(&path)));
    let both = written.and(removed).map(drop);
    both.map_err(FileError::of("write to", directory))
}

/// Creates a file that only its owner can use. An older one with this name is removed.
pub fn create(path: &Path) -> io::Result<File> {
    if_exists(fs::remove_file(path))?;
    let mut options = OpenOptions::new();
    options.read(true).write(true).create_new(true).mode(0o600);
    options.open(path)
}

/// Renames a file, and replaces one that has the new name. The change is durable when this returns.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    blocking(|| {
        fs::rename(from, to)?;
        sync(&File::open(to.with_file_name("."))?)
    })
}

/// Creates a directory that only its owner can use, unless it exists.
pub fn create_directory(path: &Path) -> io::Result<()> {
    blocking(|| DirBuilder::new().recursive(true).mode(0o700).create(path))
}

/// Reads a file, if it exists.
pub fn read(path: &Path) -> Result<Option<Vec<u8>>, FileError> {
    if_exists(blocking(|| fs::read(path))).map_err(FileError::of("read", path))
}

/// Removes a file, if it exists.
pub fn remove(path: &Path) -> Result<(), FileError> {
    if_exists(blocking(|| fs::remove_file(path))).map_err(FileError::of("remove", path))?;
    Ok(())
}

/// `None` if an operation failed because there is no such file.
pub fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use tokio::task::JoinSet;

    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o7777
    }

    #[test]
    fn a_file_is_replaced_whatever_a_killed_process_has_left() {
        let directory = tempfile::tempdir().unwrap();
        let parent = directory.path().join("a/b");
        let (path, unfinished) = (parent.join("secret.json"), parent.join("secret.new"));
        replace(&path, &unfinished, b"first").unwrap();
        fs::write(&unfinished, "much longer, and readable by all").unwrap();
        fs::set_permissions(&unfinished, fs::Permissions::from_mode(0o644)).unwrap();

        replace(&path, &unfinished, b"second").unwrap();

        assert_eq!(fs::read(&path).unwrap(), b"second");
        assert_eq!(fs::read_dir(&parent).unwrap().count(), 1);
        assert_eq!((mode(&parent), mode(&path)), (0o700, 0o600));
    }

    /// A pipe stands for the slow disk: it is read once the other task has written to it.
    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_one_waits_for_a_file() {
        let directory = tempfile::tempdir().unwrap();
        let pipe = directory.path().join("pipe");
        let made = std::process::Command::new("mkfifo").arg(&pipe).status();
        assert!(made.unwrap().success());

        let mut reader = JoinSet::new();
        reader.spawn(async move {
            let (same, mut writer) = (pipe.clone(), JoinSet::new());
            writer.spawn(async move { fs::write(same, "late") });
            read(&pipe).unwrap()
        });

        assert_eq!(reader.join_all().await, [Some(b"late".to_vec())]);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_one_waits_to_append() {
        let directory = tempfile::tempdir().unwrap();
        let pipe = directory.path().join("pipe");
        let made = std::process::Command::new("mkfifo").arg(&pipe).status();
        assert!(made.unwrap().success());

        let mut writer = JoinSet::new();
        writer.spawn(async move {
            let (same, mut reader) = (pipe.clone(), JoinSet::new());
            reader.spawn(async move { fs::read(same).unwrap() });
            append(&pipe, b"late", false).unwrap();
            reader.join_all().await
        });

        assert_eq!(writer.join_all().await, [[b"late"]]);
    }

    #[test]
    fn a_failed_write_names_the_file_and_keeps_its_content() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let unfinished = directory.path().join("directory");
        fs::write(&path, "before").unwrap();
        fs::create_dir(&unfinished).unwrap();

        let refused = replace(&path, &unfinished, b"after").unwrap_err();

        assert_eq!(
            refused.to_string(),
            format!("could not write {}", path.display())
        );
        assert_eq!(fs::read(&path).unwrap(), b"before");
    }

    #[test]
    fn only_a_missing_file_is_no_error() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        fs::write(&path, "text").unwrap();

        remove(&path).unwrap();
        remove(&path).unwrap();

        assert!(read(&path).unwrap().is_none());
        assert!(read(directory.path()).is_err());
        assert!(remove(directory.path()).is_err());
    }
}
