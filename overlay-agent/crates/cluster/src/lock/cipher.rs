//! The format of encrypted data.
//!
//! ```text
//! overlay locked 1\n    authenticated
//! 12 bytes              a random nonce
//! …                     AES-256-GCM
//! ```

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use zeroize::Zeroizing;

use super::Key;

const FIRST_LINE: &[u8] = b"overlay locked 1\n";

pub(super) fn is_encrypted(stored: &[u8]) -> bool {
    stored.starts_with(FIRST_LINE)
}

/// `None` for more than the 64 GiB that AES-GCM takes.
pub(super) fn encrypt(key: &Key, clear: &[u8]) -> Option<Vec<u8>> {
    let nonce: [u8; NONCE_LEN] = rand::random();
    let mut secret = clear.to_vec();
    let (once, header) = (Nonce::assume_unique_for_key(nonce), Aad::from(FIRST_LINE));
    let tag = aes(key)?.seal_in_place_separate_tag(once, header, &mut secret);
    Some([FIRST_LINE, &nonce, &secret, tag.ok()?.as_ref()].concat())
}

/// `None` for another key, and for damaged data.
pub(super) fn decrypt(key: &Key, stored: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let (nonce, secret) = stored.strip_prefix(FIRST_LINE)?.split_first_chunk()?;
    let mut clear = Zeroizing::new(secret.to_vec());
    let (once, header) = (Nonce::assume_unique_for_key(*nonce), Aad::from(FIRST_LINE));
    let length = aes(key)?
        .open_in_place(once, header, &mut clear)
        .ok()?
        .len();
    clear.truncate(length);
    Some(clear)
}

fn aes(key: &Key) -> Option<LessSafeKey> {
    let key = UnboundKey::new(&AES_256_GCM, key.expose());
    key.ok().map(LessSafeKey::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_key_decrypts_and_only_unchanged_data() {
        let key = Key::new([7; 32]);
        let stored = encrypt(&key, b"secret").unwrap();

        assert!(is_encrypted(&stored));
        assert_ne!(encrypt(&key, b"secret").unwrap(), stored);
        assert_eq!(*decrypt(&key, &stored).unwrap(), b"secret");
        assert!(decrypt(&Key::new([8; 32]), &stored).is_none());
        for position in 0..stored.len() {
            let mut changed = stored.clone();
            changed[position] ^= 1;
            assert!(decrypt(&key, &changed).is_none(), "byte {position}");
            assert!(
                decrypt(&key, &stored[..position]).is_none(),
                "{position} bytes"
            );
        }
    }
}
