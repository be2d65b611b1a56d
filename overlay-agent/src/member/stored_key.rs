//! Keeps the unlock key of a cluster that follows Docker's autolock until the next boot, so that a restart of the agent needs no
//! leader of Docker's.

use std::{
    fs,
    io::{self, Write as _},
    path::Path,
};

use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use overlay_cluster::lock::Key;
use tracing::warn;

/// In the run directory.
const FILE: &str = "unlock-key";

pub(crate) fn get(run_dir: &Path) -> Option<Key> {
    Some(Key::new(
        fs::read(run_dir.join(FILE)).ok()?.try_into().ok()?,
    ))
}

/// It is only written to a tmpfs.
pub(crate) fn set(run_dir: &Path, key: Option<&Key>) {
    let key = key.filter(|_| statfs(run_dir).is_ok_and(|it| it.filesystem_type() == TMPFS_MAGIC));
    let path = run_dir.join(FILE);
    if get(run_dir).as_ref() != key
        && let Err(error) = write(&path, key)
    {
        warn!(%error, path = %path.display(), "could not update the cached unlock key");
    }
}

fn write(path: &Path, key: Option<&Key>) -> io::Result<()> {
    match key {
        Some(key) => overlay_files::create(path)?.write_all(key.expose()),
        None => fs::remove_file(path),
    }
}
