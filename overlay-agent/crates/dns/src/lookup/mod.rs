//! Resolves a name for a client: a function of the zone, the client and the query.
//!
//! The search order is Docker's: the whole name in each of the client's networks; then, for `a.b.c`, the name `a.b`
//! in the network `c`, and `a` in the network `b.c`. The first network that has the name answers; the ingress network
//! comes last. Not here: the wire format, the order of answers, other resolvers.

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use overlay_model::{ForeignNetwork, NamespaceId, Protocol, ServiceId, Vni};

use super::{
    name::is_dns_name,
    reverse,
    zone::{Endpoint, NetworkNames, Target, Zone},
};

/// The container that sends a query.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct DnsClient {
    pub namespace: NamespaceId,
    /// The networks that it is attached to, in search order.
    pub networks: Vec<Vni>,
    /// Those of Docker's other drivers, likewise. Each has the number of `networks` that come before it.
    pub foreign: Vec<(usize, ForeignNetwork)>,
    /// Whether Docker has connected it, so that it has Docker's resolver.
    pub is_dockers: bool,
    /// The service of which it is a task.
    pub service: Option<ServiceId>,
}

impl DnsClient {
    /// A container without Docker.
    pub fn plain(namespace: NamespaceId, networks: Vec<Vni>) -> Self {
        Self {
            namespace,
            networks,
            foreign: Vec::new(),
            is_dockers: false,
            service: None,
        }
    }
}

/// The record type of a query.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Kind {
    /// IPv4 addresses.
    A,
    /// IPv6 addresses.
    Aaaa,
    /// Addresses of both families.
    Any,
    /// The name of an address (reverse lookup).
    Ptr,
    /// Ports of a service.
    Srv,
    /// Mail exchangers. A name here has none, so that mail goes to its address.
    Mx,
    /// Any other type: no name here has such records.
    Other,
}

/// The result of a lookup.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Resolution {
    /// The name is in the zone.
    Local(Answer),
    /// The name is not in the zone; other resolvers may know it.
    Forward,
    /// The name is in the zone, but may also be a domain with records of this type.
    Domain,
    /// The name is not in the zone, and the client's networks have no external access. Only the resolver in its own
    /// namespace may know it.
    Refused,
}

/// The records of a name.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Answer {
    /// Whether the name exists; it may exist without records of the requested type.
    pub(super) exists: bool,
    pub(super) records: Vec<Record>,
    /// Addresses of the names in `records`, for the additional section.
    pub(super) additional: Vec<(String, IpAddr)>,
}

impl Answer {
    /// For a name that has these addresses.
    pub(super) fn of(addresses: Vec<IpAddr>, kind: Kind) -> Self {
        let is_wanted = |address: &IpAddr| match kind {
            Kind::A => address.is_ipv4(),
            Kind::Aaaa => address.is_ipv6(),
            Kind::Any => true,
            Kind::Mx | Kind::Ptr | Kind::Srv | Kind::Other => false,
        };
        let wanted = addresses.into_iter().filter(is_wanted);
        Self {
            exists: true,
            records: wanted.map(Record::Address).collect(),
            additional: Vec::new(),
        }
    }
}

/// One answer, about the name in the question.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Record {
    Address(IpAddr),
    Pointer(String),
    /// A port of a named host.
    Service {
        port: u16,
        host: String,
    },
}

/// Keeps those addresses of a network that the client's rules and theirs let it reach.
pub(super) type Reachable<'a> = &'a dyn Fn(Vni, &mut Vec<IpAddr>);

/// Looks up a name, given in lower case without the final dot.
pub(super) fn lookup(
    zone: &Zone,
    client: &DnsClient,
    reachable: Reachable<'_>,
    name: &str,
    kind: Kind,
) -> Resolution {
    let visible = VisibleNetworks::new(zone, client);
    let known = match reverse::address(name) {
        Some(address) => visible.reverse(address, kind),
        None => visible.forward(name, kind, reachable),
    };
    match known {
        Some(answer)
            if answer.records.is_empty()
                && matches!(kind, Kind::Ptr | Kind::Srv | Kind::Other)
                && visible.may_be_domain(name) =>
        {
            Resolution::Domain
        }
        Some(answer) => Resolution::Local(answer),
        None if visible.has_external_access() => Resolution::Forward,
        None => Resolution::Refused,
    }
}

/// How many of the client's foreign networks come before the first of ours that has this name; 0 if none of ours has it.
pub(super) fn rivals(zone: &Zone, client: &DnsClient, name: &str) -> usize {
    if client.foreign.is_empty() {
        return 0;
    }
    let has_name = |vni: &Vni| {
        zone.names(*vni)
            .and_then(|it| it.addresses_for(client.service, name))
            .is_some()
    };
    let ours = client.networks.iter().position(has_name);
    ours.map_or(0, |ours| {
        client.foreign.partition_point(|(after, _)| *after <= ours)
    })
}

/// For a name that the zone does not answer, the tasks that would have it if they were live.
pub(super) fn withheld(zone: &Zone, client: &DnsClient, name: &str) -> Vec<IpAddr> {
    let holders =
        VisibleNetworks::new(zone, client).first(name, |_, names, name| names.holders(name));
    holders.cloned().unwrap_or_default()
}

/// Whether an address is on one of the client's networks, and not that of an endpoint of this node.
pub(super) fn is_remote(zone: &Zone, client: &DnsClient, address: IpAddr) -> bool {
    let mut networks = client.networks.iter().filter_map(|vni| zone.names(*vni));
    networks.any(|names| names.covers(address) && !names.is_local(address))
}

/// The full name of the service that a name stands for on the first of the client's networks that has the name, if that service
/// has a virtual IP and a live task there.
pub(super) fn live_service(zone: &Zone, client: &DnsClient, name: &str) -> Option<Arc<str>> {
    let mut networks = client.networks.iter().filter_map(|vni| zone.names(*vni));
    let names = networks.find(|names| names.addresses(name).is_some())?;
    let mut targets = names.targets(name).into_iter();
    let live = targets.find(|it| it.tasks.is_none() && names.has_live_task(it.service))?;
    Some(Arc::clone(&live.service.name))
}

/// The addresses that a container on one network gets for a name; `None` if the network has no such name.
pub fn addresses_of(zone: &Zone, vni: Vni, name: &str) -> Option<Vec<IpAddr>> {
    let networks = vec![(vni, zone.names(vni)?)];
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    VisibleNetworks {
        networks,
        own: None,
    }
    .first(&name, |_, names, name| names.addresses(name))
}

/// The networks of a zone that one client sees.
struct VisibleNetworks<'a> {
    networks: Vec<(Vni, &'a NetworkNames)>,
    /// The client's service.
    own: Option<ServiceId>,
}

impl<'a> VisibleNetworks<'a> {
    fn new(zone: &'a Zone, client: &DnsClient) -> Self {
        let attached = client.networks.iter();
        let mut networks: Vec<_> = attached
            .filter_map(|vni| Some((*vni, zone.names(*vni)?)))
            .collect();
        networks.sort_by_key(|(_, names)| names.facts().is_some_and(|facts| facts.is_ingress));
        Self {
            networks,
            own: client.service,
        }
    }

    fn has_external_access(&self) -> bool {
        let mut facts = self.networks.iter().filter_map(|(_, names)| names.facts());
        facts.any(|facts| !facts.is_internal)
    }

    /// Whether somebody has chosen a name with a dot, and the client may ask outside for it. Names that follow from a service or a
    /// network must not leak.
    fn may_be_domain(&self, name: &str) -> bool {
        let networks = || self.networks.iter().map(|(_, names)| *names);
        let is_qualified = name
            .match_indices('.')
            .any(|(at, _)| networks().any(|it| it.is_called(&name[at + 1..])));
        name.contains('.')
            && !is_qualified
            && self.has_external_access()
            && networks().any(|names| names.is_chosen(name))
    }

    fn forward(&self, name: &str, kind: Kind, reachable: Reachable<'_>) -> Option<Answer> {
        if kind == Kind::Srv
            && let Some(answer) = self.first(name, |_, names, name| ports(names, name))
        {
            return Some(answer);
        }
        let all = self.first(name, |_, names, name| {
            Some((names, name, names.addresses_for(self.own, name)?))
        });
        let (names, short, all) = all?;
        let allowed = |vni, names: &NetworkNames, name: &str| {
            let mut addresses = names.addresses_for(self.own, name)?;
            reachable(vni, &mut addresses);
            (!addresses.is_empty()).then(|| names.without_stopping(name, addresses))
        };
        let has_choice = !all.is_empty() && all.len() + self.networks.len() > 2;
        // A refused connection says more than an unknown name.
        let addresses = has_choice
            .then(|| self.first(name, allowed))
            .flatten()
            .unwrap_or_else(|| names.without_stopping(short, all));
        Some(Answer::of(addresses, kind))
    }

    /// Asks each network for the name in search order; returns the first result.
    fn first<'n, T>(
        &self,
        name: &'n str,
        ask: impl Fn(Vni, &'a NetworkNames, &'n str) -> Option<T>,
    ) -> Option<T> {
        let mut whole = self.networks.iter();
        if let Some(found) = whole.find_map(|(vni, names)| ask(*vni, names, name)) {
            return Some(found);
        }
        name.rmatch_indices('.').find_map(|(at, _)| {
            let (first, network) = (&name[..at], &name[at + 1..]);
            let mut named = self
                .networks
                .iter()
                .filter(|(_, names)| names.is_called(network));
            named.find_map(|(vni, names)| ask(*vni, names, first))
        })
    }

    /// A virtual IP has no name, as with Docker. Clients would take it for the canonical one, and Java refuses `stack_db` in a URL.
    fn reverse(&self, address: IpAddr, kind: Kind) -> Option<Answer> {
        let networks = self.networks.iter();
        let holders = networks.filter_map(|(_, it)| Some(name_of(it, it.endpoint(address)?)));
        let mut pointers: Vec<String> = holders.collect();
        let is_ours =
            !pointers.is_empty() || self.networks.iter().any(|(_, names)| names.covers(address));
        let exists = !pointers.is_empty();
        if !matches!(kind, Kind::Ptr | Kind::Any) {
            pointers.clear();
        }
        is_ours.then(|| Answer {
            exists,
            records: pointers.into_iter().map(Record::Pointer).collect(),
            additional: Vec::new(),
        })
    }
}

/// SRV records of a service: all ports that it publishes, or the one that `_80._tcp.web` names.
fn ports(names: &NetworkNames, name: &str) -> Option<Answer> {
    let (only, targets) = match requested_port(name) {
        Some((port, service)) => (Some(port), names.targets(service)),
        None => (None, names.targets(name)),
    };
    if targets.is_empty() {
        return None;
    }
    let mut answer = Answer {
        exists: only.is_none(),
        ..Answer::default()
    };
    for target in targets {
        let ports = target.service.ports(only);
        let ports: Vec<u16> = ports.iter().map(|(_, port)| *port).collect();
        answer.exists |= !ports.is_empty();
        for (host, addresses) in hosts(names, &target) {
            let records = ports.iter().map(|port| Record::Service {
                port: *port,
                host: host.clone(),
            });
            answer.records.extend(records);
            if !ports.is_empty() {
                let addresses = addresses.into_iter();
                answer
                    .additional
                    .extend(addresses.map(|address| (host.clone(), address)));
            }
        }
    }
    Some(answer)
}

/// The hosts behind a target, each with its addresses.
fn hosts(names: &NetworkNames, target: &Target<'_>) -> Vec<(String, Vec<IpAddr>)> {
    let Some(tasks) = target.tasks.as_deref() else {
        let host = qualified(&target.service.name, names);
        let host = host.map(|host| (host, target.addresses().to_vec()));
        return host.into_iter().collect();
    };
    let mut hosts: BTreeMap<String, Vec<IpAddr>> = BTreeMap::new();
    for address in tasks {
        if let Some(endpoint) = names.endpoint(*address) {
            let host = name_of(names, endpoint);
            hosts.entry(host).or_default().push(*address);
        }
    }
    hosts.into_iter().collect()
}

/// The name of one endpoint alone: its own, or its identifier if other endpoints share the name.
fn name_of(names: &NetworkNames, endpoint: &Endpoint) -> String {
    let is_unique = names.is_unique(&endpoint.name.to_ascii_lowercase());
    let own = is_unique
        .then(|| qualified(&endpoint.name, names))
        .flatten();
    let by_id = || qualified(&endpoint.id, names);
    own.or_else(by_id)
        .unwrap_or_else(|| endpoint.id.to_string())
}

/// `name.network`, if a query can contain it.
fn qualified(name: &str, names: &NetworkNames) -> Option<String> {
    let full = format!("{name}.{}", names.name());
    is_dns_name(&full).then_some(full)
}

/// Splits `_80._tcp.web` into port, protocol and service.
fn requested_port(name: &str) -> Option<((Protocol, u16), &str)> {
    let mut parts = name.splitn(3, '.');
    let port = parts.next()?.strip_prefix('_')?.parse().ok()?;
    let protocol = match parts.next()? {
        "_tcp" => Protocol::Tcp,
        "_udp" => Protocol::Udp,
        "_sctp" => Protocol::Sctp,
        _ => return None,
    };
    Some(((protocol, port), parts.next()?))
}
