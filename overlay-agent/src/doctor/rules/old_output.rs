//! Finds output rules for transit addresses, which applied to containers before 0.4.0, and writes them anew. Pure.

use std::net::IpAddr;

use ipnet::IpNet;
use overlay_datapath::bpf::FIREWALL_ALIAS;
use overlay_model::subnet::overlap;

use crate::host_network::{
    GATEWAY_NAME,
    firewall::{
        DOCKER_USER,
        listing::{Chain, Ruleset, without_counters, words},
        net, nft_command,
    },
};

/// A rule of iptables or of nft.
#[derive(Debug, Default)]
struct Rule {
    /// The keyword of its family for nft, and the addresses.
    source: Option<(String, String)>,
    /// Whether it selects containers in a way that works in the forward hook.
    is_forwarded: bool,
    rest: Vec<String>,
}

impl Rule {
    fn read(text: &str) -> Self {
        let text = without_counters(text);
        let words = words(&text);
        let (mut rule, mut left) = (Self::default(), &words[..]);
        loop {
            let (length, is_kept) = match *left {
                [] => return rule,
                ["!", _, ..] | [_, "saddr", "!=", ..] => (2, true),
                ["-i" | "iifname" | "iif", name, ..] if name.trim_matches('"') == GATEWAY_NAME => {
                    rule.is_forwarded |= rule.source.is_none();
                    (2, false)
                }
                ["-m", "conntrack", "--ctorigsrc", source, ..] => {
                    (rule.select("", source, 4, true), false)
                }
                ["ct", "original", ip, "saddr", source, ..] => {
                    (rule.select(ip, source, 5, true), false)
                }
                ["-s", source, ..] => (rule.select("", source, 2, source.contains(':')), false),
                [ip @ ("ip" | "ip6"), "saddr", source, ..] => {
                    (rule.select(ip, source, 3, ip == "ip6"), false)
                }
                ["-m", "comment", ..] | ["--comment" | "comment", _, ..] => (2, false),
                _ => (1, true),
            };
            if is_kept {
                rule.rest
                    .extend(left[..length].iter().map(ToString::to_string));
            }
            left = &left[length..];
        }
    }

    /// Notes a source; returns `length`.
    fn select(&mut self, ip: &str, source: &str, length: usize, is_forwarded: bool) -> usize {
        let is_all = source.trim_end_matches("/32").parse() == Ok(IpAddr::from(FIREWALL_ALIAS));
        self.source = (!is_all).then(|| (ip.to_owned(), source.to_owned()));
        self.is_forwarded = is_forwarded || is_all;
        length
    }

    /// The first pool that its sources overlap.
    fn pool(&self, ruleset: &Ruleset, pools: &[IpNet]) -> Option<IpNet> {
        let (_, source) = self.source.as_ref()?;
        let sets = ruleset.sets.iter().filter(|it| it.name == *source);
        let texts = sets.map(|it| &it.elements).chain([source]);
        let mut nets = texts
            .flat_map(|text| text.split([' ', ',', '-']))
            .filter_map(net);
        nets.find_map(|net| pools.iter().copied().find(|pool| overlap(*pool, net)))
    }

    fn accepts(&self) -> bool {
        self.rest
            .last()
            .is_some_and(|verdict| verdict.eq_ignore_ascii_case("accept"))
    }

    fn replaces(&self, other: &Self) -> bool {
        let source = |rule: &Self| {
            rule.source
                .as_ref()
                .map(|(_, it)| net(it).ok_or_else(|| it.clone()))
        };
        self.rest == other.rest && (self.source.is_none() || source(self) == source(other))
    }
}

/// Whether an output rule selects sources by a named set, so that [`commands`] needs its elements.
pub(super) fn needs_sets(ruleset: &Ruleset) -> bool {
    let chains = ruleset.chains.iter();
    let chains = chains.filter(|chain| chain.hook.as_deref() == Some("output"));
    let mut sources = chains
        .flat_map(|base| rules_from(ruleset, base))
        .filter_map(|rule| rule.source);
    sources.any(|(_, source)| source.starts_with('@'))
}

/// The commands for the rules that have no counterpart yet, in their order.
pub(super) fn commands(ruleset: &Ruleset, pools: &[IpNet]) -> Vec<String> {
    let at = |hook| {
        ruleset
            .chains
            .iter()
            .filter(move |chain| chain.hook.as_deref() == Some(hook))
    };
    let forwarded = at("forward")
        .flat_map(|base| rules_from(ruleset, base))
        .filter(|rule| rule.is_forwarded);
    let early = at("prerouting").flat_map(|base| rules_from(ruleset, base));
    let present: Vec<Rule> = forwarded
        .chain(early.filter(|it| it.is_forwarded || it.source.is_some()))
        .collect();
    let mut commands = Vec::new();
    for base in at("output") {
        let mut rules = rules_from(ruleset, base);
        rules.retain(|rule| rule.pool(ruleset, pools).is_some());
        let has_end = rules
            .iter()
            .any(|rule| rule.rest.iter().filter(|word| *word != "-j").count() == 1);
        if base.drops && !has_end {
            let mut named: Vec<IpNet> = rules
                .iter()
                .filter_map(|rule| rule.pool(ruleset, pools))
                .collect();
            named.sort_unstable();
            named.dedup();
            rules.extend(named.into_iter().map(|pool| policy(base, pool)));
        }
        if rules.iter().all(Rule::accepts) {
            continue;
        }
        rules.retain(|rule| !present.iter().any(|other| other.replaces(rule)));
        commands.extend(
            rules
                .iter()
                .enumerate()
                .map(|(place, rule)| command(ruleset, base, place, rule)),
        );
    }
    commands
}

/// The rules of a chain, and of those that it leads to.
fn rules_from(ruleset: &Ruleset, base: &Chain) -> Vec<Rule> {
    let (mut rules, mut visited) = (Vec::new(), std::collections::HashSet::new());
    let mut open: Vec<&String> = base.rules.iter().rev().collect();
    while let Some(text) = open.pop() {
        let rule = Rule::read(text);
        if let [.., call, name] = &rule.rest[..]
            && ["jump", "goto", "-j", "-g"].contains(&call.as_str())
            && visited.insert(name.clone())
            && let Some(called) = ruleset.sibling(base, name)
        {
            open.extend(called.rules.iter().rev());
        }
        rules.push(rule);
    }
    rules
}

fn is_iptables(chain: &Chain) -> bool {
    chain.family.contains("tables")
}

/// The policy `drop` as a rule for a pool.
fn policy(base: &Chain, pool: IpNet) -> Rule {
    Rule::read(&match (is_iptables(base), pool) {
        (true, _) => format!("-s {pool} -m conntrack --ctstate NEW -j DROP"),
        (false, IpNet::V4(_)) => format!("ip saddr {pool} ct state new drop"),
        (false, IpNet::V6(_)) => format!("ip6 saddr {pool} ct state new drop"),
    })
}

fn command(ruleset: &Ruleset, base: &Chain, place: usize, rule: &Rule) -> String {
    let Chain { family, table, .. } = base;
    let ((ip, source), rest) = (rule.source.clone().unwrap_or_default(), rule.rest.join(" "));
    if !is_iptables(base) {
        let chain = format!("{family} {table} containers");
        let script = format!(
            "add chain {chain} {{ type filter hook forward priority -1; }}; \
             add rule {chain} iifname {GATEWAY_NAME} ct original {ip} saddr {source} {rest}"
        );
        return nft_command(&script);
    }
    let number = place + 1;
    if table != "filter" && !rule.rest.iter().any(|word| word == "-o") {
        return format!("{family} -t {table} -I PREROUTING {number} -s {source} {rest}");
    }
    let chain = ruleset
        .sibling(base, DOCKER_USER)
        .map_or("FORWARD", |_| DOCKER_USER);
    format!(
        "{family} -t {table} -I {chain} {number} -i {GATEWAY_NAME} -m conntrack --ctorigsrc {source} {rest}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(policy: &str, rules: &[&str]) -> Vec<String> {
        let listing = format!("-P FORWARD DROP\n-P OUTPUT {policy}\n{}", rules.join("\n"));
        commands(
            &Ruleset::read_iptables("iptables", "filter", &listing),
            &["250.111.0.0/16".parse().unwrap()],
        )
    }

    #[test]
    fn only_a_forward_rule_that_matches_replaces_a_ban() {
        let ban = "-A OUTPUT -s 250.111.0.0/16 -d 192.0.2.9/32 -j DROP";
        for (rule, replaces) in [
            ("-d 192.0.2.9/32 -i ovgw -j DROP", true),
            ("-s 172.30.255.254/32 -d 192.0.2.9/32 -j DROP", true),
            ("-s 250.111.0.0/16 -d 192.0.2.9/32 -j DROP", false),
            ("-s 250.111.0.0/16 -d 192.0.2.9/32 -i ovgw -j DROP", false),
            (
                "-d 192.0.2.9/32 -i ovgw -m conntrack --ctorigsrc 250.111.0.7 -j DROP",
                false,
            ),
            ("-d 192.0.2.9/32 ! -i ovgw -j DROP", false),
            ("-d 192.0.2.8/32 -i ovgw -j DROP", false),
        ] {
            assert_eq!(
                of("ACCEPT", &[ban, &format!("-A FORWARD {rule}")]).is_empty(),
                replaces,
                "{rule}"
            );
        }
    }

    #[test]
    fn rules_that_accept_count_only_as_exceptions() {
        let web = "-A OUTPUT -s 250.111.0.0/16 -p tcp -m tcp --dport 443 -j ACCEPT";

        assert_eq!(
            of("ACCEPT", &[web, "-A OUTPUT -s 10.0.0.0/8 -j DROP"]).len(),
            0
        );
        assert_eq!(
            of("DROP", &["-A OUTPUT -s 250.111.0.0/16 -j ACCEPT"]).len(),
            0
        );
        let commands = of("DROP", &[web]);
        assert!(
            matches!(&commands[..], [first, last] if first.ends_with("443 -j ACCEPT") && last.ends_with("DROP"))
        );
    }
}
