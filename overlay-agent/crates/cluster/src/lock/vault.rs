//! A node's data key, in memory.

use std::{io, iter, path::Path, sync::Arc};

use overlay_files::FileError;
use parking_lot::{Mutex, MutexGuard};
use zeroize::Zeroizing;

use super::{Key, cipher};
use crate::writes;

/// Encrypts what a node stores while autolock is on, and passes it through otherwise. Clones share the key.
#[derive(Clone, Debug, Default)]
pub struct Vault {
    keys: Arc<Mutex<Keys>>,
    /// Held while a file is written, so that no cleartext replaces a file after its conversion.
    writing: Arc<Mutex<()>>,
}

#[derive(Clone, Debug, Default)]
struct Keys {
    /// Stays after autolock is turned off: some data may not be converted yet.
    data: Option<Key>,
    encrypts: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum VaultError {
    #[error("the data is encrypted, but the key file lock.json is missing")]
    NoKey,
    /// The data was changed, or has another key.
    #[error("decryption failed")]
    Damaged,
    #[error("the data is too large to encrypt")]
    TooLong,
}

impl Vault {
    /// Whether new data is encrypted.
    pub fn encrypts(&self) -> bool {
        self.keys().encrypts
    }

    /// Whether encrypted data can be read.
    pub(crate) fn has_key(&self) -> bool {
        self.keys().data.is_some()
    }

    /// Encrypts from now on, after `save` has stored the data key as `unlock` opens it.
    pub(crate) fn turn_on(
        &self,
        unlock: &Key,
        save: impl FnOnce(Vec<u8>) -> Result<(), FileError>,
    ) -> Result<(), FileError> {
        let known = self.keys().data.clone();
        let data = known.unwrap_or_else(|| Key::new(rand::random()));
        let wrapped = cipher::encrypt(unlock, data.expose());
        save(wrapped.expect("a 32-byte key is within the size limit of AES-GCM"))?;
        self.set(Some(data));
        Ok(())
    }

    /// Stores cleartext from now on.
    pub(crate) fn turn_off(&self) {
        self.keys().encrypts = false;
    }

    /// Takes the data key that [`Self::turn_on`] has stored. False for another unlock key.
    pub(crate) fn open(&self, unlock: &Key, wrapped: &[u8]) -> bool {
        let data = cipher::decrypt(unlock, wrapped);
        let data = data.and_then(|data| data.as_slice().try_into().ok());
        data.map(|data| self.set(Some(Key::new(data)))).is_some()
    }

    /// Forgets the data key, when its files are gone.
    pub(crate) fn forget(&self) {
        self.set(None);
    }

    /// Data as it is to be stored now.
    pub(crate) fn encode(&self, clear: &[u8]) -> Result<Zeroizing<Vec<u8>>, VaultError> {
        let Keys { data, encrypts } = self.keys().clone();
        let stored = match data.filter(|_| encrypts) {
            Some(key) => cipher::encrypt(&key, clear).ok_or(VaultError::TooLong)?,
            None => clear.to_vec(),
        };
        Ok(Zeroizing::new(stored))
    }

    /// The cleartext of stored data, encrypted or not.
    pub(crate) fn decode(&self, stored: &[u8]) -> Result<Zeroizing<Vec<u8>>, VaultError> {
        if !cipher::is_encrypted(stored) {
            return Ok(Zeroizing::new(stored.to_vec()));
        }
        let key = self.keys().data.clone().ok_or(VaultError::NoKey)?;
        cipher::decrypt(&key, stored).ok_or(VaultError::Damaged)
    }

    /// Whether data is stored as it would be now.
    pub(crate) fn is_current(&self, stored: &[u8]) -> bool {
        cipher::is_encrypted(stored) == self.encrypts()
    }

    /// Replaces a file atomically.
    pub(crate) fn write(&self, path: &Path, clear: &[u8]) -> Result<(), FileError> {
        let _alone = overlay_files::lock(&self.writing);
        self.replace(path, clear)
    }

    /// Encrypts or decrypts a file that was written before autolock changed.
    pub(crate) fn convert(&self, path: &Path) -> Result<(), FileError> {
        let _alone = overlay_files::lock(&self.writing);
        let stored = overlay_files::read(path)?.map(Zeroizing::new);
        let Some(stored) = stored.filter(|stored| !self.is_current(stored)) else {
            return Ok(());
        };
        let clear = self.decode(&stored).map_err(io::Error::other);
        self.replace(path, &clear.map_err(FileError::of("read", path))?)
    }

    /// Appends a record to a journal; see [`writes::append`].
    pub(crate) fn append(
        &self,
        path: &Path,
        clear: &[u8],
        is_durable: bool,
    ) -> Result<(), FileError> {
        let _alone = overlay_files::lock(&self.writing);
        let record = self.record(clear).map_err(FileError::of("write", path))?;
        if path.exists() {
            writes::append(path, &record, is_durable)
        } else {
            writes::replace(path, &record)
        }
    }

    /// The cleartext of a journal's records, up to the first that is incomplete or cannot be decrypted.
    pub(crate) fn records(&self, path: &Path) -> Result<Vec<Zeroizing<Vec<u8>>>, FileError> {
        let stored = overlay_files::read(path)?.unwrap_or_default();
        let mut rest = stored.as_slice();
        let next = || {
            let (length, after) = rest.split_first_chunk()?;
            let length = u32::from_be_bytes(*length).try_into().ok()?;
            let (record, after) = after.split_at_checked(length)?;
            rest = after;
            self.decode(record).ok()
        };
        Ok(iter::from_fn(next).collect())
    }

    /// As [`Self::convert`], for a journal.
    pub(crate) fn convert_records(&self, path: &Path) -> Result<(), FileError> {
        let _alone = overlay_files::lock(&self.writing);
        if !path.exists() {
            return Ok(());
        }
        let mut stored = Vec::new();
        for clear in self.records(path)? {
            stored.extend(self.record(&clear).map_err(FileError::of("write", path))?);
        }
        writes::replace(path, &stored)
    }

    /// The stored form of a record, after its length.
    fn record(&self, clear: &[u8]) -> io::Result<Vec<u8>> {
        let stored = self.encode(clear).map_err(io::Error::other)?;
        let length = u32::try_from(stored.len()).map_err(io::Error::other)?;
        Ok([length.to_be_bytes().as_slice(), &stored].concat())
    }

    fn replace(&self, path: &Path, clear: &[u8]) -> Result<(), FileError> {
        let stored = self.encode(clear).map_err(io::Error::other);
        writes::replace(path, &stored.map_err(FileError::of("write", path))?)
    }

    fn set(&self, data: Option<Key>) {
        let encrypts = data.is_some();
        *self.keys() = Keys { data, encrypts };
    }

    fn keys(&self) -> MutexGuard<'_, Keys> {
        self.keys.lock()
    }
}
