//! Resolves the names or addresses of a query, and their network.

use std::{
    collections::BTreeSet,
    fmt,
    net::{IpAddr, ToSocketAddrs as _},
    sync::Arc,
};

use overlay_api::ApiError;
use overlay_model::{Attachment, Network, OverlayAddress, Vni};

use super::{egress::lease_holder, path::Carriage, port::Port, steps::Steps};
use crate::{
    shared::{Ambiguous, Shared},
    upkeep::dns,
};

/// Source or destination of a packet.
#[derive(Clone, Debug)]
pub(super) struct Party {
    pub(super) address: IpAddr,
    /// Its endpoint, if it is on this node.
    pub(super) endpoint: Option<Arc<Attachment>>,
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.endpoint {
            Some(endpoint) => write!(f, "{} ({})", endpoint.name, self.address),
            None => self.address.fmt(f),
        }
    }
}

/// The packet to explain.
#[derive(Clone, Debug)]
pub(super) struct Query {
    pub(super) network: Network,
    pub(super) source: Party,
    pub(super) destination: Party,
    pub(super) port: Option<Port>,
}

/// The argument for source or destination.
enum Reference<'a> {
    Address(IpAddr),
    /// Endpoints of this node.
    Endpoints(&'a str, Vec<Arc<Attachment>>),
    /// Another name that DNS knows in the cluster.
    Name(String, Vec<OverlayAddress>),
    /// A name outside of the cluster.
    Outside(&'a str, Vec<IpAddr>),
}

impl Query {
    /// Resolves both arguments. Each DNS lookup adds a step.
    pub(super) fn resolve(
        shared: &Shared,
        (source, destination): (&str, &str),
        port: Option<Port>,
        network: Option<&str>,
        steps: &mut Steps,
    ) -> Result<Self, ApiError> {
        let source = Reference::parse(shared, source, None)?.into_tasks(shared)?;
        let mut destination = Reference::parse(shared, destination, Some(&source))?;
        let network = find_network(shared, &source, &destination, network)?;
        let is_ipv4 = family(&source, &destination, &network)?;
        let source = source.in_network(shared, &network, is_ipv4, steps)?;
        if source.endpoint.is_none() {
            // The sender's node has chosen a task.
            destination = destination.into_tasks(shared)?;
        }
        Ok(Self {
            source,
            destination: destination.in_network(shared, &network, is_ipv4, steps)?,
            network,
            port,
        })
    }

    /// The error if neither side is on this node.
    pub(super) fn not_on_this_node(&self, shared: &Shared) -> ApiError {
        let source = OverlayAddress {
            address: self.source.address,
            ..self.target()
        };
        let help = match lease_holder(shared, source) {
            Some(node) => format!("run this command on node {node}, which has {}", self.source),
            None => {
                "run this command on the node that hosts the source or the destination".to_owned()
            }
        };
        ApiError::bad_request(format!(
            "neither {} nor {} is on this node in network {}",
            self.source, self.destination, self.network.name
        ))
        .with_help(help)
    }

    pub(super) fn carriage(&self, shared: &Shared) -> Carriage {
        let desired = shared.desired();
        let known = desired.network_by_vni(self.network.vni);
        Carriage {
            is_encrypted: known.is_some_and(|it| it.encrypted),
            protocol: self.port.map(|port| port.protocol),
        }
    }

    /// The destination in its network.
    pub(super) fn target(&self) -> OverlayAddress {
        OverlayAddress {
            vni: self.network.vni,
            address: self.destination.address,
        }
    }
}

impl<'a> Reference<'a> {
    /// Tries a local endpoint's name first, then DNS as `sender` sees it, then an endpoint ID prefix.
    fn parse(shared: &Shared, text: &'a str, sender: Option<&Self>) -> Result<Self, ApiError> {
        if let Ok(address) = text.parse() {
            return Ok(Self::Address(address));
        }
        let found = shared.directory().find(text, None);
        let is_exact = found
            .as_ref()
            .is_ok_and(|all| all.iter().any(|it| it.name == text));
        let seen = sender
            .filter(|_| !is_exact)
            .map(|sender| sender.networks(shared));
        if let Some(name) = Self::by_dns(shared, text, seen.unwrap_or_default())? {
            return Ok(name);
        }
        let found = found.map_err(|Ambiguous| {
            ApiError::bad_request(format!("multiple endpoints found with ID prefix {text}"))
                .with_help("use a longer prefix or the endpoint name")
        })?;
        if !found.is_empty() {
            return Ok(Self::Endpoints(text, found));
        }
        let desired = shared.desired();
        let all = desired.networks.iter().map(|known| known.network.vni);
        let name = Self::by_dns(shared, text, all.collect())?;
        name.or_else(|| Self::outside(text)).ok_or_else(|| {
            ApiError::not_found(format!(
                "{text} not found: it is neither an endpoint on this node nor a known DNS name"
            ))
            .with_help(
                "a node only knows the names on its containers' networks, so run this command on a manager or the source's node, or \
                 specify an IP address; `overlay endpoint ls --all` lists both",
            )
        })
    }

    /// Replaces a service by its tasks, those of this node first.
    fn into_tasks(self, shared: &Shared) -> Result<Self, ApiError> {
        let Self::Name(name, _) = &self else {
            return Ok(self);
        };
        let mut tasks =
            Self::by_dns(shared, &format!("tasks.{name}"), self.networks(shared))?.unwrap_or(self);
        if let Self::Name(_, places) = &mut tasks {
            places.sort_by_key(|place| shared.directory().at(*place).is_none());
        }
        Ok(tasks)
    }

    fn by_dns(
        shared: &Shared,
        text: &str,
        networks: BTreeSet<Vni>,
    ) -> Result<Option<Self>, ApiError> {
        let zone = shared.names.zone();
        let mut places: Option<Vec<OverlayAddress>> = None;
        for vni in networks {
            if let Some(addresses) = overlay_dns::addresses_of(&zone, vni, text) {
                let found = addresses
                    .into_iter()
                    .map(|address| OverlayAddress { vni, address });
                places.get_or_insert_default().extend(found);
            }
        }
        if places.as_ref().is_some_and(Vec::is_empty) {
            let problem = format!("{text} has no address: the service has no running tasks");
            return Err(
                ApiError::not_found(problem).with_help("run `overlay service ps` for details")
            );
        }
        Ok(places.map(|places| Self::Name(text.to_owned(), places)))
    }

    /// Asks the host's resolver, but not for single words: those are mostly typing errors.
    fn outside(text: &'a str) -> Option<Self> {
        if !text.contains('.') {
            return None;
        }
        let found = (text, 0).to_socket_addrs().ok()?;
        Some(Self::Outside(text, found.map(|it| it.ip()).collect()))
    }

    /// Networks in which it may be.
    fn networks(&self, shared: &Shared) -> BTreeSet<Vni> {
        match self {
            Self::Address(address) => networks_containing(shared, *address),
            Self::Endpoints(_, all) => all.iter().map(|endpoint| endpoint.vni).collect(),
            Self::Name(_, places) => places.iter().map(|place| place.vni).collect(),
            Self::Outside(..) => BTreeSet::new(),
        }
    }

    /// The networks in which it looks names up. Empty unless it is on this node.
    fn search_order(&self, shared: &Shared) -> Vec<Vni> {
        let directory = shared.directory();
        let endpoint = match self {
            Self::Endpoints(_, all) => all.first(),
            Self::Name(_, places) => places.iter().find_map(|place| directory.at(*place)),
            Self::Address(_) | Self::Outside(..) => None,
        };
        let namespace = endpoint.map(|it| it.namespace);
        let client = namespace.map(|it| dns::client_inside(&directory, &shared.names.zone(), it));
        client.map(|it| it.networks).unwrap_or_default()
    }

    /// Its addresses as seen from a network; at least one.
    fn addresses(&self, network: &Network) -> Result<Vec<IpAddr>, ApiError> {
        let (name, addresses): (&str, Vec<IpAddr>) = match self {
            Self::Address(address) => return Ok(vec![*address]),
            Self::Endpoints(name, all) => {
                let there = all.iter().filter(|endpoint| endpoint.vni == network.vni);
                (name, there.flat_map(|it| it.addresses()).collect())
            }
            Self::Name(name, places) => {
                let there = places.iter().filter(|place| place.vni == network.vni);
                (name, there.map(|place| place.address).collect())
            }
            Self::Outside(name, addresses) => (name, addresses.clone()),
        };
        if addresses.is_empty() {
            let problem = format!("{name} is not attached to network {}", network.name);
            return Err(ApiError::not_found(problem)
                .with_help("attach the source and the destination to the same network"));
        }
        Ok(addresses)
    }

    fn in_network(
        &self,
        shared: &Shared,
        network: &Network,
        is_ipv4: bool,
        steps: &mut Steps,
    ) -> Result<Party, ApiError> {
        let vni = network.vni;
        let mut addresses = self.addresses(network)?;
        addresses.retain(|address| address.is_ipv4() == is_ipv4);
        let address = *addresses.first().ok_or_else(no_common_family)?;
        let others = match addresses.len() {
            1 => String::new(),
            all => format!(", the first of {all} addresses"),
        };
        let mut endpoint = shared
            .directory()
            .at(OverlayAddress { vni, address })
            .cloned();
        match self {
            Self::Address(_) => {}
            // A disconnected endpoint is not found by its address.
            Self::Endpoints(_, all) => endpoint = all.iter().find(|it| it.vni == vni).cloned(),
            Self::Name(name, _) => {
                steps.pass("name", format!("{name} resolves to {address}{others}"));
            }
            Self::Outside(name, _) => steps.pass(
                "name",
                format!("the host resolves {name} to {address}{others}"),
            ),
        }
        Ok(Party { address, endpoint })
    }
}

/// The networks on this node whose subnets contain the address.
pub(super) fn networks_containing(shared: &Shared, address: IpAddr) -> BTreeSet<Vni> {
    let desired = shared.desired();
    let all = desired.networks.iter().map(|known| &known.network);
    let around = all.filter(|network| network.subnet_of(address).is_some());
    around.map(|network| network.vni).collect()
}

fn find_network(
    shared: &Shared,
    source: &Reference<'_>,
    destination: &Reference<'_>,
    network: Option<&str>,
) -> Result<Network, ApiError> {
    let desired = shared.desired();
    if let Some(name) = network {
        let found = desired.network(name).map(|known| known.network.clone());
        return found.ok_or_else(|| {
            ApiError::not_found(format!("network {name} not found"))
                .with_help("run `overlay network ls` to list networks")
        });
    }
    let (mine, theirs) = (source.networks(shared), destination.networks(shared));
    let mut common: Vec<Vni> = mine.intersection(&theirs).copied().collect();
    if common.is_empty() {
        // Packets enter the sender's network, whatever their destination.
        common = mine.into_iter().collect();
    }
    match common.as_slice() {
        [vni] => desired.network_by_vni(*vni),
        _ => None,
    }
    .map(|known| known.network.clone())
    .ok_or_else(|| {
        let order = source.search_order(shared);
        common.sort_by_key(|vni| order.iter().position(|it| it == vni));
        let candidates = common.iter().filter_map(|vni| desired.network_by_vni(*vni));
        let names: Vec<&str> = candidates.map(|it| it.network.name.as_str()).collect();
        let help = match names.join(", ") {
            names if names.is_empty() => "specify one with --network".to_owned(),
            names if order.is_empty() => format!("specify one with --network: {names}"),
            names => format!(
                "specify one with --network; the source looks names up in this order: {names}"
            ),
        };
        ApiError::bad_request("could not determine which network to use").with_help(help)
    })
}

/// Whether the packet is IPv4, which it is if both have such an address.
fn family(
    source: &Reference<'_>,
    destination: &Reference<'_>,
    network: &Network,
) -> Result<bool, ApiError> {
    let both = [source.addresses(network)?, destination.addresses(network)?];
    let is_common = |is_ipv4: &bool| {
        both.iter()
            .all(|all| all.iter().any(|address| address.is_ipv4() == *is_ipv4))
    };
    let common = [true, false].into_iter().find(is_common);
    common.ok_or_else(no_common_family)
}

/// The error if one side only has IPv4, and the other one IPv6.
pub(super) fn no_common_family() -> ApiError {
    ApiError::bad_request("the source and the destination have no address family in common")
        .with_help("specify two IPv4 addresses or two IPv6 addresses")
}
