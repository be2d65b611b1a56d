//! Limits for the length of files.

use super::Finding;

const RECOMMENDED: usize = 400;
const MAX: usize = 600;

/// A warning for a file that is longer than recommended, but allowed.
pub(super) fn warning(lines: usize) -> Option<String> {
    (lines > RECOMMENDED && lines <= MAX).then(|| {
        format!("warning: {lines} lines; split it by subject (recommended: {RECOMMENDED} at most)")
    })
}

pub(super) fn findings(lines: usize) -> Vec<Finding> {
    if lines <= MAX {
        return Vec::new();
    }
    vec![Finding {
        line: MAX + 1,
        what: format!("{lines} lines; split it by subject ({MAX} at most)"),
    }]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_file_is_warned_of_and_a_longer_one_refused() {
        assert_eq!((warning(400), findings(400).len()), (None, 0));
        assert!(warning(401).is_some() && findings(600).is_empty());
        assert!(warning(601).is_none() && findings(601).len() == 1);
    }
}
