//! A backup as one line of text, for a label in Docker's store: its file, compressed with DEFLATE, in base64.

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use miniz_oxide::{deflate::compress_to_vec, inflate::decompress_to_vec_with_limit};
use ring::digest::{SHA256, digest};
use zeroize::Zeroizing;

use super::{Backup, BackupError, file::damaged};

const COMPRESSION_LEVEL: u8 = 6;

/// Bytes of the largest file that is unpacked.
const LIMIT: usize = 256 << 20;

impl Backup {
    pub fn to_text(&self) -> Result<String, BackupError> {
        let packed = Zeroizing::new(compress_to_vec(&self.to_bytes()?, COMPRESSION_LEVEL));
        Ok(BASE64.encode(&*packed))
    }

    pub fn from_text(text: &str) -> Result<Self, BackupError> {
        let packed = BASE64.decode(text).map(Zeroizing::new);
        let packed = packed.map_err(|error| damaged(&error.to_string()))?;
        let file = decompress_to_vec_with_limit(&packed, LIMIT).map(Zeroizing::new);
        Self::from_bytes(&file.map_err(|error| damaged(&error.to_string()))?)
    }

    /// Equal for backups with the same content, whenever and wherever they were made.
    pub fn digest(&self) -> Result<String, BackupError> {
        let decisions = self.state.decisions().map(Zeroizing::new);
        let decisions = decisions.map_err(BackupError::Unwritable)?;
        Ok(BASE64.encode(digest(&SHA256, &decisions)))
    }
}
