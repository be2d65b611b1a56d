//! Which probes must not arrive, and which must. Pure.

use std::{collections::BTreeSet, net::Ipv4Addr};

use super::{
    cast::{HOSTS, Member, Net, Party, Rules},
    record::{Arrival, Time, Way},
};

/// The time in which a node may apply one set of rules to `Changing`.
#[derive(Clone, Copy, Debug)]
struct Term {
    rules: Rules,
    begins: Time,
    /// For each host. Terms overlap until the host must have learned of the next.
    ends: [Time; HOSTS.len()],
}

/// The rules of all parties over time.
pub(super) struct Contract(Vec<Term>);

/// A kind of probe that arrives while all is well.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Path {
    /// From the first to the second, at its address in this network, or outside of all.
    Direct(Member, Member, Option<Net>),
    VirtualIp(Member, Party, Net),
    /// From outside to a service, at the published port of the node with this address.
    Published(Ipv4Addr, Party),
}

impl Path {
    pub(super) fn of(arrival: &Arrival) -> Option<Self> {
        let (probe, receiver) = (arrival.probe, arrival.receiver);
        (probe.way == Way::Route).then(|| match (arrival.is_direct, probe.net()) {
            (true, net) => Self::Direct(probe.sender, receiver, net),
            (false, Some(net)) => Self::VirtualIp(probe.sender, receiver.party, net),
            (false, None) => Self::Published(probe.destination, receiver.party),
        })
    }
}

impl Contract {
    pub(super) fn new() -> Self {
        let mut contract = Self(Vec::new());
        contract.change(Party::Changing.rules(), 0.0);
        contract
    }

    /// From now on, any node may apply these rules.
    pub(super) fn change(&mut self, rules: Rules, now: Time) {
        self.0.push(Term {
            rules,
            begins: now,
            ends: HOSTS.map(|_| Time::INFINITY),
        });
    }

    /// From this time on, the host must apply the latest rules, and never again any earlier ones.
    pub(super) fn bind(&mut self, host: usize, time: Time) {
        for term in self.0.iter_mut().rev().skip(1) {
            term.ends[host] = term.ends[host].min(time);
        }
    }

    pub(super) fn is_bound(&self, host: usize) -> bool {
        let mut earlier = self.0.iter().rev().skip(1);
        earlier.all(|term| term.ends[host].is_finite())
    }

    pub(super) fn latest(&self, party: Party) -> Rules {
        let term = self.0.last().filter(|_| party == Party::Changing);
        term.map_or(party.rules(), |term| term.rules)
    }

    /// Whether any rules that the member may have had while the probe travelled satisfy `test`.
    fn may(&self, member: Member, arrival: &Arrival, test: impl Fn(Rules) -> bool) -> bool {
        if member.party != Party::Changing {
            return test(member.party.rules());
        }
        self.0.iter().any(|term| {
            term.begins <= arrival.arrived
                && arrival.probe.sent <= term.ends[member.host]
                && test(term.rules)
        })
    }

    /// Why the probe should not have arrived.
    pub(super) fn breach(&self, arrival: &Arrival) -> Option<&'static str> {
        let (sender, receiver) = (arrival.probe.sender, arrival.receiver);
        let is_published =
            sender.party == Party::Outside && Party::PUBLIC.contains(&receiver.party);
        // A container's broadcasts, and its probes to its own address, do not leave it.
        if sender == receiver && arrival.is_direct || is_published {
            None
        } else if !self.may(sender, arrival, |it| it.to.allows(receiver.party)) {
            Some("the sender's allow-to forbids it")
        } else if !self.may(receiver, arrival, |it| it.from.allows(sender.party)) {
            Some("the receiver's allow-from forbids it")
        } else if !arrival.is_direct && !receiver.party.is_service() {
            Some("it was meant for a service")
        } else {
            None
        }
    }

    /// All that the latest rules allow among these containers. `nodes` are the public addresses of the hosts.
    pub(super) fn allowed(&self, members: &BTreeSet<Member>, nodes: &[Ipv4Addr]) -> BTreeSet<Path> {
        let mut paths = BTreeSet::new();
        for &node in nodes {
            paths.extend(Party::PUBLIC.map(|service| Path::Published(node, service)));
        }
        for &sender in members {
            let to = self.latest(sender.party).to;
            if to.allows(Party::Outside) {
                paths.insert(Path::Direct(sender, Party::Outside.on(0), None));
            }
            for &receiver in members {
                let from = self.latest(receiver.party).from;
                if !to.allows(receiver.party) || !from.allows(sender.party) {
                    continue;
                }
                let shared = sender.party.networks().iter().copied();
                for net in shared.filter(|net| receiver.party.networks().contains(net)) {
                    paths.insert(Path::Direct(sender, receiver, Some(net)));
                    if receiver.party.is_service() {
                        paths.insert(Path::VirtualIp(sender, receiver.party, net));
                    }
                }
            }
        }
        paths
    }
}

#[cfg(test)]
mod tests {
    use super::{super::record::Probe, *};
    use crate::{A, B};

    #[test]
    fn former_rules_may_hold_on_a_host_until_it_is_bound_and_never_again() {
        let mut contract = Contract::new();
        contract.change(Party::Labelled.rules(), 10.0);
        contract.bind(A, 20.0);
        contract.change(Rules::OPEN, 30.0);
        let is_breach = |host, sent, arrived| {
            let arrival = Arrival {
                probe: Probe {
                    sender: Party::Changing.on(host),
                    sent,
                    way: Way::Route,
                    destination: Ipv4Addr::new(192, 0, 2, 200),
                },
                receiver: Party::Outside.on(0),
                arrived,
                is_direct: true,
            };
            contract.breach(&arrival).is_some()
        };

        assert!(is_breach(A, 21.0, 22.0));
        assert!(!is_breach(A, 19.0, 22.0));
        assert!(!is_breach(A, 29.0, 31.0));
        assert!(!is_breach(B, 21.0, 22.0));
    }
}
