//! The file format of backups.
//!
//! ```text
//! overlay swarm backup 1                      type and format of the file
//! {"length":12345,"swarm":"…","version":"…"}  its origin, and the length of the state
//! …                                           the state: JSON, as in a manager's snapshot
//! 5f2c…                                       SHA-256 of everything before it, in hexadecimal digits
//! ```
//!
//! The first two lines stay like this in all future formats, so that any release can identify a file.

use overlay_model::ClusterId;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::{About, Backup, sealed};
use crate::state::State;

/// The format that this release writes, and the newest that it reads. [Envelopes](crate::lock::envelope) take the number 2.
const FORMAT: u32 = 1;

const NAME: &[u8] = b"overlay swarm backup ";

/// Length of the last line.
const CHECKSUM: usize = 2 * 32 + 1;

/// Why a file cannot be used as a backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("not a swarm backup; specify a file created by `overlay swarm backup`")]
    Foreign,
    #[error(
        "the backup has format {found}, but this version supports formats up to {FORMAT}; use the version that wrote \
         it{}, or a newer one", by(.version)
    )]
    Newer {
        found: u32,
        /// The release, if the file contains it.
        version: String,
    },
    #[error("the backup is truncated at byte {bytes}; copy it again, or use another backup")]
    CutShort { bytes: usize },
    #[error("the backup is damaged: {what}; copy it again, or use another backup")]
    Damaged { what: String },
    /// Only sealed backups were given, and they need one that is not sealed.
    #[error(
        "a worker's sealed backup cannot be restored on its own; also specify a backup created on a manager with \
         `overlay swarm backup`"
    )]
    SealedAlone,
    #[error(
        "this backup cannot decrypt the sealed backup: the root CA was rotated in between, or they are from \
         different clusters; use a more recent backup"
    )]
    OtherKey,
    #[error(
        "the backups are from different clusters ({one} and {other}); specify backups of one cluster only"
    )]
    TwoSwarms { one: ClusterId, other: ClusterId },
    #[error("BUG: could not serialise the cluster's state")]
    Unwritable(#[source] serde_json::Error),
    #[error("BUG: could not seal the backup")]
    Unsealable,
}

fn by(version: &str) -> String {
    if version.is_empty() {
        String::new()
    } else {
        format!(" ({version})")
    }
}

/// The second line.
#[derive(Serialize, Deserialize)]
struct Head<A> {
    length: usize,
    #[serde(flatten)]
    about: A,
}

/// The fields that every format has.
#[derive(Default, Deserialize)]
struct Origin {
    #[serde(default)]
    version: String,
}

impl Backup {
    pub fn to_bytes(&self) -> Result<Zeroizing<Vec<u8>>, BackupError> {
        let state = serde_json::to_vec(&self.state).map_err(BackupError::Unwritable)?;
        let state = Zeroizing::new(state);
        let head = Head {
            length: state.len(),
            about: &self.about,
        };
        let head = serde_json::to_vec(&head).map_err(BackupError::Unwritable)?;
        // The buffer never grows, so that no copy of a key stays behind.
        let mut file = Zeroizing::new(Vec::with_capacity(
            NAME.len() + 12 + head.len() + state.len() + CHECKSUM,
        ));
        file.extend(NAME);
        file.extend(format!("{FORMAT}\n").into_bytes());
        file.extend(head);
        file.push(b'\n');
        file.extend_from_slice(&state);
        let checksum = checksum(&file);
        file.extend(checksum);
        Ok(file)
    }

    pub fn from_bytes(file: &[u8]) -> Result<Self, BackupError> {
        if sealed::is_sealed(file) {
            return Err(BackupError::SealedAlone);
        }
        let cut = || BackupError::CutShort { bytes: file.len() };
        let Some(rest) = file.strip_prefix(NAME) else {
            return Err(if NAME.starts_with(file) {
                cut()
            } else {
                BackupError::Foreign
            });
        };
        let (format, rest) = line(rest).ok_or_else(cut)?;
        let format = str::from_utf8(format).ok();
        let format: u32 = format
            .and_then(|text| text.parse().ok())
            .ok_or_else(|| damaged("invalid format version"))?;
        let (head, body) = line(rest).ok_or_else(cut)?;
        if format > FORMAT {
            let origin: Origin = serde_json::from_slice(head).unwrap_or_default();
            return Err(BackupError::Newer {
                found: format,
                version: origin.version,
            });
        }
        let head: Head<About> = serde_json::from_slice(head)
            .map_err(|error| damaged(&format!("invalid header: {error}")))?;
        let (state, sum) = body.split_at_checked(head.length).ok_or_else(cut)?;
        if sum.len() < CHECKSUM {
            return Err(cut());
        }
        if sum != checksum(&file[..file.len() - sum.len()]) {
            return Err(damaged("checksum mismatch"));
        }
        let state: State = serde_json::from_slice(state)
            .map_err(|error| damaged(&format!("invalid cluster state: {error}")))?;
        let is_whole = state.cluster_id() == Some(head.about.swarm);
        is_whole
            .then_some(Self {
                about: head.about,
                state,
            })
            .ok_or_else(|| damaged("the header and the state are from different clusters"))
    }
}

/// Splits at the first end of a line.
pub(super) fn line(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = bytes.iter().position(|byte| *byte == b'\n')?;
    Some((&bytes[..end], &bytes[end + 1..]))
}

fn checksum(bytes: &[u8]) -> Vec<u8> {
    let digits = digest(&SHA256, bytes)
        .as_ref()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect::<Vec<_>>();
    (digits.concat() + "\n").into_bytes()
}

pub(super) fn damaged(what: &str) -> BackupError {
    BackupError::Damaged {
        what: what.to_owned(),
    }
}
