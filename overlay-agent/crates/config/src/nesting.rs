//! Limits the nesting of brackets before the YAML parser sees a file: its time grows with the square of the depth.
//!
//! Outside of brackets, only the parser can tell whether a bracket opens a list or is part of a text. So every bracket
//! is also taken for the outermost one, and the deepest of these readings counts.

use super::text::YamlMistake;

/// A configuration needs seven levels.
const DEEPEST: usize = 64;

const TOO_DEEP: &str =
    "lists and maps are nested more than 64 levels deep; check that this is the right file";

/// Where a reading is, inside of brackets.
#[derive(Clone, Copy, Eq, PartialEq)]
enum State {
    BetweenValues,
    Plain,
    /// In an anchor, alias or tag.
    Property,
    Comment,
    SingleQuoted,
    DoubleQuoted,
    Escaped,
}

const STATES: [State; 7] = [
    State::BetweenValues,
    State::Plain,
    State::Property,
    State::Comment,
    State::SingleQuoted,
    State::DoubleQuoted,
    State::Escaped,
];

/// The line at which a text is nested too deeply.
pub(super) fn too_deep(text: &str) -> Option<YamlMistake> {
    let bytes = text.as_bytes();
    // For each state, the depth of the deepest reading in it; 0 if there is none.
    let mut depths = [0; STATES.len()];
    let mut line = 1;
    for (at, &byte) in bytes.iter().enumerate() {
        let opens = matches!(byte, b'[' | b'{');
        let is_before_blank = bytes.get(at + 1).is_none_or(u8::is_ascii_whitespace);
        let is_after_blank = at > 0 && bytes[at - 1].is_ascii_whitespace();
        let mut next = [0; STATES.len()];
        next[State::BetweenValues as usize] = usize::from(opens);
        for (state, depth) in STATES.into_iter().zip(depths) {
            if depth == 0 {
                continue;
            }
            let (state, depth) = match (state, byte) {
                (State::Comment, b'\n' | b'\r')
                | (State::SingleQuoted, b'\'')
                | (State::DoubleQuoted, b'"') => (State::BetweenValues, depth),
                (State::DoubleQuoted, b'\\') => (State::Escaped, depth),
                (State::Escaped, _) => (State::DoubleQuoted, depth),
                (State::Comment | State::SingleQuoted | State::DoubleQuoted, _) => (state, depth),
                (_, b'[' | b'{') => (State::BetweenValues, depth + 1),
                (_, b']' | b'}') => (State::BetweenValues, depth - 1),
                (_, b',') | (State::BetweenValues, b':' | b'?') => (State::BetweenValues, depth),
                (State::Plain, b':') if is_before_blank => (State::BetweenValues, depth),
                (State::Plain, b'#') if is_after_blank => (State::Comment, depth),
                (State::Plain, _) => (state, depth),
                _ if byte.is_ascii_whitespace() => (State::BetweenValues, depth),
                (State::Property, _) | (_, b'&' | b'*' | b'!') => (State::Property, depth),
                (_, b'#') => (State::Comment, depth),
                (_, b'\'') => (State::SingleQuoted, depth),
                (_, b'"') => (State::DoubleQuoted, depth),
                _ => (State::Plain, depth),
            };
            if depth > DEEPEST {
                return Some(YamlMistake {
                    line,
                    what: TOO_DEEP,
                });
            }
            next[state as usize] = depth.max(next[state as usize]);
        }
        depths = next;
        line += usize::from(byte == b'\n');
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brackets_in_texts_and_comments_hide_no_level() {
        for level in [
            "[",
            "{a: ",
            "[\"]\", ",
            "['}', ",
            "[\"\\\"]\", ",
            "[ # ]\n",
            "[it's, ",
            "[&a ']', ",
        ] {
            for before in ["node: ", "# [ it's \"\nnode: ", "a: |\n  [\"\nnode: "] {
                let text = |depth| format!("{before}{}", level.repeat(depth));

                assert!(too_deep(&text(DEEPEST + 1)).is_some(), "{}", text(2));
                assert_eq!(too_deep(&text(DEEPEST / 2)), None, "{}", text(2));
            }
        }
    }

    #[test]
    fn a_long_flat_file_is_not_deep() {
        let entry = "# blocks: [\n- {name: it's, blocks: {blue: [\"fd00::/64\", '[']}} # {\nlisten: \"[::]:1\"\n";

        assert_eq!(too_deep(&entry.repeat(1000)), None);
    }
}
