//! Evaluates an nftables ruleset to find the rule that drops a packet. Unknown expressions are resolved in the packet's
//! favour, so a packet that might be allowed is never reported.

use std::{fmt, net::IpAddr};

use ipnet::IpNet;

use crate::plumbing::{
    GATEWAY_NAME,
    firewall::listing::{Chain, Ruleset, without_counters, words},
};

/// Maximum depth of jumps, as in the kernel.
pub(super) const MAX_DEPTH: u32 = 16;

/// What rules see of a packet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Packet<'a> {
    /// Unspecified if any will do.
    pub(super) source: IpAddr,
    pub(super) destination: IpAddr,
    /// As nft names it: `tcp`, `udp`, `esp`.
    pub(super) protocol: &'a str,
    /// The destination port; `None`: the protocol has none, or any port will do.
    pub(super) port: Option<u16>,
    /// Whether it arrives at this host; else this host sends it.
    pub(super) is_received: bool,
    /// The device that receives or sends it, if that is known.
    pub(super) device: Option<&'a str>,
    /// The device by which the host sends a received packet on.
    pub(super) forwarded_to: Option<&'a str>,
    /// Whether it belongs to a connection that was allowed before.
    pub(super) is_established: bool,
}

/// The rule that drops a packet.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Dropped {
    /// Family and name of the table.
    pub(super) table: String,
    pub(super) chain: String,
    /// The rule's text, or `policy drop`.
    pub(super) rule: String,
    /// How many rules precede it; `None` for the policy.
    pub(super) index: Option<usize>,
}

impl fmt::Display for Dropped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            table, chain, rule, ..
        } = self;
        write!(f, "`{rule}` in chain {chain} of table {table}")
    }
}

/// Whether a rule, or a part of it, matches.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Match {
    No,
    Maybe,
    Yes,
}

enum Verdict {
    Accept,
    Drop(Dropped),
    /// The packet reached the end of the chain, or a `return`.
    Continue,
}

impl From<bool> for Match {
    fn from(is_match: bool) -> Self {
        if is_match { Self::Yes } else { Self::No }
    }
}

/// The rule that drops a packet at one of these hooks. The kernel runs every base chain, and one drop is final.
pub(super) fn dropped(ruleset: &Ruleset, hooks: &[&str], packet: &Packet<'_>) -> Option<Dropped> {
    let is_base = |chain: &Chain| {
        let hook = chain.hook.as_deref();
        hook.is_some_and(|hook| hooks.contains(&hook))
    };
    let own = if packet.source.is_ipv4() { "ip" } else { "ip6" };
    let chains = ruleset.chains.iter();
    let mut chains = chains.filter(|it| is_base(it) && [own, "inet"].contains(&&*it.family));
    chains.find_map(|chain| match run(ruleset, chain, packet, 0) {
        Verdict::Drop(dropped) => Some(dropped),
        Verdict::Continue if chain.drops => Some(by(chain, None)),
        Verdict::Accept | Verdict::Continue => None,
    })
}

fn by(chain: &Chain, index: Option<usize>) -> Dropped {
    Dropped {
        table: format!("{} {}", chain.family, chain.table),
        chain: chain.name.clone(),
        rule: without_counters(index.map_or("policy drop", |index| &chain.rules[index])),
        index,
    }
}

fn run(ruleset: &Ruleset, chain: &Chain, packet: &Packet<'_>, depth: u32) -> Verdict {
    // Whether the packet may have left the chain already.
    let mut may_have_left = false;
    for (index, rule) in chain.rules.iter().enumerate() {
        let (matched, action) = read(rule, packet);
        if matched == Match::No {
            continue;
        }
        let mut words = action.split_whitespace();
        let verdict = match (words.next().unwrap_or_default(), words.next()) {
            ("accept" | "queue", _) => Verdict::Accept,
            ("drop" | "reject", _) => Verdict::Drop(by(chain, Some(index))),
            ("return", _) if matched == Match::Yes => return Verdict::Continue,
            ("return", _) => {
                may_have_left = true;
                continue;
            }
            (call @ ("jump" | "goto"), Some(name)) if depth < MAX_DEPTH => {
                let called = ruleset.sibling(chain, name);
                let called = called.map(|called| run(ruleset, called, packet, depth + 1));
                match called {
                    Some(Verdict::Continue) if call == "goto" && matched == Match::Yes => {
                        return Verdict::Continue;
                    }
                    Some(verdict) => verdict,
                    None => continue,
                }
            }
            _ => continue,
        };
        match verdict {
            Verdict::Accept => return Verdict::Accept,
            Verdict::Drop(_) if may_have_left || matched == Match::Maybe => {}
            Verdict::Drop(dropped) => return Verdict::Drop(dropped),
            Verdict::Continue => {}
        }
    }
    Verdict::Continue
}

/// Whether a rule may match a packet.
pub(super) fn may_match(rule: &str, packet: &Packet<'_>) -> bool {
    read(rule, packet).0 != Match::No
}

/// Whether a rule matches, and its last words: the verdict.
fn read(rule: &str, packet: &Packet<'_>) -> (Match, String) {
    let words = words(rule);
    let mut rest: Vec<&str> = words.iter().map(String::as_str).collect();
    let mut matched = Match::Yes;
    while !rest.is_empty() {
        let (part, length) = match &rest[..] {
            [
                "accept" | "drop" | "reject" | "return" | "jump" | "goto" | "queue" | "continue",
                ..,
            ] => {
                return (matched, rest.join(" "));
            }
            ["counter", "packets", _, "bytes", _, ..] => (Match::Yes, 5),
            ["counter" | "log", ..] => (Match::Yes, 1),
            ["comment" | "prefix" | "level" | "group" | "flags", _, ..] => (Match::Yes, 2),
            ["meta" | "ct", "mark", "set", _, ..] => (Match::Yes, 4),
            [key, "vmap", map] => return vmap(&[*key], map, matched, packet),
            [key, field, "vmap", map] => return vmap(&[*key, *field], map, matched, packet),
            _ => condition(&rest, packet),
        };
        matched = matched.min(part);
        rest.drain(..length.min(rest.len()));
    }
    (matched, String::new())
}

/// A verdict map, such as `ct state vmap { established : accept, invalid : drop }`.
fn vmap(key: &[&str], map: &str, matched: Match, packet: &Packet<'_>) -> (Match, String) {
    if !map.starts_with('{') {
        // A named map, whose elements are not part of the rule.
        return (Match::Maybe, "accept".to_owned());
    }
    for element in elements(map) {
        let Some((value, verdict)) = element.rsplit_once(" : ") else {
            continue;
        };
        let condition = [key, &[value]].concat();
        let (part, _) = self::condition(&condition, packet);
        if part != Match::No {
            return (matched.min(part), verdict.to_owned());
        }
    }
    (Match::No, String::new())
}

/// Tests a value against the packet.
type Test<'a> = Box<dyn Fn(&str) -> Match + 'a>;

/// Whether the first condition matches, and how many words it has.
fn condition(rest: &[&str], packet: &Packet<'_>) -> (Match, usize) {
    const OPERATORS: [&str; 6] = ["==", "!=", "<", ">", "<=", ">="];
    let known: Option<(usize, Test<'_>)> = match rest {
        ["iifname" | "iif", ..] => Some((1, Box::new(|value| device(value, packet, true)))),
        ["oifname" | "oif", ..] => Some((1, Box::new(|value| device(value, packet, false)))),
        ["ip" | "ip6", "saddr", ..] => Some((2, Box::new(|value| address(value, packet.source)))),
        ["ip" | "ip6", "daddr", ..] => {
            Some((2, Box::new(|value| address(value, packet.destination))))
        }
        ["ip", "protocol", ..] | ["ip6", "nexthdr", ..] | ["meta", "l4proto", ..] => {
            Some((2, Box::new(|value| Match::from(value == packet.protocol))))
        }
        ["meta", "nfproto", ..] => {
            let own = if packet.source.is_ipv4() {
                "ipv4"
            } else {
                "ipv6"
            };
            Some((2, Box::new(move |value| Match::from(value == own))))
        }
        ["ct", "state", ..] => Some((2, Box::new(|value| state(value, packet.is_established)))),
        [
            protocol @ ("tcp" | "udp" | "th" | "sctp" | "dccp"),
            field,
            ..,
        ] => {
            let is_other = *protocol != "th" && *protocol != packet.protocol;
            let is_destination = *field == "dport";
            Some((
                2,
                Box::new(move |value| match packet.port {
                    _ if is_other => Match::No,
                    Some(own) if is_destination => port(value, own),
                    Some(_) | None => Match::Maybe,
                }),
            ))
        }
        ["fib", "daddr", "type", ..] => {
            let own = if packet.is_received && packet.forwarded_to.is_none() {
                "local"
            } else {
                "unicast"
            };
            Some((3, Box::new(move |value| Match::from(value == own))))
        }
        ["ct", "original" | "reply", "ip" | "ip6", ..] => Some((4, Box::new(|_| Match::Maybe))),
        ["ct", "status", "confirmed", ..] => return (packet.is_established.into(), 3),
        // nft lists `--ctstate ESTABLISHED,DNAT` of iptables without the first half.
        ["ct", "status", ..]
            if packet.is_established || packet.forwarded_to == Some(GATEWAY_NAME) =>
        {
            Some((2, Box::new(|_| Match::Maybe)))
        }
        // Other packets are never translated.
        ["ct", "status", ..] => Some((2, Box::new(|_| Match::No))),
        // Packets of these protocols are never evaluated.
        ["icmp" | "icmpv6" | "igmp" | "arp", ..] => return (Match::No, rest.len()),
        _ => None,
    };
    let Some((key, matches)) = known else {
        return (Match::Maybe, 1);
    };
    let (operator, value) = match rest.get(key..) {
        Some([operator, value, ..]) if OPERATORS.contains(operator) => (*operator, *value),
        Some([value, ..]) => ("==", *value),
        _ => return (Match::Maybe, rest.len()),
    };
    let length = key + 1 + usize::from(rest.get(key) == Some(&operator));
    let found = if value.starts_with('{') {
        elements(value).map(&matches).max().unwrap_or(Match::No)
    } else {
        matches(value)
    };
    let found = match (operator, found) {
        ("==", found) => found,
        ("!=", Match::Yes) => Match::No,
        ("!=", Match::No) => Match::Yes,
        _ => Match::Maybe,
    };
    (found, length)
}

/// A packet that is sent has no input device, and one for the host has no output device.
fn device(value: &str, packet: &Packet<'_>, is_input: bool) -> Match {
    let value = value.trim_matches('"');
    let own = match packet.forwarded_to {
        Some(own) if !is_input => Some(own),
        None if is_input != packet.is_received => return Match::No,
        Some(_) | None => packet.device,
    };
    match (own, value.strip_suffix('*')) {
        _ if value.starts_with('@') => Match::Maybe,
        (None, _) => Match::Maybe,
        (Some(own), Some(start)) => own.starts_with(start).into(),
        (Some(own), None) => (own == value).into(),
    }
}

fn address(value: &str, own: IpAddr) -> Match {
    if own.is_unspecified() {
        return Match::Maybe;
    }
    if let Ok(net) = value.parse::<IpNet>() {
        return net.contains(&own).into();
    }
    if let Some((first, last)) = value.split_once('-')
        && let (Ok(first), Ok(last)) = (first.parse::<IpAddr>(), last.parse::<IpAddr>())
    {
        return (first..=last).contains(&own).into();
    }
    value
        .parse::<IpAddr>()
        .map_or(Match::Maybe, |it| (it == own).into())
}

fn port(value: &str, own: u16) -> Match {
    let (first, last) = value.split_once('-').unwrap_or((value, value));
    match (first.parse::<u16>(), last.parse::<u16>()) {
        (Ok(first), Ok(last)) => (first..=last).contains(&own).into(),
        _ => Match::Maybe,
    }
}

fn state(value: &str, is_established: bool) -> Match {
    let own = if is_established { "established" } else { "new" };
    value.split(',').any(|state| state == own).into()
}

/// The elements of `{ a, b }`.
fn elements(set: &str) -> impl Iterator<Item = &str> {
    let inside = set.trim_start_matches('{').trim_end_matches('}');
    inside.split(',').map(str::trim)
}
