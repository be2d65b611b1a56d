//! Reads text files in any common form: with a byte order mark, in UTF-16, or with other systems' line endings.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

/// The byte order mark.
const MARK: char = '\u{feff}';

/// What Windows-1252 has at the bytes 0x80 to 0x9f.
const WINDOWS: &str = "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ";

/// Why a file cannot be read as text, and what to do.
#[derive(Debug, thiserror::Error)]
pub enum TextError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("expected a file, but found a directory")]
    Directory,
    #[error("the file exceeds {limit} bytes; check that it is the right file")]
    TooLarge { limit: u64 },
    /// Another encoding, probably Windows-1252.
    #[error(
        "line {line}, column {column}: byte {byte:#04x} (`{character}` in Windows-1252) is not valid UTF-8; save \
         the file as UTF-8"
    )]
    NotUtf8 {
        /// The line, counted from 1.
        line: usize,
        /// The character in this line, counted from 1.
        column: usize,
        /// The first byte that is not UTF-8.
        byte: u8,
        /// What Windows-1252 means by it.
        character: char,
    },
    #[error("line {line}: invalid UTF-16; save the file as UTF-8")]
    DamagedUtf16 {
        /// The line, counted from 1.
        line: usize,
    },
    #[error("not a text file: line {line} contains a NUL byte")]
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
    decode(bytes)
}

/// Turns the bytes of a text file into text, as [`read_text`] does.
///
/// # Errors
/// The line, the cause and the remedy.
pub fn decode(bytes: Vec<u8>) -> Result<String, TextError> {
    let mut text = match bytes.as_slice() {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        // Some programs write no mark: the first character of our files is always ASCII.
        [1..=u8::MAX, 0, ..] => utf16(&bytes, u16::from_le_bytes)?,
        [0, 1..=u8::MAX, ..] => utf16(&bytes, u16::from_be_bytes)?,
        _ => String::from_utf8(bytes).map_err(|error| not_utf8(error.as_bytes()))?,
    };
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

fn utf16(bytes: &[u8], unit: impl Fn([u8; 2]) -> u16) -> Result<String, TextError> {
    let (pairs, rest) = bytes.as_chunks();
    let units = pairs.iter().map(|pair| unit(*pair));
    let mut text = String::with_capacity(pairs.len());
    for character in char::decode_utf16(units) {
        let character = character.map_err(|_half| TextError::DamagedUtf16 {
            line: line_at(&text),
        })?;
        text.push(character);
    }
    if rest.is_empty() {
        Ok(text)
    } else {
        let line = line_at(&text);
        Err(TextError::DamagedUtf16 { line })
    }
}

/// The place of the first byte that is not UTF-8.
fn not_utf8(bytes: &[u8]) -> TextError {
    let chunk = bytes.utf8_chunks().next();
    let (valid, invalid) = chunk.map_or(("", &[][..]), |chunk| (chunk.valid(), chunk.invalid()));
    let byte = invalid.first().copied().unwrap_or_default();
    let character = match byte {
        0x80..=0x9f => WINDOWS.chars().nth(usize::from(byte - 0x80)),
        _ => None,
    };
    let last_line = valid.rsplit('\n').next().unwrap_or_default();
    TextError::NotUtf8 {
        line: line_at(valid),
        column: last_line.trim_start_matches(MARK).chars().count() + 1,
        byte,
        character: character.unwrap_or(char::from(byte)),
    }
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
            utf16_of(TEXT, u16::to_le_bytes),
            utf16_of(TEXT, u16::to_be_bytes),
        ] {
            assert_eq!(decode(bytes.clone()).unwrap(), TEXT, "{bytes:x?}");
        }
    }

    #[test]
    fn joined_files_and_old_line_ends_are_read() {
        assert_eq!(decode("\u{feff}a\n\u{feff}b".into()).unwrap(), "a\nb");
        assert_eq!(decode("a\rb\r".into()).unwrap(), "a\nb\n");
        assert_eq!(decode(Vec::new()).unwrap(), "");
        assert_eq!(decode("a \u{feff}b".into()).unwrap(), "a \u{feff}b");
    }

    #[test]
    fn what_is_no_text_is_refused_with_its_line() {
        for (bytes, message) in [
            (
                &b"node: a\n# caf\xe9\n"[..],
                "line 2, column 6: byte 0xe9 (`é` in Windows-1252) is not valid UTF-8",
            ),
            (b"a: \x80", "line 1, column 4: byte 0x80 (`€`"),
            (b"one\ntwo\0", "line 2 contains a NUL byte"),
            (b"\xff\xfea\0\n\0b", "line 2: invalid UTF-16"),
            (b"\xff\xfea\0\x00\xd8b\0", "line 1: invalid UTF-16"),
        ] {
            let refused = decode(bytes.to_vec()).unwrap_err().to_string();

            assert!(refused.contains(message), "{refused}");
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
