//! The lists that apply to one endpoint, and what they say about a peer.

use std::{collections::BTreeMap, net::IpAddr};

use ipnet::IpNet;
use overlay_common::policy::{HOST, INTERNET, PRIVATE, class_of};
use overlay_model::{
    Attachment, ClusterNetwork, IdentityEntry, Target,
    policy::{
        self, Direction, EndpointPolicy, Interface, Names, Origin, RuleState, Rules, targets,
    },
    rule::{self, Peer, Ports, Rule},
};
use serde::{Deserialize, Serialize};

use super::list::{self, List};

/// Whose list it is.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Source {
    Network,
    Service,
    Container,
    /// The host reaches published ports with its own address, so it gets a rule for each.
    PublishedPorts,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SourcedList {
    pub source: Source,
    /// One that cannot be read allows nothing.
    pub rules: Result<Vec<Rule>, String>,
}

/// An endpoint, as far as its policy is concerned.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Subject {
    pub own: EndpointPolicy,
    /// The targets of its own published ports.
    pub published: Vec<Ports>,
    pub network: Rules,
    pub is_audited: bool,
}

/// The other end of a connection.
#[derive(Clone, Debug)]
pub struct Counterpart {
    pub address: IpAddr,
    identity: IdentityEntry,
}

impl Counterpart {
    /// `names` is `None` while they are unknown.
    pub fn inside(address: IpAddr, names: Option<&Names>) -> Self {
        let identity = names.map(list::identity).unwrap_or_default();
        Self { address, identity }
    }

    /// `lans` are the global subnets that count as private.
    pub fn outside(address: IpAddr, is_host: bool, lans: &[IpNet]) -> Self {
        let identity = IdentityEntry {
            name: if is_host { HOST } else { 0 },
            container: class(address, lans),
            stack: 0,
        };
        Self { address, identity }
    }

    /// Whether `internet` stands for an address, if that is outside of the network.
    pub fn is_public(address: IpAddr, lans: &[IpNet]) -> bool {
        class(address, lans) == INTERNET
    }

    fn is(&self, target: &Target) -> bool {
        let IdentityEntry {
            name,
            container,
            stack,
        } = self.identity;
        match target {
            Target::Name(wanted) => [name, container, stack].contains(wanted),
            Target::Addresses(range) => range.contains(&self.address),
        }
    }
}

fn class(address: IpAddr, lans: &[IpNet]) -> u64 {
    if lans.iter().any(|lan| lan.contains(&address)) {
        PRIVATE
    } else {
        class_of(&address.into())
    }
}

impl Subject {
    pub fn new(attachment: &Attachment, network: Option<&ClusterNetwork>) -> Self {
        Self {
            own: attachment.policy.clone(),
            published: attachment.ports.iter().map(targets).collect(),
            ..network.map(Self::of_network).unwrap_or_default()
        }
    }

    /// An endpoint without rules of its own.
    pub fn of_network(network: &ClusterNetwork) -> Self {
        Self::of_options(&network.options)
    }

    /// The same by the options of its network.
    pub fn of_options(options: &BTreeMap<String, String>) -> Self {
        Self {
            network: Rules::of_options(options),
            is_audited: policy::is_audited(options),
            ..Self::default()
        }
    }

    /// Also in audit mode, in which the programs only record what the rules would do.
    fn rules(&self) -> RuleState {
        let has_lists = self.has_lists();
        if self.own.expects_rules || has_lists && self.own.origin == Origin::Pending {
            RuleState::Unknown
        } else if has_lists {
            RuleState::Present
        } else {
            RuleState::Absent
        }
    }

    pub fn enforced_rules(&self) -> RuleState {
        if self.is_audited {
            RuleState::Absent
        } else {
            self.rules()
        }
    }

    /// Whether the programs judge its packets.
    pub fn has_policy(&self) -> bool {
        self.is_audited || self.rules() != RuleState::Absent
    }

    pub fn has_lists(&self) -> bool {
        !self.network.is_empty() || self.own.has_lists()
    }

    /// Whether the programs cannot judge its packets until its labels are read.
    pub fn is_pending(&self) -> bool {
        self.rules().closes(Interface::Watched)
            || self.is_audited && self.own.origin == Origin::Pending
    }

    /// The ports to which its own published ports and those of its service lead.
    pub fn published_targets(&self) -> impl Iterator<Item = Ports> {
        let of_service = self
            .own
            .service
            .iter()
            .flat_map(|service| &service.published);
        of_service.chain(&self.published).copied()
    }

    /// The lists of the network and those of the endpoint. A side without any restricts nothing. Of `allow-from`, one side
    /// must allow a connection; of `allow-to`, both.
    pub fn sides(&self, direction: Direction) -> [Vec<SourcedList>; 2] {
        let read = |source, rules: &Rules| {
            let rules = rule::parse(rules.get(direction)?);
            Some(SourcedList { source, rules })
        };
        let service = self.own.service.as_ref();
        let network = Vec::from_iter(read(Source::Network, &self.network));
        let mut own = Vec::from_iter(service.and_then(|it| read(Source::Service, &it.rules)));
        // Any one `allow-from` admits a client, so beside the network's, that of an image would open the container.
        let of_container = if direction == Direction::From && !network.is_empty() {
            self.own.rules.clone()
        } else {
            self.own.container_rules()
        };
        own.extend(read(Source::Container, &of_container));
        let published = self.published_targets().map(|ports| Rule {
            peer: Peer::Host,
            ports,
        });
        let published: Vec<Rule> = published.collect();
        if direction == Direction::From && network.len() + own.len() > 0 && !published.is_empty() {
            own.push(SourcedList {
                source: Source::PublishedPorts,
                rules: Ok(published),
            });
        }
        [network, own]
    }

    pub(super) fn lists(&self, direction: Direction) -> [Option<List>; 2] {
        self.sides(direction).map(|side| {
            let rules = side.iter().flat_map(|list| list.rules.iter().flatten());
            (!side.is_empty()).then(|| List::new(rules, self.own.stack()))
        })
    }

    /// Whether any connection with a peer passes, at whichever port.
    pub fn admits(&self, direction: Direction, other: &Counterpart) -> bool {
        let sides = self.sides(direction);
        let sides = sides
            .iter()
            .filter(|side| !side.is_empty() && !self.is_audited);
        let allowed: Vec<bool> = sides
            .map(|side| self.allowing(side, other, None).is_some())
            .collect();
        match direction {
            Direction::From => allowed.is_empty() || allowed.contains(&true),
            Direction::To => !allowed.contains(&false),
        }
    }

    /// The first rule of a side that allows a connection; without `ports`, any connection.
    pub fn allowing<'a>(
        &self,
        side: &'a [SourcedList],
        other: &Counterpart,
        ports: Option<Ports>,
    ) -> Option<(Source, &'a Rule)> {
        let allows = |rule: &&Rule| {
            let targets = list::targets(&rule.peer, self.own.stack());
            ports.is_none_or(|ports| rule.ports.contain(ports))
                && targets.iter().any(|target| other.is(target))
        };
        side.iter().find_map(|list| {
            let rule = list.rules.iter().flatten().find(allows)?;
            Some((list.source, rule))
        })
    }
}

#[cfg(test)]
mod tests {
    use overlay_model::{ServiceId, policy::ServicePolicy};

    use super::*;

    fn both(list: &str) -> Rules {
        Rules {
            allow_from: Some(list.to_owned()),
            allow_to: Some(list.to_owned()),
        }
    }

    /// Whether it may be called by 192.0.2.1, and call it.
    fn admitted(subject: &Subject) -> [bool; 2] {
        let other = Counterpart::outside([192, 0, 2, 1].into(), false, &[]);
        Direction::BOTH.map(|direction| subject.admits(direction, &other))
    }

    #[test]
    fn the_list_of_an_image_restricts_and_never_opens() {
        let mut subject = Subject::default();
        subject.own.fallback = both("none");
        assert_eq!(admitted(&subject), [false; 2]);

        subject.own.fallback = both("any");
        let (mut on_network, mut of_service) = (subject.clone(), subject.clone());
        on_network.network = both("none");
        of_service.own.service = Some(ServicePolicy {
            id: ServiceId::from_random(1),
            name: "web".to_owned(),
            stack: None,
            rules: both("none"),
            published: Vec::new(),
        });

        assert_eq!(admitted(&subject), [true; 2]);
        assert_eq!(admitted(&on_network), [false; 2]);
        assert_eq!(admitted(&of_service), [false; 2]);
    }

    #[test]
    fn only_a_container_that_can_have_no_rules_is_open_before_its_labels_are_read() {
        for (expects_rules, network, expected) in [
            (false, Rules::default(), RuleState::Absent),
            (true, Rules::default(), RuleState::Unknown),
            (false, both("any"), RuleState::Unknown),
        ] {
            let subject = Subject {
                own: EndpointPolicy::pending(expects_rules),
                network,
                ..Subject::default()
            };

            let is_closed = expected == RuleState::Unknown;
            assert_eq!(subject.enforced_rules(), expected);
            assert_eq!(subject.is_pending(), is_closed);
            assert_eq!(expected.closes(Interface::Unwatched), is_closed);
        }
    }
}
