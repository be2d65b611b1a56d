//! The format-independent content of a network diagram: nodes, endpoints, services, connections, and traffic between endpoints.

use std::{cmp::Reverse, collections::BTreeMap, net::IpAddr};

use overlay_api::types::{
    FlowInfo, FlowParty, FlowVerdict, NetworkContainer, NetworkInfo, PartyKind, Talk,
};
use overlay_model::count;

use crate::plain::{cut, plain};

/// More would not be legible.
pub(super) const MAX_NODES: usize = 48;
pub(super) const MAX_ENDPOINTS: usize = 240;
pub(super) const MAX_SERVICES: usize = 24;
pub(super) const MAX_LINKS: usize = 30;
pub(super) const MAX_CONNECTIONS: usize = 60;

/// A network as it is drawn. Its texts have no control characters.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Picture {
    /// The network's name and subnets.
    pub(super) title: String,
    pub(super) hosts: Vec<Host>,
    pub(super) services: Vec<Service>,
    /// The busiest ones first.
    pub(super) links: Vec<Link>,
    /// Those of all nodes, by source and destination.
    pub(super) connections: Vec<Connection>,
    /// Descriptions of what was omitted.
    pub(super) rest: Vec<String>,
}

/// A node.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Host {
    pub(super) name: String,
    pub(super) endpoints: Vec<Endpoint>,
    /// Endpoints that are not drawn.
    pub(super) hidden: usize,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Endpoint {
    /// Unique in the picture.
    pub(super) number: usize,
    pub(super) name: String,
    pub(super) addresses: Vec<IpAddr>,
    /// The index of its service in [`Picture::services`].
    pub(super) service: Option<usize>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Service {
    pub(super) name: String,
    pub(super) vips: Vec<IpAddr>,
    /// Includes tasks that are not drawn.
    pub(super) tasks: usize,
}

/// Two endpoints that exchange traffic.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Link {
    /// Their numbers.
    pub(super) ends: [usize; 2],
    /// In both directions, estimated.
    pub(super) bytes: u64,
}

/// The logged connections from one party to another.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Connection {
    /// The source and the destination.
    pub(super) ends: [Party; 2],
    /// Such as `80, 53/udp` or `22 (refused)`.
    pub(super) label: String,
    /// Whether a network policy refuses them, or would without the audit.
    pub(super) is_forbidden: bool,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Party {
    pub(super) name: String,
    pub(super) figure: Figure,
}

/// What stands for a party in the picture.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Figure {
    /// The index in [`Picture::services`].
    Service(usize),
    /// Its number.
    Endpoint(usize),
    /// It is outside the network, has ended, or is not drawn.
    None,
}

impl Picture {
    /// `asked` is the local node, which owns the endpoints that name no node.
    pub(super) fn new(network: &NetworkInfo, talks: &[Talk], asked: &str) -> Self {
        let subnets = network.subnets.iter().map(ToString::to_string);
        let subnets: Vec<String> = subnets.collect();
        let mut picture = Self {
            title: format!("{} {}", plain(&network.name), subnets.join(", ")),
            ..Self::default()
        };
        picture.add_services(network);
        picture.add_hosts(network, asked);
        picture.add_links(network, talks);
        picture
    }

    fn add_services(&mut self, network: &NetworkInfo) {
        let services = network.services.iter().take(MAX_SERVICES);
        self.services = services
            .map(|(name, service)| Service {
                name: plain(name),
                vips: service.vip.clone(),
                tasks: service.tasks.len(),
            })
            .collect();
        let hidden = network.services.len() - self.services.len();
        self.omit(hidden, "service");
    }

    fn add_hosts(&mut self, network: &NetworkInfo, asked: &str) {
        let services = services_of_tasks(network);
        let mut hosts = containers_by_node(network, asked);
        let beyond = hosts.split_off(hosts.len().min(MAX_NODES));
        let counts: Vec<usize> = hosts.iter().map(|(_, all)| all.len()).collect();
        let most = fair_share(&counts, MAX_ENDPOINTS);
        let mut number = 0;
        for (name, containers) in hosts {
            let drawn = containers.iter().take(most);
            let endpoints = drawn.map(|container| {
                number += 1;
                Endpoint {
                    number,
                    name: plain(&container.name),
                    addresses: addresses(container).collect(),
                    service: services.get(container.id.as_str()).copied(),
                }
            });
            self.hosts.push(Host {
                name: plain(name),
                endpoints: endpoints.collect(),
                hidden: containers.len().saturating_sub(most),
            });
        }
        self.omit(beyond.len(), "node");
        let hidden: usize = self.hosts.iter().map(|host| host.hidden).sum();
        let beyond: usize = beyond.iter().map(|(_, all)| all.len()).sum();
        self.omit(hidden + beyond, "endpoint");
    }

    fn add_links(&mut self, network: &NetworkInfo, talks: &[Talk]) {
        let endpoints = self.hosts.iter().flat_map(|host| &host.endpoints);
        let numbers: BTreeMap<IpAddr, usize> = endpoints
            .flat_map(|endpoint| {
                let addresses = endpoint.addresses.iter();
                addresses.map(|address| (*address, endpoint.number))
            })
            .collect();
        let mut links: BTreeMap<[usize; 2], u64> = BTreeMap::new();
        for talk in talks.iter().filter(|talk| talk.network == network.name) {
            let ends = [&talk.source, &talk.destination].map(|end| numbers.get(end));
            if let [Some(source), Some(destination)] = ends
                && source != destination
            {
                let ends = [*source.min(destination), *source.max(destination)];
                *links.entry(ends).or_default() += talk.bytes;
            }
        }
        let links = links.into_iter().map(|(ends, bytes)| Link { ends, bytes });
        self.links = links.collect();
        self.links.sort_by_key(|link| Reverse(link.bytes));
        let hidden = self.links.len().saturating_sub(MAX_LINKS);
        self.links.truncate(MAX_LINKS);
        self.omit(hidden, "low-traffic link");
    }

    /// Adds the flows of a network; the busiest ones if they are too many.
    pub(super) fn add_connections(&mut self, network: &str, flows: &[FlowInfo]) {
        let mut pairs: BTreeMap<_, (u64, Vec<String>)> = BTreeMap::new();
        for flow in flows.iter().filter(|flow| flow.network == network) {
            let verdict = match flow.verdict {
                FlowVerdict::Allowed | FlowVerdict::Unknown => "",
                FlowVerdict::Audited => " (audited)",
                FlowVerdict::Refused => " (refused)",
            };
            let (count, ports) = pairs
                .entry((&flow.source, &flow.destination, verdict))
                .or_default();
            *count = count.saturating_add(flow.connections);
            ports.push(flow.port.to_string());
        }
        let mut pairs = Vec::from_iter(pairs);
        pairs.sort_by_key(|(_, (count, _))| Reverse(*count));
        self.omit(
            pairs.len().saturating_sub(MAX_CONNECTIONS),
            "rare connection",
        );
        pairs.truncate(MAX_CONNECTIONS);
        pairs.sort();
        let connections = pairs
            .into_iter()
            .map(|((source, destination, verdict), (_, ports))| Connection {
                ends: [self.party(source), self.party(destination)],
                label: cut(&ports.join(", "), 40) + verdict,
                is_forbidden: !verdict.is_empty(),
            });
        self.connections = connections.collect();
    }

    fn party(&self, party: &FlowParty) -> Party {
        let name = plain(&party.name);
        let mut endpoints = self.hosts.iter().flat_map(|host| &host.endpoints);
        let figure = match party.kind {
            PartyKind::Service => self
                .services
                .iter()
                .position(|it| it.name == name)
                .map(Figure::Service),
            PartyKind::Container => endpoints
                .find(|it| it.name == name)
                .map(|it| Figure::Endpoint(it.number)),
            PartyKind::Host | PartyKind::Internet | PartyKind::Address => None,
        };
        Party {
            name,
            figure: figure.unwrap_or(Figure::None),
        }
    }

    /// The title, and what is not drawn.
    pub(super) fn caption(&self) -> String {
        match &self.rest[..] {
            [] => self.title.clone(),
            rest => format!("{} (not shown: {})", self.title, rest.join(", ")),
        }
    }

    fn omit(&mut self, hidden: usize, noun: &str) {
        if hidden > 0 {
            self.rest.push(count(hidden as u64, noun));
        }
    }
}

impl Host {
    /// Its name, and how many endpoints are not drawn.
    pub(super) fn caption(&self) -> String {
        match self.hidden {
            0 => self.name.clone(),
            hidden => format!("{}, {hidden} more", self.name),
        }
    }
}

impl Endpoint {
    /// Its addresses on one line.
    pub(super) fn address(&self) -> String {
        joined(&self.addresses)
    }
}

impl Service {
    /// `shop 10.0.1.2, 3 tasks`
    pub(super) fn label(&self) -> String {
        let tasks = count(self.tasks as u64, "task");
        match &self.vips[..] {
            [] => format!("{}, {tasks}", self.name),
            vips => format!("{} {}, {tasks}", self.name, joined(vips)),
        }
    }
}

fn joined(addresses: &[IpAddr]) -> String {
    let texts: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    texts.join(" ")
}

fn addresses(container: &NetworkContainer) -> impl Iterator<Item = IpAddr> + use<> {
    let v4 = container.ipv4.map(|net| IpAddr::V4(net.addr()));
    let v6 = container.ipv6.map(|net| IpAddr::V6(net.addr()));
    v4.into_iter().chain(v6)
}

/// The index of each task's service, by task ID.
fn services_of_tasks(network: &NetworkInfo) -> BTreeMap<&str, usize> {
    let drawn = network.services.values().take(MAX_SERVICES).enumerate();
    let indices = drawn.flat_map(|(index, service)| {
        let tasks = service.tasks.iter();
        tasks.map(move |task| (task.endpoint_id.as_str(), index))
    });
    indices.collect()
}

/// The nodes of a network by name, those without containers last.
fn containers_by_node<'a>(
    network: &'a NetworkInfo,
    asked: &'a str,
) -> Vec<(&'a str, Vec<&'a NetworkContainer>)> {
    let mut nodes: BTreeMap<&str, Vec<&NetworkContainer>> = BTreeMap::new();
    for peer in &network.peers {
        nodes.entry(&peer.name).or_default();
    }
    for container in &network.containers {
        let node = container.node.as_deref().unwrap_or(asked);
        nodes.entry(node).or_default().push(container);
    }
    let mut nodes: Vec<_> = nodes.into_iter().collect();
    nodes.sort_by_key(|(_, containers)| containers.is_empty());
    nodes
}

/// The largest per-item limit that keeps the sum within `total`; at least one.
fn fair_share(counts: &[usize], total: usize) -> usize {
    let all = |most: usize| counts.iter().map(|count| most.min(*count)).sum::<usize>();
    let shares = 2..=total;
    shares
        .take_while(|most| all(*most) <= total)
        .last()
        .unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_shared_fairly() {
        for (counts, total, share) in [
            (&[3, 200, 1][..], 240, 240),
            (&[200, 200], 240, 120),
            (&[2, 300], 12, 10),
            (&[1, 1, 1], 2, 1),
            (&[], 240, 240),
        ] {
            assert_eq!(fair_share(counts, total), share, "{counts:?}");
        }
    }
}
