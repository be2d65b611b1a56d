//! Writes secret files atomically, readable only by their owner, and without overwriting by accident.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::Path,
    process,
};

/// Writes a file durably. An existing file is replaced only if `may_replace`.
///
/// # Errors
/// Any existing file is unchanged, and no temporary file remains.
pub(super) fn write(path: &Path, bytes: &[u8], may_replace: bool) -> io::Result<()> {
    let is_special = fs::metadata(path).is_ok_and(|present| !present.is_file());
    if is_special {
        let reason = "not a regular file";
        return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
    }
    // Replace a symbolic link's target, not the link.
    let path = fs::canonicalize(path).unwrap_or_else(|_absent| path.to_owned());
    let unfinished = path.with_added_extension(format!("{}.new", process::id()));
    let write = || {
        let mut file = overlay_files::create(&unfinished)?;
        file.write_all(bytes)?;
        overlay_files::sync(&file)?;
        if may_replace {
            fs::rename(&unfinished, &path)
        } else {
            // Unlike a rename, this fails if the file has been created in the meantime.
            fs::hard_link(&unfinished, &path)
        }
    };
    let written = write();
    // Already gone after a rename.
    drop(fs::remove_file(&unfinished));
    written?;
    overlay_files::sync(&File::open(path.with_file_name("."))?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_secret_is_its_owners_alone_and_replaces_nothing_unasked() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");

        write(&path, b"one", false).unwrap();
        let refused = write(&path, b"two", false).unwrap_err();

        assert_eq!(refused.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read(&path).unwrap(), b"one");
        write(&path, b"two", true).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"two");
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
        let link = directory.path().join("link");
        std::os::unix::fs::symlink(&path, &link).unwrap();
        write(&link, b"through", true).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"through");
        assert!(write(directory.path(), b"no file", true).is_err());
        assert!(write(Path::new("/"), b"three", true).is_err());
        assert!(write(&directory.path().join("a/b"), b"four", true).is_err());
    }
}
