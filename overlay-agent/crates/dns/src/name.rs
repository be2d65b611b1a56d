//! Which names a DNS query can ask for.

/// The most letters of a whole name that a query can hold, without the final dot, and of each part between dots
/// (RFC 1035, 2.3.4).
const LONGEST_QUERY: usize = 253;
const LONGEST_LABEL: usize = 63;

/// Whether a DNS query can ask for a name: its parts between dots have 1 to 63 letters, and all together at most 253.
/// Earlier releases accepted other names, which therefore stay where they are stored.
pub fn is_dns_name(name: &str) -> bool {
    let is_label = |label: &str| (1..=LONGEST_LABEL).contains(&label.len());
    name.len() <= LONGEST_QUERY && name.split('.').all(is_label)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_holds_parts_of_63_letters() {
        let longest = "b".repeat(LONGEST_LABEL);
        let whole = [longest.as_str(); 4].join(".");

        for name in ["web", "web.1", &longest, &whole[2..]] {
            assert!(is_dns_name(name), "{name}");
        }
        for name in ["", "web.", "web..1", &format!("{longest}b"), &whole] {
            assert!(!is_dns_name(name), "{name}");
        }
    }
}
