//! Sanitises, wraps and truncates user-supplied text for the terminal and for diagrams.

use ratatui::text::Span;

/// The text without characters that control a terminal, break a line, or change the direction of what follows.
pub(super) fn plain(text: &str) -> String {
    text.chars().map(shown).collect()
}

/// The same for a text whose line ends and tabs are ours.
pub(super) fn plain_lines(text: &str) -> String {
    text.chars()
        .map(|it| {
            if matches!(it, '\n' | '\t') {
                it
            } else {
                shown(it)
            }
        })
        .collect()
}

/// Breaks a line at spaces, but not within a `command`. What cannot be broken gets a line of its own, however wide.
pub(super) fn fill(text: &str, max_width: usize) -> Vec<String> {
    let mut is_command = false;
    let words = text.split_inclusive(|character| {
        is_command ^= character == '`';
        character == ' ' && !is_command
    });
    let (mut lines, mut line) = (Vec::new(), String::new());
    for word in words {
        if !line.trim().is_empty() && width(&line) + width(word.trim_end()) > max_width {
            lines.push(line.trim_end().to_owned());
            line.clear();
        }
        line.push_str(word);
    }
    lines.push(line.trim_end().to_owned());
    lines
}

fn shown(character: char) -> char {
    match character {
        // Unicode has pictures of the ASCII control characters, in the same order.
        '\0'..='\x1f' => char::from_u32(0x2400 + u32::from(character)).unwrap_or('\u{fffd}'),
        '\x7f' => '\u{2421}',
        '\u{80}'..='\u{9f}'
        | '\u{200b}'
        | '\u{200e}'..='\u{200f}'
        | '\u{2028}'..='\u{202e}'
        | '\u{2066}'..='\u{2069}'
        | '\u{feff}'
        | '\u{fffe}'..='\u{ffff}' => '\u{fffd}',
        other => other,
    }
}

/// How wide the text is on the screen.
pub(super) fn width(text: &str) -> usize {
    Span::raw(text).width()
}

/// The text, truncated with `…` if it is too wide.
pub(super) fn cut(text: &str, max_width: usize) -> String {
    if width(text) <= max_width {
        return text.to_owned();
    }
    let mut beginning = String::new();
    for character in text.chars() {
        beginning.push(character);
        if width(&beginning) >= max_width {
            beginning.pop();
            break;
        }
    }
    if max_width > 0 {
        beginning.push('…');
    }
    beginning
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_cut_to_its_room() {
        for (text, max_width, expected) in [
            ("web", 3, "web"),
            ("web-1", 4, "web…"),
            ("日本語", 5, "日本…"),
            ("日本語", 4, "日…"),
            ("web", 1, "…"),
            ("web", 0, ""),
        ] {
            assert_eq!(cut(text, max_width), expected, "{text} in {max_width}");
        }
    }

    #[test]
    fn control_characters_are_shown() {
        for (text, shown) in [
            ("grün-1.é", "grün-1.é"),
            ("\x1b[2Jweb\r\n", "␛[2Jweb␍␊"),
            ("a\x7fb\u{9b}1m", "a␡b\u{fffd}1m"),
            ("\u{202e}bew", "\u{fffd}bew"),
            ("", ""),
        ] {
            assert_eq!(plain(text), shown);
        }
    }
}
