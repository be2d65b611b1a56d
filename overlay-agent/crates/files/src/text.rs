//! Reads text files in UTF-8, or in UTF-16 with a byte order mark, with any system's line endings.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

use encoding_rs::{Encoding, UTF_8};

/// The byte order mark.
const MARK: char = '\u{feff}';

/// Why a file cannot be read as text, and what to do.
#[derive(Debug, thiserror::Error)]
pub enum TextError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("expected a file, but found a directory")]
    Directory,
    #[error("the file exceeds {limit} bytes; check that it is the right file")]
    TooLarge { limit: u64 },
    #[error("line {line}, column {column}: invalid {encoding}; save the file as UTF-8")]
    Encoding {
        /// The line, counted from 1.
        line: usize,
        /// The character in this line, counted from 1.
        column: usize,
        /// What the byte order mark names, or else UTF-8.
        encoding: &'static str,
    },
    #[error(
        "line {line} contains a NUL byte, as UTF-16 and UTF-32 do; if this is text, save the file as UTF-8"
    )]
    NotText {
        /// The line, counted from 1.
        line: usize,
    },
}

/// Reads a text file of at most `limit` bytes. Byte order marks are removed, and UTF-16 becomes UTF-8.
///
/// # Errors
/// The cause and the remedy, with the line; the caller adds the file.
pub fn read_text(path: &Path, limit: u64) -> Result<String, TextError> {
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    if metadata.is_dir() {
        return Err(TextError::Directory);
    }
    if metadata.len() > limit {
        return Err(TextError::TooLarge { limit });
    }
    // A pipe or a device has no length.
    let mut bytes = Vec::new();
    file.take(limit.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > limit {
        return Err(TextError::TooLarge { limit });
    }
    decode(&bytes)
}

/// Turns the bytes of a text file into text, as [`read_text`] does.
///
/// # Errors
/// The line, the cause and the remedy.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    let (encoding, mark) = Encoding::for_bom(bytes).unwrap_or((UTF_8, 0));
    let (text, is_malformed) = encoding.decode_without_bom_handling(&bytes[mark..]);
    if is_malformed {
        let valid = text
            .split(char::REPLACEMENT_CHARACTER)
            .next()
            .unwrap_or_default();
        let last_line = valid.rsplit('\n').next().unwrap_or_default();
        return Err(TextError::Encoding {
            line: line_at(valid),
            column: last_line.chars().count() + 1,
            encoding: encoding.name(),
        });
    }
    let mut text = text.into_owned();
    if let Some(before) = text.find('\0') {
        let line = line_at(&text[..before]);
        return Err(TextError::NotText { line });
    }
    if text.contains(MARK) {
        // Files that were joined have one in the middle.
        let unmarked = text.replace(&format!("\n{MARK}"), "\n");
        unmarked.trim_start_matches(MARK).clone_into(&mut text);
    }
    if text.contains('\r') && !text.contains('\n') {
        text = text.replace('\r', "\n");
    }
    Ok(text)
}

/// The line that comes next behind a text.
fn line_at(before: &str) -> usize {
    before.matches('\n').count() + 1
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const TEXT: &str = "node: a\r\nnote: é€\n";

    fn utf16_of(text: &str, order: impl Fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    #[test]
    fn one_text_is_read_from_every_encoding_that_editors_choose() {
        let marked = format!("{MARK}{TEXT}");
        for bytes in [
            TEXT.into(),
            marked.clone().into(),
            utf16_of(&marked, u16::to_le_bytes),
            utf16_of(&marked, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).unwrap(), TEXT, "{bytes:x?}");
        }
    }

    #[test]
    fn joined_files_and_old_line_ends_are_read() {
        assert_eq!(decode("\u{feff}a\n\u{feff}b".as_bytes()).unwrap(), "a\nb");
        assert_eq!(decode(b"a\rb\r").unwrap(), "a\nb\n");
        assert_eq!(decode(b"").unwrap(), "");
        assert_eq!(decode("a \u{feff}b".as_bytes()).unwrap(), "a \u{feff}b");
    }

    #[test]
    fn what_is_no_text_is_refused_with_its_line() {
        for (bytes, message) in [
            (
                &b"node: a\n# caf\xe9\n"[..],
                "line 2, column 6: invalid UTF-8",
            ),
            (b"a: \x80", "line 1, column 4: invalid UTF-8"),
            (b"one\ntwo\0", "line 2 contains a NUL byte"),
            (b"\xff\xfea\0\n\0b", "line 2, column 1: invalid UTF-16LE"),
            (
                b"\xff\xfea\0\x00\xd8b\0",
                "line 1, column 2: invalid UTF-16LE",
            ),
            // UTF-16 without a mark, and UTF-32.
            (b"a\0:\0", "line 1 contains a NUL byte"),
            (b"\xff\xfe\0\0a\0\0\0", "line 1 contains a NUL byte"),
        ] {
            let refused = decode(bytes).unwrap_err().to_string();

            assert!(refused.contains(message), "{refused}");
            assert!(refused.ends_with("save the file as UTF-8"), "{refused}");
        }
    }

    #[test]
    fn directories_and_endless_files_are_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        fs::write(&path, "1234").unwrap();

        assert_eq!(read_text(&path, 4).unwrap(), "1234");
        assert!(matches!(
            read_text(&path, 3),
            Err(TextError::TooLarge { limit: 3 })
        ));
        let endless = read_text(Path::new("/dev/zero"), 99);
        assert!(matches!(endless, Err(TextError::TooLarge { .. })));
        let refused = read_text(directory.path(), 99);
        assert!(matches!(refused, Err(TextError::Directory)));
        assert!(matches!(
            read_text(&directory.path().join("none"), 99),
            Err(TextError::Io(_))
        ));
    }
}
