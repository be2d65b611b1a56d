//! Files and directories, with errors that name them.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};

pub(crate) fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("could not read {}", path.display()))
}

/// Writes a file, and creates its directory.
pub(crate) fn write(path: &Path, text: &str) -> Result<()> {
    create_directory(path.parent().unwrap_or(path))?;
    fs::write(path, text).with_context(|| format!("could not write {}", path.display()))
}

/// Copies a file, and creates its directory.
pub(crate) fn copy(source: &Path, target: &Path) -> Result<()> {
    create_directory(target.parent().unwrap_or(target))?;
    fs::copy(source, target).map(drop).with_context(|| {
        format!(
            "could not copy {} to {}",
            source.display(),
            target.display()
        )
    })
}

pub(crate) fn create_directory(directory: &Path) -> Result<()> {
    fs::create_dir_all(directory)
        .with_context(|| format!("could not create {}", directory.display()))
}

/// Removes a directory if it exists.
pub(crate) fn remove_directory(directory: &Path) -> Result<()> {
    if directory.exists() {
        fs::remove_dir_all(directory)
            .with_context(|| format!("could not remove {}", directory.display()))?;
    }
    Ok(())
}

/// The entries of a directory, sorted.
pub(crate) fn list(directory: &Path) -> Result<Vec<PathBuf>> {
    let listed = fs::read_dir(directory).and_then(|entries| {
        let paths = entries.map(|entry| Ok(entry?.path()));
        paths.collect::<Result<Vec<_>, _>>()
    });
    let mut paths = listed.with_context(|| format!("could not list {}", directory.display()))?;
    paths.sort();
    Ok(paths)
}

/// Has `fill` make `directory` unless it exists. `fill` works under another name, so that an interruption leaves nothing
/// that looks complete.
pub(crate) fn make_once(directory: &Path, fill: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    if directory.exists() {
        return Ok(());
    }
    let fresh = directory.with_added_extension("new");
    remove_directory(&fresh)?;
    fill(&fresh)?;
    fs::rename(&fresh, directory)
        .with_context(|| format!("could not create {}", directory.display()))
}
