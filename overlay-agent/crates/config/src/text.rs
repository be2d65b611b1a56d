//! Reads configuration files, and recognises common YAML mistakes.

use std::path::Path;

use overlay_files::{TextError, read_text};
use serde::de::IgnoredAny;

/// Much more than a configuration with the highest limits.
const LONGEST_CONFIGURATION: u64 = 64 << 20;

/// Endpoints for the largest map have about 800 MB.
const LONGEST_ENDPOINTS: u64 = 2 << 30;

/// A mistake that the YAML parser reports in its own terms.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct YamlMistake {
    /// The line, counted from 1.
    pub(super) line: usize,
    /// What is wrong there, and what to write instead.
    pub(super) what: &'static str,
}

pub(super) fn configuration(path: &Path) -> Result<String, TextError> {
    read_text(path, LONGEST_CONFIGURATION).map(plain)
}

pub(super) fn endpoints(path: &Path) -> Result<String, TextError> {
    read_text(path, LONGEST_ENDPOINTS).map(plain)
}

/// Replaces characters of web pages and word processors that look like ASCII. No value of ours has them.
fn plain(text: String) -> String {
    if text.is_ascii() {
        return text;
    }
    let characters = text.chars().filter_map(|character| match character {
        '\u{200b}'..='\u{200d}' | '\u{2060}' | '\u{feff}' => None,
        '\u{a0}' | '\u{2000}'..='\u{200a}' | '\u{202f}' | '\u{3000}' => Some(' '),
        '“' | '”' | '„' | '‟' => Some('"'),
        '‘' | '’' | '‚' | '‛' => Some('\''),
        other => Some(other),
    });
    characters.collect()
}

/// The mistake behind an error of the YAML parser at this line, if it is a common one.
pub(super) fn mistake(text: &str, line: Option<usize>) -> Option<YamlMistake> {
    let lines: Vec<&str> = text.lines().collect();
    if serde_yaml::from_str::<IgnoredAny>(text).is_ok() {
        // The file is YAML, but a text where a key should be.
        let line = line?;
        let content = lines.get(line - 1)?.trim_start_matches([' ', '-']);
        let (key, value) = content.split_once(':')?;
        let is_key = key.chars().all(|c| c.is_ascii_lowercase() || c == '_');
        let what = "missing space after the colon; write keys as in `node: a`";
        let is_glued = is_key && !value.is_empty() && !value.starts_with([' ', '\t']);
        return is_glued.then_some(YamlMistake { line, what });
    }
    let Some(line) = line else {
        let is_mark = |(_, text): &(usize, &&str)| text.trim_end() == "---";
        let (index, _) = lines.iter().enumerate().rfind(is_mark)?;
        let what =
            "`---` starts a second YAML document, but only one is supported; remove this line";
        return Some(YamlMistake {
            line: index + 1,
            what,
        });
    };
    let indentation = |line: usize| {
        let text = lines.get(line.checked_sub(1)?)?;
        Some(&text[..text.len() - text.trim_start().len()])
    };
    let has_tab = |line: &usize| indentation(*line).is_some_and(|space| space.contains('\t'));
    let line = [line, line - 1].into_iter().find(has_tab)?;
    let what = "tabs are not allowed for indentation; use spaces";
    Some(YamlMistake { line, what })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Settings, SettingsError};

    fn found(text: &str) -> Option<(usize, &'static str)> {
        let error = Settings::parse(text, Path::new("agent.yaml"), "/data", "/run").unwrap_err();
        let SettingsError::YamlMistake { line, what, .. } = error else {
            return None;
        };
        Some((line, what.split(' ').next().unwrap()))
    }

    #[test]
    fn common_mistakes_are_recognised() {
        for (text, expected) in [
            ("cluster:\n\tmode: static\n", Some((2, "tabs"))),
            (
                "cluster:\n  mode: swarm\n  \tlisten: ::\n",
                Some((3, "tabs")),
            ),
            ("node:a\n", Some((1, "missing"))),
            ("node: a\n---\nnode: b\n", Some((2, "`---`"))),
            ("node: [a\n", None),
            ("nod: a\n", None),
        ] {
            assert_eq!(found(text), expected, "{text:?}");
        }
    }

    #[test]
    fn what_only_looks_like_ascii_becomes_ascii() {
        assert_eq!(
            plain("\u{a0}\u{a0}mac: “02:…”\u{200b}".to_owned()),
            "  mac: \"02:…\""
        );
    }
}
