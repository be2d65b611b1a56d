//! Turns rules into entries of the tables. Everything is known by a hash of its contents, so equal lists share their
//! entries, a changed list is written beside the old one, and a restarted agent finds the same numbers.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use overlay_common::policy::{ALL_PORTS, HOST, ICMP, INTERNET, PRIVATE};
use overlay_model::{
    IdentityEntry, PortsKey, RuleKey, Target,
    policy::Names,
    rule::{Peer, Ports, Rule},
};
use ring::digest;

use crate::control::Row;

/// Whoever chooses names must not be able to find one with the hash of another. The highest bit keeps it apart from
/// 0 and the names of addresses.
fn hash(kind: &str, text: &str) -> u64 {
    let text = format!("{kind} {}", text.to_ascii_lowercase());
    let digest = digest::digest(&digest::SHA256, text.as_bytes());
    let first = digest.as_ref().first_chunk().copied();
    u64::from_be_bytes(first.unwrap_or_default()) | 1 << 63
}

pub(super) fn identity(names: &Names) -> IdentityEntry {
    let container = names.container.as_deref();
    IdentityEntry {
        name: hash("name", names.name()),
        container: container.map_or(0, |name| hash("name", name)),
        stack: names.stack.as_deref().map_or(0, |name| hash("stack", name)),
    }
}

/// Whom a peer stands for in a rule of an endpoint in `stack`.
pub(super) fn targets(peer: &Peer, stack: Option<&str>) -> Vec<Target> {
    let names = match peer {
        Peer::Addresses(range) => return vec![Target::Addresses(*range)],
        Peer::Any => {
            let all = [Ipv4Net::default().into(), Ipv6Net::default().into()];
            return all.map(Target::Addresses).into();
        }
        Peer::Name(name) => {
            let full = stack.map(|stack| hash("name", &format!("{stack}_{name}")));
            full.into_iter().chain([hash("name", name)]).collect()
        }
        Peer::Stack(name) => Vec::from_iter(name.as_deref().or(stack).map(|it| hash("stack", it))),
        Peer::Host => vec![HOST],
        Peer::Private => vec![PRIVATE],
        Peer::Internet => vec![INTERNET],
    };
    names.into_iter().map(Target::Name).collect()
}

/// What some rules allow.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct List(BTreeMap<Target, BTreeSet<Ports>>);

impl List {
    pub(super) fn new<'a>(rules: impl Iterator<Item = &'a Rule>, stack: Option<&str>) -> Self {
        let mut list = Self::default();
        for rule in rules {
            for target in targets(&rule.peer, stack) {
                list.0.entry(target).or_default().insert(rule.ports);
            }
        }
        list
    }

    pub(super) fn id(&self) -> u64 {
        let mut words = Vec::new();
        for (target, ports) in &self.0 {
            words.push(match target {
                Target::Name(name) => format!("#{name}"),
                Target::Addresses(range) => format!("@{range}"),
            });
            words.extend(ports.iter().map(Ports::to_string));
        }
        hash("list", &words.join(" "))
    }

    /// Each entry only allows, so a list that does not fit into the tables allows less, and never more.
    pub(super) fn rows(&self) -> Vec<Row> {
        let list = self.id();
        let (mut rows, mut sets) = (Vec::new(), BTreeSet::new());
        for &target in self.0.keys() {
            let ports = self.ports_of(target);
            let set = if ports.contains(&Ports::All) {
                ALL_PORTS
            } else {
                let words: Vec<String> = ports.iter().map(Ports::to_string).collect();
                hash(&list.to_string(), &words.join(" "))
            };
            if set != ALL_PORTS && sets.insert(set) {
                let keys = ports.into_iter().flat_map(|ports| port_keys(set, ports));
                rows.extend(keys.map(|key| Row::Ports(key, ())));
            }
            rows.push(Row::Rule(RuleKey { list, target }, set));
        }
        rows
    }

    /// The programs only find the narrowest range around an address, so that has the ports of the wider ones, too.
    fn ports_of(&self, target: Target) -> BTreeSet<Ports> {
        let wider = |target: &Target| match target {
            Target::Addresses(range) => IpNet::supernet(range).map(Target::Addresses),
            Target::Name(_) => None,
        };
        let around = iter::successors(Some(target), wider);
        around
            .filter_map(|it| self.0.get(&it))
            .flatten()
            .copied()
            .collect()
    }
}

fn port_keys(set: u64, ports: Ports) -> Vec<PortsKey> {
    let (protocol, first, last) = match ports {
        Ports::All => return Vec::new(),
        Ports::Icmp => (ICMP, 0, 0),
        Ports::Range(protocol, first, last) => (protocol.number(), first, last),
    };
    let (mut keys, mut next) = (Vec::new(), Some(first));
    while let Some(port) = next.filter(|port| *port <= last) {
        let bits = port
            .trailing_zeros()
            .min((u32::from(last - port) + 1).ilog2());
        keys.push(PortsKey {
            set,
            protocol,
            port,
            length: (u16::BITS - bits) as u8,
        });
        next = u16::try_from(u32::from(port) + (1 << bits)).ok();
    }
    keys
}

#[cfg(test)]
mod tests {
    use overlay_model::{Protocol, rule::parse};
    use proptest::prelude::*;

    use super::*;

    fn list(text: &str, stack: Option<&str>) -> List {
        List::new(parse(text).unwrap().iter(), stack)
    }

    #[test]
    fn lists_that_mean_the_same_are_one() {
        let id = |text, stack| list(text, stack).id();

        assert_eq!(id("api:80 DB", None), id("db api:80/tcp db", None));
        assert_eq!(id("internet", Some("a")), id("internet", Some("b")));
        assert_eq!(id("stack", Some("a")), id("stack=a", None));
        assert_ne!(id("stack", Some("a")), id("stack", Some("b")));
        assert_ne!(id("api:80 db", None), id("api db:80", None));
        assert_eq!(id("stack", None), id("none", None));
    }

    #[test]
    fn a_range_has_the_ports_of_those_around_it() {
        let list = list("10.0.0.0/8:80 10.1.0.0/16:443 any:53/udp", None);

        let ports = list.ports_of(Target::Addresses("10.1.0.0/16".parse().unwrap()));

        let ports: Vec<String> = ports.iter().map(Ports::to_string).collect();
        assert_eq!(ports, ["80", "443", "53/udp"]);
    }

    proptest! {
        #[test]
        fn prefixes_cover_exactly_their_range(one in 1_u16.., other in prop_oneof![1_u16.., Just(u16::MAX)]) {
            let (first, last) = (one.min(other), one.max(other));

            let mut next = u32::from(first);
            for key in port_keys(9, Ports::Range(Protocol::Udp, first, last)) {
                let size = 1 << (16 - key.length);
                prop_assert_eq!((u32::from(key.port), next % size), (next, 0));
                next += size;
            }

            prop_assert_eq!(next, u32::from(last) + 1);
        }
    }
}
