//! Reads the values of options and labels as people type them.

/// Quotes become part of a value in Compose's list syntax, such as `- overlay.dsr="true"`.
const QUOTES: [char; 6] = ['"', '\'', '“', '”', '‘', '’'];

/// A value without the white space and the quotes around it.
pub fn bare(text: &str) -> &str {
    text.trim_matches(|it: char| it.is_whitespace() || QUOTES.contains(&it))
}

/// Reads a switch. No value means on.
pub fn switch(text: &str) -> Result<bool, String> {
    match &*bare(text).to_ascii_lowercase() {
        "" | "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err("expected true, yes, on or 1, or false, no, off or 0".to_owned()),
    }
}

/// Reads a switch in the managers' state. Every release must read the same there, so requests are given this form first.
pub fn stored_switch(text: &str) -> Option<bool> {
    match text {
        "" | "true" | "1" => Some(true),
        "false" | "0" => Some(false),
        _ => None,
    }
}

/// A list without quotes, and with one space between its items. Spaces around `=` and around the colon before a port are removed.
pub(crate) fn tidy_list(list: &str) -> String {
    let mut tidy = String::with_capacity(list.len());
    for word in list.replace(QUOTES, "").split_whitespace() {
        let is_port = word.starts_with(|it: char| it.is_ascii_alphanumeric());
        let continues = tidy.is_empty()
            || word.starts_with([',', '='])
            || word == ":"
            // An empty `from=` must not take the next port as its value.
            || tidy.ends_with('=') && word.matches(':').count() != 1
            || tidy.ends_with(':') && !tidy.ends_with("::") && is_port;
        if !continues {
            tidy.push(' ');
        }
        tidy.push_str(word);
    }
    tidy
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_switch_has_four_spellings_in_any_case_and_keeps_the_stored_ones() {
        for text in ["", "true", "Yes", "ON", "1", " \"true\" "] {
            assert_eq!(switch(text), Ok(true), "{text}");
            assert_ne!(stored_switch(text), Some(false));
        }
        for text in ["false", "No", "OFF", "0", "'off'"] {
            assert_eq!(switch(text), Ok(false), "{text}");
            assert_ne!(stored_switch(text), Some(true));
        }
        for text in ["ture", "2", "true false"] {
            assert!(switch(text).is_err(), "{text}");
        }
    }

    #[test]
    fn spaces_and_quotes_in_a_list_do_not_split_or_join_its_items() {
        for (typed, tidy) in [
            ("\"web:80\" , 'db: 5432'", "web:80, db:5432"),
            ("8080 : 80,from = 10.0.0.0/8", "8080:80,from=10.0.0.0/8"),
            ("fd00:: web ::1\n:80", "fd00:: web ::1 :80"),
            ("80:80,from= 81:81", "80:80,from= 81:81"),
        ] {
            assert_eq!(tidy_list(typed), tidy);
        }
    }
}
