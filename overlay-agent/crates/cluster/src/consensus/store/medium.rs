//! Where a database is stored: a file, or a simulated disk in tests.

use std::path::{Path, PathBuf};

use redb::{Builder, Database, DatabaseError, backends::FileBackend};

use super::{
    super::StoreError,
    database::{builder, fault},
};
use crate::{lock::Vault, writes};

pub(crate) const FILE: &str = "managers.redb";

/// A storage for one database.
pub(crate) trait Medium: Send + Sync + 'static {
    /// Its name in errors.
    fn path(&self) -> &Path;

    /// Opens the existing database.
    fn open(&self, builder: &Builder) -> Result<Database, DatabaseError>;

    /// Encrypts entries and snapshots.
    fn vault(&self) -> Vault {
        Vault::default()
    }
}

/// `managers.redb` in a directory.
pub(crate) struct FileMedium {
    path: PathBuf,
    vault: Vault,
}

impl FileMedium {
    pub(crate) fn new(data_dir: &Path, vault: &Vault) -> Self {
        Self {
            path: data_dir.join(FILE),
            vault: vault.clone(),
        }
    }

    /// Creates the file with the complete result of `content`, or leaves none.
    pub(crate) fn create(
        &self,
        content: impl FnOnce(&Database) -> Result<(), redb::Error>,
    ) -> Result<(), StoreError> {
        if self.path.exists() {
            return Err(StoreError::Exists {
                path: self.path.clone(),
            });
        }
        replace(&self.path, content)
    }
}

/// Puts a new database with the complete result of `content` at `path`. Only its owner can read it.
pub(super) fn replace(
    path: &Path,
    content: impl FnOnce(&Database) -> Result<(), redb::Error>,
) -> Result<(), StoreError> {
    let unfinished = path.with_extension("new");
    let make = || -> Result<(), redb::Error> {
        writes::check(path)?;
        let backend = FileBackend::new(overlay_files::create(&unfinished)?)?;
        content(&builder().create_with_backend(backend)?)?;
        Ok(overlay_files::rename(&unfinished, path)?)
    };
    make().map_err(|error| {
        // It would keep a full disk full.
        drop(overlay_files::remove(&unfinished));
        fault("create", path, error)
    })
}

impl Medium for FileMedium {
    fn path(&self) -> &Path {
        &self.path
    }

    fn open(&self, builder: &Builder) -> Result<Database, DatabaseError> {
        builder.open(&self.path)
    }

    fn vault(&self) -> Vault {
        self.vault.clone()
    }
}
