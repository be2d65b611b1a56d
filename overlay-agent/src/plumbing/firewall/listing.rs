//! Parses the text output of `nft list ruleset`. Unlike the JSON output, it translates iptables rules into nft syntax.

use std::collections::BTreeMap;

/// The base chains and other chains of all tables.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Ruleset {
    pub(crate) chains: Vec<Chain>,
    /// The name of each set with its `@`, and its elements as printed.
    pub(crate) sets: Vec<(String, String)>,
}

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Chain {
    /// `ip`, `ip6`, `inet`, …
    pub(crate) family: String,
    pub(crate) table: String,
    pub(crate) name: String,
    /// The hook of a base chain, such as `input`.
    pub(crate) hook: Option<String>,
    /// Whether it is a base chain for NAT, at the priority of iptables or behind it.
    pub(crate) is_late_nat: bool,
    /// Whether its policy is drop.
    pub(crate) drops: bool,
    /// Its rules, as printed.
    pub(crate) rules: Vec<String>,
}

impl Ruleset {
    /// Objects other than chains and sets are skipped.
    pub(crate) fn read(listing: &str) -> Self {
        let mut ruleset = Self::default();
        // The current table and chain. Other blocks are tracked only by their depth.
        let (mut table, mut chain) = ((String::new(), String::new()), None);
        let mut depth = 0_usize;
        for line in statements(listing) {
            let words: Vec<&str> = line.split_whitespace().collect();
            match (depth, &words[..], &mut chain) {
                (1.., ["}", ..], _) => {
                    depth -= 1;
                    if depth <= 1 {
                        ruleset.chains.extend(chain.take());
                    }
                }
                (0, ["table", family, name, "{", ..], _) => {
                    table = ((*family).to_owned(), (*name).to_owned());
                    depth = 1;
                }
                (1, ["chain", name, "{", ..], _) => {
                    chain = Some(Chain {
                        family: table.0.clone(),
                        table: table.1.clone(),
                        name: (*name).to_owned(),
                        ..Chain::default()
                    });
                    depth = 2;
                }
                (2, ["type", kind, "hook", hook, ..], Some(chain)) => {
                    chain.hook = Some((*hook).to_owned());
                    chain.is_late_nat = *kind == "nat"
                        && !line.contains("dstnat -")
                        && !line.contains("priority -1");
                    chain.drops = line.contains("policy drop");
                }
                (2, ["comment", ..], Some(_)) if line.ends_with('"') => {}
                (2, _, Some(chain)) => chain.rules.push(line),
                (1, [_, name, "{"], None) => {
                    ruleset.sets.push((format!("@{name}"), String::new()));
                    depth = 2;
                }
                (2, ["elements", ..], None) => {
                    if let Some((_, elements)) = ruleset.sets.last_mut() {
                        *elements = line;
                    }
                }
                (1.., [.., "{"], None) => depth += 1,
                _ => {}
            }
        }
        ruleset
    }

    /// The same for `iptables --list-rules`. The program stands for the family.
    pub(crate) fn read_iptables(program: &str, table: &str, listing: &str) -> Self {
        let mut chains = BTreeMap::new();
        for line in listing.lines() {
            let mut words = line.splitn(3, ' ');
            let [command, name, rest] = [(); 3].map(|()| words.next().unwrap_or_default());
            let chain = chains.entry(name).or_insert_with(|| Chain {
                family: program.to_owned(),
                table: table.to_owned(),
                name: name.to_owned(),
                hook: (command == "-P").then(|| name.to_lowercase()),
                is_late_nat: table == "nat",
                drops: rest == "DROP",
                rules: Vec::new(),
            });
            chain
                .rules
                .extend((command == "-A").then(|| rest.to_owned()));
        }
        Self {
            chains: chains.into_values().collect(),
            ..Self::default()
        }
    }

    /// A chain of the same table.
    pub(crate) fn sibling(&self, of: &Chain, name: &str) -> Option<&Chain> {
        self.chains
            .iter()
            .find(|it| it.name == name && it.table == of.table && it.family == of.family)
    }
}

/// The words of a rule; a quoted text or a set is one.
pub(crate) fn words(rule: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let (mut is_quoted, mut is_set) = (false, false);
    for letter in rule.chars() {
        match letter {
            '"' => is_quoted = !is_quoted,
            '{' if !is_quoted => is_set = true,
            '}' if !is_quoted => is_set = false,
            _ => {}
        }
        if letter.is_whitespace() && !is_quoted && !is_set {
            words.push(String::new());
        } else if let Some(word) = words.last_mut() {
            word.push(letter);
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

/// A rule as a user would write it.
pub(crate) fn without_counters(rule: &str) -> String {
    let words = words(rule);
    let mut rest = &words[..];
    let mut text = Vec::new();
    while let Some(word) = rest.first() {
        let is_counter = word == "counter" && rest.get(1).is_some_and(|next| next == "packets");
        if !is_counter {
            text.push(word.as_str());
        }
        rest = &rest[if is_counter { 5.min(rest.len()) } else { 1 }..];
    }
    text.join(" ")
}

/// The lines without comments. A set that spans several lines is joined into one.
fn statements(listing: &str) -> impl Iterator<Item = String> {
    let without_comment = |line| match str::split_once(line, " # ") {
        Some((block, _)) if block.ends_with('{') => block,
        _ => line,
    };
    let mut lines = listing.lines().map(str::trim).map(without_comment);
    std::iter::from_fn(move || {
        let mut statement = lines
            .find(|line| !line.is_empty() && !line.starts_with('#'))?
            .to_owned();
        let opens = |text: &str| {
            let braces = |brace: char| text.matches(brace).count();
            braces('{') > braces('}') && !text.ends_with('{')
        };
        while opens(&statement) {
            let Some(more) = lines.next() else { break };
            statement.push(' ');
            statement.push_str(more);
        }
        Some(statement)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chains_are_found_between_other_objects() {
        let ruleset = Ruleset::read(
            "# Warning: table ip filter is managed by iptables-nft, do not touch!
table ip filter {
	set blocked {
		type ipv4_addr
		elements = { 192.0.2.1, 192.0.2.2,
			     192.0.2.3 }
	}

	chain INPUT {
		type filter hook input priority filter; policy drop;
		tcp dport { 22, 80,
			443 } accept
		jump more
	}
	chain more {
	}
}
table inet other { # progname other
	chain out {
		type filter hook output priority filter + 10; policy accept;
	}
}
",
        );

        let names: Vec<&str> = ruleset.chains.iter().map(|it| it.name.as_str()).collect();
        assert_eq!(names, ["INPUT", "more", "out"]);
        let input = &ruleset.chains[0];
        assert_eq!((input.hook.as_deref(), input.drops), (Some("input"), true));
        assert_eq!(
            input.rules,
            ["tcp dport { 22, 80, 443 } accept", "jump more"]
        );
        assert_eq!(ruleset.sibling(input, "more"), Some(&ruleset.chains[1]));
        assert_eq!(ruleset.sibling(input, "out"), None);
        assert_eq!(ruleset.chains[2].family, "inet");
    }
}
