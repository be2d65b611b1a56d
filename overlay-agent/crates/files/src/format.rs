//! The format number of our JSON files: an integer at the top, under the key `format`.
//!
//! A file without the key has format 1, as 0.1.0 (5d0eb7a) wrote no number. Readers ignore unknown keys. So a key
//! may be added at any time if older releases can do without it and readers have a default for it. Any other change
//! raises the number: older releases then refuse the file instead of misreading it, and newer ones can convert it.

use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// The format of files without the key.
const FIRST: u64 = 1;

/// An object with its format, as it is written.
#[derive(Debug, Serialize)]
pub struct Formatted<'a, T> {
    pub format: u64,
    #[serde(flatten)]
    pub content: &'a T,
}

#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// A newer release wrote it.
    #[error("unsupported file format {found}: this version supports up to {readable}")]
    Newer {
        found: u64,
        /// The newest that this release reads.
        readable: u64,
    },
    /// The text is not such a file.
    #[error(transparent)]
    Damaged(#[from] serde_json::Error),
}

#[derive(Default, Deserialize)]
struct Head {
    format: Option<u64>,
}

/// Reads a value from a text whose format is at most `readable`.
pub fn read<T: DeserializeOwned>(text: &[u8], readable: u64) -> Result<T, FormatError> {
    // A text without a `format` has format 1, or is damaged: then the second parse fails.
    let head: Head = serde_json::from_slice(text).unwrap_or_default();
    let found = head.format.unwrap_or(FIRST);
    if found > readable {
        return Err(FormatError::Newer { found, readable });
    }
    Ok(serde_json::from_slice(text)?)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Host {
        name: String,
        ports: BTreeMap<u16, u64>,
    }

    fn host() -> Host {
        Host {
            name: "a".to_owned(),
            ports: BTreeMap::from([(80, u64::MAX)]),
        }
    }

    #[test]
    fn the_format_stands_first_and_is_read_again() {
        let content = &host();

        let text = serde_json::to_string(&Formatted { format: 1, content }).unwrap();

        assert_eq!(
            text,
            r#"{"format":1,"name":"a","ports":{"80":18446744073709551615}}"#
        );
        assert_eq!(read::<Host>(text.as_bytes(), 1).unwrap(), host());
    }

    #[test]
    fn a_reader_that_knows_no_formats_passes_over_it() {
        let content = &host();
        let text = serde_json::to_string(&Formatted { format: 1, content }).unwrap();

        assert_eq!(serde_json::from_str::<Host>(&text).unwrap(), host());
    }

    #[test]
    fn without_a_format_it_is_the_first_and_unknown_keys_are_no_harm() {
        let text = br#"{"name":"a","colour":{"of":["unknown","kind"]},"ports":{"80":18446744073709551615}}"#;

        assert_eq!(read::<Host>(text, 1).unwrap(), host());
        assert_eq!(read::<Vec<(u8, u8)>>(b"[[1,2]]", 1).unwrap(), [(1, 2)]);
    }

    #[test]
    fn a_newer_format_is_refused_however_little_is_understood() {
        for text in [
            r#"{"format":3,"name":"a","ports":{}}"#,
            r#"{"quite":["different"],"format":3}"#,
        ] {
            let refused = read::<Host>(text.as_bytes(), 2).unwrap_err();

            assert_eq!(
                refused.to_string(),
                "unsupported file format 3: this version supports up to 2"
            );
        }
        assert!(matches!(
            read::<Vec<(u8, u8)>>(br#"{"format":2,"rows":[]}"#, 1),
            Err(FormatError::Newer { .. })
        ));
    }

    #[test]
    fn what_is_cut_is_damaged_and_not_newer() {
        let text = br#"{"format":3,"name":"a""#;

        for length in 0..=text.len() {
            let refused = read::<Host>(&text[..length], 1);
            assert!(matches!(refused, Err(FormatError::Damaged(_))), "{length}");
        }
    }
}
