//! Reads one rule of nftables for one packet. Pure.
//!
//! Only the plainest conditions are known. A rule is read from the left, and everything from the first unknown expression on is
//! uncertain. Teach it no further grammar: each guess at nftables' semantics has led to wrong verdicts.

use std::net::IpAddr;

use super::packet::Seen;
use crate::host_network::firewall::net;

/// Whether a condition matches.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Match {
    No,
    /// For some of the addresses or ports of which any will do.
    Partly,
    Unknown,
    Yes,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Action<'a> {
    Accept,
    Drop,
    Return,
    Jump(&'a str),
    Goto(&'a str),
    /// Anything may become of the packet.
    Unknown,
}

/// What a rule may do to the packet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Effect<'a> {
    pub(super) action: Action<'a>,
    pub(super) reach: Reach,
}

/// To which packets an action applies. The default is all.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Reach {
    /// Only to some of the addresses or ports of which any will do.
    pub(super) is_partial: bool,
    /// It depends on something that is not known.
    pub(super) is_uncertain: bool,
}

impl From<bool> for Match {
    fn from(is_match: bool) -> Self {
        if is_match { Self::Yes } else { Self::No }
    }
}

impl Reach {
    /// `None` if it then applies to no packet.
    fn and(self, condition: Match) -> Option<Self> {
        (condition != Match::No).then_some(Self {
            is_partial: self.is_partial || condition == Match::Partly,
            is_uncertain: self.is_uncertain || condition == Match::Unknown,
        })
    }
}

/// The effects of a rule, in their order. A verdict map has one for each element. `is_of_iptables`: nft has translated the rule.
pub(super) fn effects<'a>(
    words: &[&'a str],
    packet: &Seen<'_>,
    is_of_iptables: bool,
) -> Vec<Effect<'a>> {
    let Some((reach, rest)) = conditions(words, packet, is_of_iptables) else {
        return Vec::new();
    };
    if let [key @ .., "vmap", map] = rest
        && map.starts_with('{')
        && key_length(key) == Some(key.len())
    {
        let effect = |element: &'a str| {
            let (value, verdict) = element.rsplit_once(" : ").unwrap_or((element, "vmap"));
            Some(Effect {
                reach: reach.and(compare(key, value, packet))?,
                action: action(&verdict.split(' ').collect::<Vec<_>>())?,
            })
        };
        return elements(map).filter_map(effect).collect();
    }
    let found = (0..rest.len()).find_map(|start| Some((start, action(&rest[start..])?)));
    let effect = found.and_then(|(start, action)| {
        let reach = reach.and(if start == 0 {
            Match::Yes
        } else {
            Match::Unknown
        })?;
        Some(Effect { action, reach })
    });
    Vec::from_iter(effect)
}

pub(super) fn may_match(words: &[&str], packet: &Seen<'_>) -> bool {
    conditions(words, packet, false).is_some()
}

/// Whether a rule has no condition before its verdict.
pub(super) fn is_unconditional(mut words: &[&str]) -> bool {
    while let Some(length) = statement_length(words) {
        words = &words[length..];
    }
    action(words).is_some()
}

/// Reads as far as the rule is understood, and returns the remaining words. `None` if the rule does not match.
fn conditions<'w, 'a>(
    mut words: &'w [&'a str],
    packet: &Seen<'_>,
    is_of_iptables: bool,
) -> Option<(Reach, &'w [&'a str])> {
    let mut reach = Reach::default();
    loop {
        if let Some(length) = statement_length(words) {
            words = &words[length..];
        } else if is_for_others(words, packet) {
            return None;
        } else if let ["meta", "secpath" | "ipsec", "missing" | "exists", rest @ ..] = words {
            // Docker's rules for an encrypted network begin so, and name their port afterwards.
            (reach, words) = (reach.and(Match::Unknown)?, rest);
        } else if let Some((matched, length)) = condition(words, packet) {
            // nft lists `--ctstate ESTABLISHED,DNAT` of iptables without the first half.
            let is_shortened = is_of_iptables
                && packet.is_established == Some(true)
                && matches!(words, ["ct", "status", "dnat", .., "accept"]);
            reach = reach.and(if is_shortened { Match::Yes } else { matched })?;
            words = &words[length..];
        } else {
            return Some((reach, words));
        }
    }
}

/// The number of words of a statement that neither selects packets nor decides about them.
fn statement_length(words: &[&str]) -> Option<usize> {
    match words {
        ["counter", "packets", _, "bytes", _, ..] => Some(5),
        ["counter" | "log", ..] => Some(1),
        ["comment" | "prefix" | "level" | "group" | "flags", _, ..] => Some(2),
        ["meta" | "ct", "mark", "set", _, ..] => Some(4),
        _ => None,
    }
}

/// What the first words do to a packet; `None` if they are no verdict.
fn action<'a>(words: &[&'a str]) -> Option<Action<'a>> {
    Some(match *words {
        ["accept", ..] => Action::Accept,
        ["drop" | "reject", ..] => Action::Drop,
        ["return", ..] => Action::Return,
        ["jump", chain, ..] => Action::Jump(chain),
        ["goto", chain, ..] => Action::Goto(chain),
        [
            "vmap" | "queue" | "notrack" | "fwd" | "tproxy" | "synproxy",
            ..,
        ] => Action::Unknown,
        // A target of iptables that nft cannot translate.
        [word, ..]
            if ["REJECT", "NFQUEUE", "TARPIT"]
                .contains(&word.trim_matches('"').trim_start_matches("xt_")) =>
        {
            Action::Unknown
        }
        _ => return None,
    })
}

/// Whether the first expression cannot match the packet, whatever follows it.
fn is_for_others(words: &[&str], packet: &Seen<'_>) -> bool {
    match *words {
        ["ip", ..] => !packet.is_ipv4,
        ["ip6", ..] => packet.is_ipv4,
        [
            protocol @ ("tcp" | "udp" | "sctp" | "dccp" | "icmp" | "icmpv6" | "igmp" | "arp"),
            ..,
        ] => protocol != packet.protocol,
        // The rules of ufw against source routing, and of firewalld against spoofed addresses.
        ["rt", "type", "0", ..] => true,
        ["fib", "saddr", ".", ..] => words
            .windows(2)
            .any(|it| matches!(it, ["oif" | "check", "missing" | "0"])),
        _ => false,
    }
}

/// The number of words of a key that [`compare`] knows.
fn key_length(words: &[&str]) -> Option<usize> {
    match words {
        ["iifname" | "iif" | "oifname" | "oif", ..] => Some(1),
        ["ip" | "ip6", "saddr" | "daddr" | "protocol" | "nexthdr", ..]
        | ["meta", "l4proto" | "nfproto", ..]
        | ["ct", "state" | "status", ..]
        | ["tcp" | "udp" | "sctp" | "th", "sport" | "dport", ..] => Some(2),
        ["fib", "daddr", "type", ..] => Some(3),
        [
            "ct",
            "original" | "reply",
            "ip" | "ip6",
            "saddr" | "daddr",
            ..,
        ] => Some(4),
        _ => None,
    }
}

/// Whether the first condition matches, and how many words it has. `None` unless it is a known key and one value.
fn condition(words: &[&str], packet: &Seen<'_>) -> Option<(Match, usize)> {
    let (key, rest) = words.split_at(key_length(words)?);
    let (is_negated, value, after) = match *rest {
        ["!=", value, ref after @ ..] => (true, value, after),
        [value, ref after @ ..] => (false, value, after),
        [] => return None,
    };
    // These make the key or the value a part of a longer expression.
    let is_operator = |word: &str| {
        ["map", "vmap", "set"].contains(&word)
            || !word.contains(char::is_alphanumeric) && word != "::"
    };
    if is_operator(value) || after.first().is_some_and(|word| is_operator(word)) {
        return None;
    }
    let matched = if value.starts_with('{') {
        let matches = elements(value).map(|it| compare(key, it, packet));
        matches.max().unwrap_or(Match::No)
    } else {
        compare(key, value, packet)
    };
    let matched = match (is_negated, matched) {
        // For a list of flags, `!=` has one meaning in nftables and another in iptables.
        (true, _) if key[0] == "ct" && value.contains(',') && !value.starts_with('{') => {
            Match::Unknown
        }
        (true, Match::Yes) => Match::No,
        (true, Match::No) => Match::Yes,
        _ => matched,
    };
    Some((matched, words.len() - after.len()))
}

/// Whether a key has a value.
fn compare(key: &[&str], value: &str, packet: &Seen<'_>) -> Match {
    let is = |own: &str| {
        let is_name = value.starts_with(char::is_alphabetic)
            && value.chars().all(char::is_alphanumeric)
            || value.starts_with("ipv6-");
        is_name.then(|| Match::from(value == own))
    };
    let matched = match *key {
        _ if value.starts_with('@') || value.contains(' ') => None,
        ["iifname" | "iif"] => packet.input.map(|own| device(value, own)),
        ["oifname" | "oif"] => Some(device(value, packet.output)),
        [_, "saddr"] => packet.source.and_then(|own| address(value, own)),
        [_, "daddr"] => address(value, packet.destination),
        [_, "protocol" | "nexthdr" | "l4proto"] => is(packet.protocol),
        [_, "nfproto"] => is(if packet.is_ipv4 { "ipv4" } else { "ipv6" }),
        [_, "dport"] if packet.protocol != "esp" => port(value, packet.port),
        ["ct", "state"] => packet.is_established.and_then(|it| state(value, it)),
        ["ct", "status"] if value == "dnat" => packet.is_translated.map(Match::from),
        ["ct", "status"] if value == "confirmed" => packet.is_established.map(Match::from),
        ["fib", ..] => is(if packet.is_local { "local" } else { "unicast" }),
        _ => None,
    };
    matched.unwrap_or(Match::Unknown)
}

fn device(value: &str, own: &str) -> Match {
    let value = value.trim_matches('"');
    let start = value.strip_suffix('*');
    start
        .map_or(own == value, |start| own.starts_with(start))
        .into()
}

fn address(value: &str, own: IpAddr) -> Option<Match> {
    let (first, last) = value.split_once('-').unwrap_or((value, value));
    let (first, last) = (net(first)?, net(last)?);
    Some(if own.is_unspecified() && first.prefix_len() > 0 {
        Match::Partly
    } else {
        (first.network()..=last.broadcast()).contains(&own).into()
    })
}

fn port(value: &str, own: Option<u16>) -> Option<Match> {
    let (first, last) = value.split_once('-').unwrap_or((value, value));
    let (first, last): (u16, u16) = (first.parse().ok()?, last.parse().ok()?);
    Some(match own {
        Some(own) => (first..=last).contains(&own).into(),
        None if first <= 1 && last == u16::MAX => Match::Yes,
        None => Match::Partly,
    })
}

fn state(value: &str, is_established: bool) -> Option<Match> {
    const STATES: [&str; 5] = ["new", "established", "related", "invalid", "untracked"];
    let mut states = value.split(',');
    let is_known = states.clone().all(|it| STATES.contains(&it));
    is_known.then(|| {
        states
            .any(|it| it == STATES[usize::from(is_established)])
            .into()
    })
}

/// The elements of `{ a, b }`.
fn elements(set: &str) -> impl Iterator<Item = &str> {
    let inside = set.trim_start_matches('{').trim_end_matches('}');
    inside.split(", ").map(str::trim)
}
