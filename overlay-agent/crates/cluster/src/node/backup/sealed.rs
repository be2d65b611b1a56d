//! Sealed backups, which workers keep for the managers.
//!
//! ```text
//! overlay sealed swarm backup 1
//! {"authority":"…","index":77,"nonce":"…"}
//! …                                           AES-256-GCM of a backup; the lines before it are authenticated
//! ```
//!
//! The key is derived from that of the swarm's authority. A host with that key can create any node of the swarm, so a
//! sealed backup gives it nothing more; without the key, a host can neither read nor forge one.

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hkdf::{HKDF_SHA256, Salt},
};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::{Backup, BackupError, file};
use crate::state::{Authority, State};

const NAME: &[u8] = b"overlay sealed swarm backup ";

const FIRST_LINE: &[u8] = b"overlay sealed swarm backup 1\n";

/// The part that is not encrypted.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Head {
    /// The name of the authority whose key opens it.
    authority: String,
    /// Position of its state in the managers' log.
    index: u64,
    nonce: String,
}

/// A backup that only hosts with the key of the swarm's authority can open.
#[derive(Clone, Debug)]
pub struct Sealed {
    head: Head,
    /// The two lines before the encrypted part.
    before: Vec<u8>,
    secret: Vec<u8>,
}

pub fn is_sealed(file: &[u8]) -> bool {
    file.starts_with(NAME)
}

impl Sealed {
    /// Seals a backup with the key of the current authority.
    pub(crate) fn seal(backup: &Backup) -> Result<Self, BackupError> {
        let trust = backup.state.trust().ok_or(BackupError::Unsealable)?;
        let nonce: [u8; NONCE_LEN] = rand::random();
        let head = Head {
            authority: trust.signer().name.clone(),
            index: backup.about.index,
            nonce: BASE64.encode(nonce),
        };
        let mut before = FIRST_LINE.to_vec();
        before.extend(serde_json::to_vec(&head).map_err(BackupError::Unwritable)?);
        before.push(b'\n');
        let mut secret = backup.to_bytes()?.to_vec();
        key(trust.signer())
            .and_then(|key| {
                let nonce = Nonce::assume_unique_for_key(nonce);
                key.seal_in_place_append_tag(nonce, Aad::from(&before), &mut secret)
                    .ok()
            })
            .ok_or(BackupError::Unsealable)?;
        Ok(Self {
            head,
            before,
            secret,
        })
    }

    /// Opens the backup with the key in a state.
    pub(crate) fn open(&self, state: &State) -> Result<Backup, BackupError> {
        let trust = state.trust().ok_or(BackupError::OtherKey)?;
        let authority = [Some(trust.authority()), trust.next()]
            .into_iter()
            .flatten()
            .find(|authority| authority.name == self.head.authority);
        let key = authority.and_then(key).ok_or(BackupError::OtherKey)?;
        let nonce = BASE64.decode(&self.head.nonce).ok();
        let nonce = nonce.and_then(|nonce| Nonce::try_assume_unique_for_key(&nonce).ok());
        let nonce = nonce.ok_or_else(|| file::damaged("invalid nonce"))?;
        let mut secret = Zeroizing::new(self.secret.clone());
        let opened = key
            .open_in_place(nonce, Aad::from(&self.before), &mut secret)
            .map_err(|_forged| file::damaged("decryption failed"))?;
        Backup::from_bytes(opened)
    }

    /// Position of its state in the managers' log.
    pub fn index(&self) -> u64 {
        self.head.index
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        [&self.before[..], &self.secret].concat()
    }

    pub fn from_bytes(file: &[u8]) -> Result<Self, BackupError> {
        let cut = || BackupError::CutShort { bytes: file.len() };
        let Some(rest) = file.strip_prefix(FIRST_LINE) else {
            return Err(match file.strip_prefix(NAME).map(file::line) {
                None => BackupError::Foreign,
                Some(None) => cut(),
                Some(Some((format, _))) => BackupError::Newer {
                    found: str::from_utf8(format)
                        .ok()
                        .and_then(|text| text.parse().ok())
                        .ok_or_else(|| file::damaged("invalid format version"))?,
                    version: String::new(),
                },
            });
        };
        let (head, secret) = file::line(rest).ok_or_else(cut)?;
        let parsed = serde_json::from_slice(head)
            .map_err(|error| file::damaged(&format!("invalid header: {error}")));
        Ok(Self {
            head: parsed?,
            before: file[..file.len() - secret.len()].to_vec(),
            secret: secret.to_vec(),
        })
    }
}

fn key(authority: &Authority) -> Option<LessSafeKey> {
    let salt = Salt::new(HKDF_SHA256, b"overlay sealed backup");
    let secret = salt.extract(authority.material.expose().as_bytes());
    let derived = secret.expand(&[b"key"], &AES_256_GCM).ok()?;
    Some(LessSafeKey::new(UnboundKey::from(derived)))
}
