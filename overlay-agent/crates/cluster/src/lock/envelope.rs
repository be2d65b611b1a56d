//! Secrets as one line of text, for labels in Docker's store.

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use miniz_oxide::{deflate::compress_to_vec, inflate::decompress_to_vec_with_limit};
use ring::hmac::{self, HMAC_SHA256};
use zeroize::Zeroizing;

use super::{Key, cipher};

/// 0.3.0 takes an envelope for the text of a backup in a later format, and asks for an upgrade. It would take anything else
/// for a damaged backup, and might form an empty swarm.
const HEAD: &[u8] = b"overlay swarm backup 2\n{}\n";

/// More bytes than Docker's store takes at once.
const LIMIT: usize = 4 << 20;

/// The key that follows from a secret with at least 128 random bits.
pub fn key_from(secret: &[u8]) -> Key {
    let salt = hmac::Key::new(HMAC_SHA256, b"overlay envelope 1");
    let mut key = [0; 32];
    key.copy_from_slice(hmac::sign(&salt, secret).as_ref());
    Key::new(key)
}

/// Text in base64 hardly grows. `None` for more than the cipher takes.
pub fn seal(key: &Key, clear: &[u8]) -> Option<String> {
    let secret = cipher::encrypt(key, &Zeroizing::new(compress_to_vec(clear, 6)))?;
    Some(BASE64.encode(compress_to_vec(&[HEAD, &secret].concat(), 0)))
}

/// `None` for another key, and for damaged text.
pub fn open(key: &Key, text: &str) -> Option<Zeroizing<Vec<u8>>> {
    let unpack = |packed: &[u8]| decompress_to_vec_with_limit(packed, LIMIT).ok();
    let file = unpack(&BASE64.decode(text).ok()?)?;
    unpack(&cipher::decrypt(key, file.strip_prefix(HEAD)?)?).map(Zeroizing::new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::backup::{Backup, BackupError};

    #[test]
    fn an_envelope_needs_its_key_and_hardly_any_room() {
        let clear = BASE64.encode(rand::random_iter().take(75_000).collect::<Vec<u8>>());

        let text = seal(&key_from(b"one"), clear.as_bytes()).unwrap();

        assert_eq!(*open(&key_from(b"one"), &text).unwrap(), clear.as_bytes());
        assert!(open(&key_from(b"other"), &text).is_none());
        assert!(text.len() < clear.len() * 103 / 100, "{}", text.len());
        assert!(matches!(
            Backup::from_text(&text),
            Err(BackupError::Newer { .. })
        ));
    }
}
