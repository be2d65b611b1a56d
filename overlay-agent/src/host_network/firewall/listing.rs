//! Parses the text output of `nft list ruleset`. Unlike the JSON output, it translates iptables rules into nft syntax.

use std::collections::BTreeMap;

/// The base chains and other chains of all tables.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Ruleset {
    pub(crate) chains: Vec<Chain>,
    pub(crate) sets: Vec<Set>,
}

/// A named set or map.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Set {
    pub(crate) family: String,
    pub(crate) table: String,
    /// `set` or `map`.
    pub(crate) kind: String,
    /// With the `@` by which rules name it.
    pub(crate) name: String,
    /// Whether its elements expire, or come from packets.
    pub(crate) is_dynamic: bool,
    /// As printed, in braces. Empty if it has none, and in a terse listing.
    pub(crate) elements: String,
}

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Chain {
    /// `ip`, `ip6`, `inet`, …
    pub(crate) family: String,
    pub(crate) table: String,
    pub(crate) name: String,
    /// The hook of a base chain, such as `input`.
    pub(crate) hook: Option<String>,
    /// The devices of an `ingress` or `egress` hook.
    pub(crate) devices: Vec<String>,
    /// Chains with lower numbers run first.
    pub(crate) priority: i32,
    /// Whether it is a base chain of the type `nat`.
    pub(crate) is_nat: bool,
    /// Whether its policy is drop.
    pub(crate) drops: bool,
    /// Its rules, as printed.
    pub(crate) rules: Vec<String>,
}

impl Chain {
    /// The priority at which the kernel translates destinations.
    pub(crate) const DSTNAT: i32 = -100;
    /// The same for sources.
    pub(crate) const SRCNAT: i32 = 100;

    /// Whether it is a base chain for NAT, at the priority of iptables or behind it.
    pub(crate) fn is_late_nat(&self) -> bool {
        self.is_nat && self.priority >= Self::DSTNAT
    }

    /// Reads a line such as `type filter hook ingress device "eth0" priority filter + 10; policy drop;`.
    fn read_hook(&mut self, line: &str) {
        let words = line.split([' ', ';', ',', '"', '{', '}', '=']);
        let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
        let at = words.iter().position(|word| *word == "priority");
        let (before, after) = words.split_at(at.unwrap_or(words.len()));
        let number = |word: &str| match word {
            "raw" => -300,
            "mangle" => -150,
            "dstnat" => Self::DSTNAT,
            "security" => 50,
            "srcnat" => Self::SRCNAT,
            _ => word.parse().unwrap_or(0),
        };
        self.priority = match *after {
            [_, base, "+", offset, ..] => number(base) + number(offset),
            [_, base, "-", offset, ..] => number(base) - number(offset),
            [_, base, ..] => number(base),
            _ => 0,
        };
        self.is_nat = before.get(1) == Some(&"nat");
        self.hook = before.get(3).map(ToString::to_string);
        self.devices = before.iter().skip(5).map(ToString::to_string).collect();
        self.drops = after.ends_with(&["policy", "drop"]);
    }
}

impl Ruleset {
    /// Objects other than chains and sets are skipped, and so are dormant tables.
    pub(crate) fn read(listing: &str) -> Self {
        let mut ruleset = Self::default();
        // The current table and chain. Other blocks are tracked only by their depth.
        let (mut table, mut chain) = ((String::new(), String::new()), None);
        let (mut depth, mut is_dormant) = (0_usize, false);
        for line in statements(listing) {
            let words: Vec<&str> = line.split_whitespace().collect();
            match (depth, &words[..], &mut chain) {
                (1.., ["}", ..], _) => {
                    depth -= 1;
                    if depth <= 1 {
                        ruleset.chains.extend(chain.take().filter(|_| !is_dormant));
                    }
                }
                (0, ["table", family, name, "{", ..], _) => {
                    table = ((*family).to_owned(), (*name).to_owned());
                    (depth, is_dormant) = (1, false);
                }
                (1, ["flags", ..], _) => is_dormant = line.contains("dormant"),
                (1, ["chain", name, "{", ..], _) => {
                    chain = Some(Chain {
                        family: table.0.clone(),
                        table: table.1.clone(),
                        name: (*name).to_owned(),
                        ..Chain::default()
                    });
                    depth = 2;
                }
                (2, ["type", _, "hook", ..], Some(chain)) => chain.read_hook(&line),
                (2, ["comment", ..], Some(_)) if line.ends_with('"') => {}
                (2, _, Some(chain)) => chain.rules.push(line),
                (1, [kind, name, "{"], None) => {
                    ruleset.sets.push(Set {
                        family: table.0.clone(),
                        table: table.1.clone(),
                        kind: (*kind).to_owned(),
                        name: format!("@{name}"),
                        ..Set::default()
                    });
                    depth = 2;
                }
                (2, [key @ ("elements" | "flags"), ..], None) => {
                    match (ruleset.sets.last_mut(), line.split_once("= ")) {
                        (Some(set), Some((_, elements))) if *key == "elements" => {
                            elements.clone_into(&mut set.elements);
                        }
                        (Some(set), _) => {
                            set.is_dynamic = line.contains("timeout") || line.contains("dynamic");
                        }
                        (None, _) => {}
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
                is_nat: table == "nat",
                drops: rest == "DROP",
                ..Chain::default()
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
pub(crate) fn words(rule: &str) -> Vec<&str> {
    let mut nesting = Nesting::default();
    let words =
        rule.split(move |letter: char| nesting.is_outside(letter) && letter.is_whitespace());
    words.filter(|word| !word.is_empty()).collect()
}

/// The quotation marks and braces that are open.
#[derive(Default)]
struct Nesting {
    is_quoted: bool,
    braces: usize,
}

impl Nesting {
    /// Takes the next letter, and returns whether all are closed after it.
    fn is_outside(&mut self, letter: char) -> bool {
        match letter {
            '"' => self.is_quoted = !self.is_quoted,
            '{' if !self.is_quoted => self.braces += 1,
            '}' if !self.is_quoted => self.braces = self.braces.saturating_sub(1),
            _ => {}
        }
        !self.is_quoted && self.braces == 0
    }

    /// Takes the next line, and returns whether a brace is open after it.
    fn is_open_after(&mut self, line: &str) -> bool {
        for letter in line.chars() {
            self.is_outside(letter);
        }
        self.braces > 0
    }
}

/// A rule as a user would write it.
pub(crate) fn without_counters(rule: &str) -> String {
    let words = words(rule);
    let mut rest = &words[..];
    let mut text = Vec::new();
    while let Some(word) = rest.first() {
        let is_counter = *word == "counter" && rest.get(1) == Some(&"packets");
        if !is_counter {
            text.push(*word);
        }
        rest = &rest[if is_counter { 5.min(rest.len()) } else { 1 }..];
    }
    text.join(" ")
}

/// The lines of a listing. A set or an unnamed chain that spans several lines is joined into one.
///
/// A line that begins with `#` is kept: that is how nft 1.0.5 and older print a match of iptables that they cannot translate.
fn statements(listing: &str) -> impl Iterator<Item = String> {
    let without_comment = |line| match str::split_once(line, " # ") {
        Some((block, _)) if block.ends_with('{') => block,
        _ => line,
    };
    let mut lines = listing.lines().map(str::trim).map(without_comment);
    std::iter::from_fn(move || {
        let mut statement = lines.find(|line| !line.is_empty())?.to_owned();
        let is_block = statement.ends_with('{')
            && !(statement.ends_with("jump {") || statement.ends_with("goto {"));
        let mut nesting = Nesting::default();
        let mut is_open = !is_block && nesting.is_open_after(&statement);
        while is_open {
            let Some(more) = lines.next() else { break };
            statement.push(' ');
            statement.push_str(more);
            is_open = nesting.is_open_after(more);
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
        assert_eq!(ruleset.chains[2].priority, 10);
    }

    #[test]
    fn no_rule_is_lost_behind_braces_and_a_dormant_table_has_none() {
        let ruleset = Ruleset::read(
            "table netdev edge {
	chain in {
		type filter hook ingress devices = { eth0, \"eth1\" } priority -500; policy drop;
		tcp dport 22 jump {
			ip saddr { 192.0.2.1, 192.0.2.2 } accept
		}
		counter comment \"a { b\"
		# xt_recent drop
	}
}
table ip off {
	flags dormant

	chain in {
		type filter hook input priority filter; policy drop;
	}
}",
        );

        let [chain] = &ruleset.chains[..] else {
            panic!("{ruleset:?}");
        };
        assert_eq!(chain.devices, ["eth0", "eth1"]);
        assert_eq!((chain.priority, chain.drops), (-500, true));
        assert_eq!(chain.rules.len(), 3, "{chain:?}");
    }
}
