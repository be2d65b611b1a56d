//! The grammar of `allow-from` and `allow-to`: rules of the form `PEER[:PORTS]`, separated by white space or commas. Keywords may
//! have any case.

use std::{fmt, net::IpAddr, str::FromStr};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::{Protocol, typed::tidy_list};

/// The most rules in one list.
pub const MAX_RULES: usize = 1000;

/// The longest list, bytes.
pub const MAX_LENGTH: usize = 65_536;

/// The list that allows nothing.
pub const NONE: &str = "none";

const MAX_NAME: usize = 255;

#[derive(Clone, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub struct Rule {
    pub peer: Peer,
    pub ports: Ports,
}

#[derive(Clone, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum Peer {
    /// A service or a container.
    Name(String),
    /// `None`: that of the endpoint that has the rule.
    Stack(Option<String>),
    Addresses(IpNet),
    Host,
    Private,
    Internet,
    Any,
}

/// A port or a range of ports, `icmp` or `all`. Ports are always those of the receiver.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(example = &"53/udp"))]
#[serde(into = "String", try_from = "String")]
pub enum Ports {
    /// Also protocols that have none.
    All,
    Icmp,
    /// The first and the last one.
    Range(Protocol, u16, u16),
}

/// Reads a list.
///
/// # Errors
/// What is wrong with its first invalid rule.
pub fn parse(list: &str) -> Result<Vec<Rule>, String> {
    if list.len() > MAX_LENGTH {
        return Err(format!("the list is longer than {MAX_LENGTH} bytes"));
    }
    let list = tidy_list(list);
    let words = words(&list)?;
    match words[..] {
        [] => Err(format!("the list is empty; use `{NONE}` to allow nothing")),
        [word] if word.eq_ignore_ascii_case(NONE) => Ok(Vec::new()),
        _ if words.len() > MAX_RULES => Err(format!(
            "the list has {} rules, and the limit is {MAX_RULES}",
            words.len()
        )),
        _ => words.into_iter().map(str::parse).collect(),
    }
}

/// The rules of a list as typed. In `db:80,443` and `db:80,icmp`, the second word may be meant as a port.
fn words(list: &str) -> Result<Vec<&str>, String> {
    let mut words: Vec<&str> = Vec::new();
    for part in list.split(',') {
        let (before, first) = (words.last(), part.split_whitespace().next());
        if let Some(((peer, _), ports)) = before.and_then(|it| it.rsplit_once(':')).zip(first)
            && before.is_some_and(|it| read(it).is_ok_and(|rule| rule.ports != Ports::All))
            && ports.parse::<Ports>().is_ok()
        {
            return Err(format!(
                "`{ports}` after a comma is ambiguous: each port needs a rule of its own, such as `{peer}:{ports}`"
            ));
        }
        words.extend(part.split_whitespace());
    }
    Ok(words)
}

/// The keywords in a list that are not in lower case. They may be meant as names.
pub fn capitalised_keywords(list: &str) -> impl Iterator<Item = &str> {
    let words = words(list).unwrap_or_default().into_iter();
    let peers = words.map(|word| word.split_once(':').map_or(word, |(peer, _)| peer));
    peers.filter(|peer| {
        let is_keyword = keyword(peer).is_some() || peer.eq_ignore_ascii_case(NONE);
        is_keyword && peer.contains(char::is_uppercase)
    })
}

fn keyword(text: &str) -> Option<Peer> {
    Some(match &*text.to_ascii_lowercase() {
        "stack" => Peer::Stack(None),
        "host" => Peer::Host,
        "private" => Peer::Private,
        "internet" => Peer::Internet,
        "any" => Peer::Any,
        _ => return None,
    })
}

impl FromStr for Rule {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        read(text).map_err(|problem| {
            let shown: String = text.chars().take(MAX_NAME).collect();
            format!("invalid rule `{shown}`: {problem}")
        })
    }
}

fn read(text: &str) -> Result<Rule, String> {
    if text.contains([',', ';']) {
        return Err("separate rules with spaces or commas".to_owned());
    }
    let (peer, ports) = if let Some(rest) = text.strip_prefix('[') {
        let (address, rest) = rest.split_once(']').ok_or("missing `]`")?;
        let ports = rest.strip_prefix(':');
        if ports.is_none() && !rest.is_empty() {
            return Err("expected `:` after `]`".to_owned());
        }
        let peer = addresses(address).ok_or("expected an address between the brackets")?;
        (peer?, ports)
    } else if let Some(peer) = addresses(text) {
        (peer?, None)
    } else if text.matches(':').count() > 1 {
        return Err("expected PEER:PORT; put an IPv6 address in brackets".to_owned());
    } else {
        let (peer, ports) = text.split_once(':').unzip();
        (peer.unwrap_or(text).parse()?, ports)
    };
    let ports = ports.map_or(Ok(Ports::All), str::parse)?;
    Ok(Rule { peer, ports })
}

/// `None` if the text is neither an address nor a range.
fn addresses(text: &str) -> Option<Result<Peer, String>> {
    let single = text.parse::<IpAddr>().map(IpNet::from);
    let range = single.or_else(|_no_address| text.parse::<IpNet>()).ok()?;
    Some(if range == range.trunc() {
        Ok(Peer::Addresses(range))
    } else {
        Err(format!(
            "host bits are set; did you mean {}?",
            range.trunc()
        ))
    })
}

impl FromStr for Peer {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some(addresses) = addresses(text) {
            return addresses;
        }
        if let Some(peer) = keyword(text) {
            return Ok(peer);
        }
        match text.split_once('=') {
            Some((key, stack)) if key.eq_ignore_ascii_case("stack") => {
                Ok(Self::Stack(Some(name(stack)?)))
            }
            _ if text.eq_ignore_ascii_case(NONE) => Err(format!("`{NONE}` must stand alone")),
            _ => name(text).map(Self::Name),
        }
    }
}

/// Refuses what looks like a mistyped address or a domain: as a name, it would silently match nothing.
fn name(text: &str) -> Result<String, String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let is_name = text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(is_plain)
        && text.len() <= MAX_NAME
        && !text.chars().all(|c| c.is_ascii_digit() || c == '.');
    let ending = text.rsplit_once('.').map(|(_, ending)| ending);
    if ending.is_some_and(|ending| ending.chars().all(|c| c.is_ascii_alphabetic())) {
        return Err("domain names are not supported; use addresses or `internet`".to_owned());
    }
    is_name.then(|| text.to_owned()).ok_or_else(|| {
        "expected a service, a container, an address, a subnet, stack, stack=NAME, host, private, internet or any"
            .to_owned()
    })
}

impl FromStr for Ports {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = &*text.to_ascii_lowercase();
        let (numbers, protocol) = match text.split_once('/') {
            None if text == "icmp" => return Ok(Self::Icmp),
            None if text == "all" => return Ok(Self::All),
            None => (text, Some(Protocol::Tcp)),
            Some((numbers, name)) => (numbers, name.parse().ok()),
        };
        let (first, last) = numbers.split_once('-').unwrap_or((numbers, numbers));
        match (protocol, first.parse(), last.parse()) {
            (Some(protocol), Ok(first @ 1..), Ok(last)) if first <= last => {
                Ok(Self::Range(protocol, first, last))
            }
            _ => Err("expected ports such as 80, 53/udp, 8000-8010 or icmp".to_owned()),
        }
    }
}

impl Ports {
    /// Whether all of `other` are among them.
    pub fn contain(self, other: Self) -> bool {
        match (self, other) {
            (Self::All, _) | (Self::Icmp, Self::Icmp) => true,
            (Self::Range(protocol, first, last), Self::Range(wanted, from, to)) => {
                protocol == wanted && first <= from && to <= last
            }
            (Self::Icmp | Self::Range(..), _) => false,
        }
    }
}

crate::as_text!(Ports);

impl fmt::Display for Ports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (protocol, first, last) = match *self {
            Self::All => return f.write_str("all"),
            Self::Icmp => return f.write_str("icmp"),
            Self::Range(protocol, first, last) => (protocol, first, last),
        };
        write!(f, "{first}")?;
        if last != first {
            write!(f, "-{last}")?;
        }
        if protocol != Protocol::Tcp {
            write!(f, "/{protocol}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => f.write_str(name),
            Self::Stack(None) => f.write_str("stack"),
            Self::Stack(Some(name)) => write!(f, "stack={name}"),
            Self::Addresses(range) if range.prefix_len() == range.max_prefix_len() => {
                range.addr().fmt(f)
            }
            Self::Addresses(range) => range.fmt(f),
            Self::Host => f.write_str("host"),
            Self::Private => f.write_str("private"),
            Self::Internet => f.write_str("internet"),
            Self::Any => f.write_str("any"),
        }
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.peer, self.ports) {
            (peer, Ports::All) => peer.fmt(f),
            (peer @ Peer::Addresses(IpNet::V6(_)), ports) => write!(f, "[{peer}]:{ports}"),
            (peer, ports) => write!(f, "{peer}:{ports}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn every_kind_of_rule_is_written_as_it_is_read() {
        let list = "api:5432 backup web.1 stack stack=proxy:80-90 host:53/udp private:icmp internet:443 any \
                    192.0.2.25:587 10.0.0.0/8:9/sctp 2001:db8::/32 [2001:db8::1]:443";

        let rules = parse(list).unwrap();

        let written: Vec<String> = rules.iter().map(Rule::to_string).collect();
        assert_eq!(written.join(" "), list);
        assert_eq!(parse(" none\n"), Ok(Vec::new()));
    }

    #[test]
    fn commas_separate_rules_and_keywords_have_any_case() {
        let typed = "api:6379, Worker:80/TCP,fd00::1,icmp Internet:ICMP,\nSTACK=shop, Host:All,";

        let plain = "api:6379 Worker:80 fd00::1 icmp internet:icmp stack=shop host";
        assert_eq!(parse(typed).unwrap(), parse(plain).unwrap());
        assert_eq!(parse("None"), Ok(Vec::new()));
        assert_eq!(
            capitalised_keywords(typed).collect::<Vec<_>>(),
            ["Internet", "Host"]
        );
    }

    #[test]
    fn mistakes_are_named() {
        for (list, problem) in [
            ("", "empty"),
            ("api none", "alone"),
            ("api;db", "spaces or commas"),
            (" , ", "empty"),
            ("db:80,443", "such as `db:443`"),
            ("db:80, 53/udp", "ambiguous"),
            ("[fd00::1]:80,ICMP", "`[fd00::1]:ICMP`"),
            ("api, NONE", "alone"),
            ("example.com:443", "domain"),
            ("10.0.0:80", "expected a service"),
            ("80", "expected a service"),
            ("10.0.0.1/8", "10.0.0.0/8"),
            ("2001:db8::/32:443", "brackets"),
            ("[fd00::1]80", "`:`"),
            ("api:", "expected ports"),
            ("api:0", "expected ports"),
            ("api:90-80", "expected ports"),
            ("api:80/quic", "expected ports"),
            ("stack=", "expected a service"),
            (&"api ".repeat(MAX_RULES + 1), "the limit is 1000"),
            (&"x".repeat(MAX_LENGTH + 1), "65536 bytes"),
        ] {
            let error = parse(list).unwrap_err();
            assert!(error.contains(problem), "{error}");
        }
    }

    proptest! {
        #[test]
        fn whatever_is_accepted_means_the_same_when_written(
            text in r"(\[?(api|stack=?|any|10\.0\.0\.0|fd00::|[a-f0-9é.]{0,3})(/8)?\]?(:[0-9-]{0,6}(/udp)?)?){1,2}",
        ) {
            if let Ok(rule) = text.parse::<Rule>() {
                prop_assert_eq!(rule.to_string().parse(), Ok(rule));
            }
        }
    }
}
