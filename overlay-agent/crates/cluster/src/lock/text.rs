//! The unlock key as users see it, in Docker's format.

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD as BASE64};
use zeroize::Zeroizing;

use super::Key;

const PREFIX: &str = "SWMKEY-1-";

#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("invalid unlock key: expected {PREFIX} followed by 43 characters")]
pub struct KeyTextError;

pub fn format_key(key: &Key) -> String {
    let mut text = PREFIX.to_owned();
    BASE64.encode_string(key.expose(), &mut text);
    text
}

pub fn parse_key(text: &str) -> Result<Key, KeyTextError> {
    let digits = text.strip_prefix(PREFIX);
    let bytes = digits.and_then(|digits| BASE64.decode(digits).ok().map(Zeroizing::new));
    bytes
        .and_then(|bytes| bytes.as_slice().try_into().ok())
        .map(Key::new)
        .ok_or(KeyTextError)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_key_is_accepted() {
        let key = Key::new([0xfb; 32]);
        let text = format_key(&key);

        assert_eq!(text.len(), PREFIX.len() + 43);
        assert_eq!(parse_key(&text), Ok(key));
        for wrong in ["", PREFIX, &text[1..], &text[..51], &format!("{text}A")] {
            assert_eq!(parse_key(wrong), Err(KeyTextError), "{wrong}");
        }
    }
}
