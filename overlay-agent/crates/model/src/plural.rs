//! Numbers with their nouns.

/// `1 node`, `2 nodes`, `2 addresses`, `2 policies`. Only for nouns with a regular plural.
pub fn count(number: u64, noun: &str) -> String {
    match noun.strip_suffix('y') {
        _ if number == 1 => format!("1 {noun}"),
        Some(stem) if !stem.ends_with(['a', 'e', 'o', 'u']) => format!("{number} {stem}ies"),
        None if noun.ends_with('s') => format!("{number} {noun}es"),
        Some(_) | None => format!("{number} {noun}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nouns_agree_with_their_number() {
        for (number, noun, text) in [
            (0, "node", "0 nodes"),
            (1, "policy", "1 policy"),
            (2, "policy", "2 policies"),
            (2, "entry", "2 entries"),
            (2, "address", "2 addresses"),
            (2, "key", "2 keys"),
        ] {
            assert_eq!(count(number, noun), text);
        }
    }
}
