//! A node's credentials on disk: `<directory>/node.pem` with the certificate, the key and the roots.
//!
//! All parts are in one file because they only work together: after a power failure there are either the old ones or
//! the new ones. The first line contains the format; PEM parsers skip it, and 0.1.0 (5d0eb7a) wrote none.

use std::{
    fs::File,
    io::Read as _,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use overlay_files::if_exists;
use zeroize::Zeroizing;

use super::{Credentials, CredentialsError};
use crate::lock::{Vault, VaultError};

const FILE: &str = "node.pem";
const UNFINISHED: &str = "node.new";
/// The format that is written, and the newest that is read.
const FORMAT: u64 = 1;
const FORMAT_LINE: &str = "format: ";
/// Maximum size: several roots and their cross-signatures take some kilobytes.
const LONGEST: usize = 256 << 10;

/// The directory of a node's credentials.
#[derive(Clone, Debug)]
pub struct Files {
    directory: PathBuf,
    vault: Vault,
}

#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The file system returned an error. The previous contents are still there.
    #[error(transparent)]
    File(#[from] overlay_files::FileError),
    #[error(
        "{} contains a private key but is accessible to other users (mode {:o}); run `chmod 600` on it, or remove it \
         if the key may have been exposed (a manager then reissues its certificate; a worker must leave and join \
         again)", .path.display(), .mode & 0o7777
    )]
    Open { path: PathBuf, mode: u32 },
    #[error("the credentials in {} are damaged", .path.display())]
    Contents {
        path: PathBuf,
        #[source]
        source: CredentialsError,
    },
    #[error("could not read the credentials in {}", .path.display())]
    Encrypted { path: PathBuf, source: VaultError },
    #[error(
        "{} has format {found}, but this version supports format {FORMAT}; use the version that wrote it, or a newer \
         one",
        .path.display()
    )]
    Newer { path: PathBuf, found: u64 },
}

impl Files {
    /// The files in a directory, which is created on the first save.
    pub fn new(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            vault: Vault::default(),
        }
    }

    /// The same, encrypted while autolock is on.
    pub(crate) fn with_vault(self, vault: Vault) -> Self {
        Self { vault, ..self }
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.directory.join(FILE)
    }

    /// Loads the saved credentials, if there are any.
    pub fn load(&self) -> Result<Option<Credentials>, FileError> {
        let path = self.path();
        let failed = |operation| overlay_files::FileError::of(operation, &path);
        let Some(file) = if_exists(File::open(&path)).map_err(failed("open"))? else {
            return Ok(None);
        };
        let mode = file.metadata().map_err(failed("inspect"))?.mode();
        if mode & 0o077 != 0 {
            return Err(FileError::Open { path, mode });
        }
        // The buffer never grows, so no copy of the key stays behind.
        let mut stored = Zeroizing::new(Vec::with_capacity(LONGEST + 1));
        file.take(LONGEST as u64)
            .read_to_end(&mut stored)
            .map_err(failed("read"))?;
        let clear = match self.vault.decode(&stored) {
            Ok(clear) => clear,
            Err(source) => return Err(FileError::Encrypted { path, source }),
        };
        let text = String::from_utf8_lossy(&clear);
        if let Some(found) = format(&text).filter(|found| *found > FORMAT) {
            return Err(FileError::Newer { path, found });
        }
        Credentials::from_pem(&text)
            .map(Some)
            .map_err(|source| FileError::Contents { path, source })
    }

    /// Replaces the saved credentials. They are durable when this returns.
    pub fn save(&self, credentials: &Credentials) -> Result<(), FileError> {
        let first_line = format!("{FORMAT_LINE}{FORMAT}\n");
        let text = Zeroizing::new([&first_line, credentials.to_pem().as_str()].concat());
        Ok(self.vault.write(&self.path(), text.as_bytes())?)
    }

    /// Deletes the credentials; missing ones are no error.
    pub fn remove(&self) -> Result<(), FileError> {
        for name in [FILE, UNFINISHED] {
            overlay_files::remove(&self.directory.join(name))?;
        }
        Ok(())
    }
}

/// The format in the line before the first section.
fn format(text: &str) -> Option<u64> {
    let first = text.lines().next()?;
    first.strip_prefix(FORMAT_LINE)?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use overlay_model::Role;

    use super::*;
    use crate::pki::testing::{NOW, World};

    #[test]
    fn what_is_saved_is_found_again_and_nobody_else_may_read_it() {
        let directory = tempfile::tempdir().unwrap();
        let files = Files::new(&directory.path().join("certificates"));
        let mut world = World::new();
        let (first, second) = (world.node(Role::Worker), world.node(Role::Manager));
        assert!(files.load().unwrap().is_none());

        files.save(&first).unwrap();
        fs::write(files.directory.join(UNFINISHED), "a crash").unwrap();
        files.save(&second).unwrap();

        let found = files.load().unwrap().unwrap();
        assert_eq!(found.identity(), second.identity());
        assert_eq!(found.bundle(), second.bundle());
        assert!(found.identity().check(NOW).is_ok());
        let mode = fs::metadata(files.directory.join(FILE)).unwrap().mode();
        assert_eq!(mode & 0o7777, 0o600);
        let names = fs::read_dir(&files.directory).unwrap().count();
        assert_eq!(names, 1);
        files.remove().unwrap();
        files.remove().unwrap();
        assert!(files.load().unwrap().is_none());
    }

    #[test]
    fn a_key_that_others_may_read_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let files = Files::new(directory.path());
        files.save(&World::new().node(Role::Worker)).unwrap();
        let path = directory.path().join(FILE);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();

        let error = files.load().unwrap_err().to_string();

        assert!(
            error.contains("mode 640") && error.contains("chmod 600"),
            "{error}"
        );
    }

    #[test]
    fn the_format_is_in_nobodys_way_and_a_newer_one_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let files = Files::new(directory.path());
        let credentials = World::new().node(Role::Worker);
        files.save(&credentials).unwrap();
        let path = directory.path().join(FILE);
        let text = fs::read_to_string(&path).unwrap();
        let (line, first_release) = text.split_once('\n').unwrap();
        assert_eq!(line, "format: 1");

        // The form that 0.1.0 (5d0eb7a) reads and wrote.
        assert!(Credentials::from_pem(&text).is_ok());
        fs::write(&path, first_release).unwrap();
        let found = files.load().unwrap().unwrap();
        assert_eq!(found.identity(), credentials.identity());

        fs::write(&path, text.replace("format: 1", "format: 2")).unwrap();
        let refused = files.load().unwrap_err().to_string();
        assert!(
            refused.contains("node.pem has format 2, but this version supports format 1"),
            "{refused}"
        );
    }

    #[test]
    fn every_cut_is_noticed() {
        let directory = tempfile::tempdir().unwrap();
        let files = Files::new(directory.path());
        let credentials = World::new().node(Role::Worker);
        files.save(&credentials).unwrap();
        let path = directory.path().join(FILE);
        let whole = fs::read(&path).unwrap();

        for length in (0..whole.len() - 1).step_by(7) {
            fs::write(&path, &whole[..length]).unwrap();
            assert!(
                matches!(files.load(), Err(FileError::Contents { .. })),
                "{length} of {}",
                whole.len()
            );
        }
    }
}
