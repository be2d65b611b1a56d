//! The tables of the data plane, and what they should hold as a whole.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
    sync::Arc,
};

use ipnet::IpNet;
use overlay_model::{
    BackendEntry, BackendId, BridgePortEntry, ClientKey, EndpointEntry, FIRST_LOCAL_NUMBER,
    IdentityEntry, InterfaceEntry, NamespaceEntry, NetworkEntry, NodeEntry, OverlayAddress,
    PeerDevice, PeerEntry, PeerId, PolicyEntry, PortEntry, PortKey, PortPrefix, PortsKey,
    RangeEntry, Replier, ReplyPathEntry, RouteEntry, RuleKey, Slots, Target, TaskKey, VipEntry,
    Vni,
    switch::{ListenerKey, LocalMac},
};

use super::{Inspect, OperationError, balancer::is_released, schema::define_tables};

// Each table only refers to earlier ones: see `Table::ALL`.
define_tables! {
    /// How each peer is reached.
    Peer(PeerId, PeerEntry) in peers,
    /// Which peer an outer source is.
    PeerAddress(IpAddr, PeerId) in peer_addresses,
    /// The devices at which the programs decapsulate each peer's packets. Elsewhere the kernel does.
    PeerDevice(PeerDevice, PeerId) in peer_devices,
    Network(Vni, NetworkEntry) in networks,
    /// Exact routes.
    Route(OverlayAddress, RouteEntry) in routes,
    /// Block routes: the longest prefix wins, and an exact route wins over all.
    Block((Vni, IpNet), RouteEntry) in blocks,
    /// The stamps of other nodes' tasks.
    BackendStamp(BackendId, u32) in backend_stamps,
    /// Tasks of services.
    Backend(BackendId, BackendEntry) in backends,
    /// The tasks of this node that the routing mesh may name.
    LocalTask(TaskKey, BackendId) in local_tasks,
    /// The backends in the slots of the services' rings. An entry has several [`Slots`].
    Ring(u32, Slots) in slots,
    /// The ports of the rules' sets.
    Ports(PortsKey, ()) in rule_ports,
    /// The set of ports that a list allows for a peer.
    Rule(RuleKey, u64) in rules,
    /// The names by which rules know each address.
    Identity(OverlayAddress, IdentityEntry) in identities,
    /// The stamp of the endpoint that has each address.
    Holder(OverlayAddress, u32) in holders,
    /// The containers' ports of Docker's bridge, by the host's end of their pairs.
    BridgePort(u32, BridgePortEntry) in bridge_ports,
    /// The lists of each container that has any, by the host's end of its pair.
    Policy(u32, PolicyEntry) in policies,
    /// The source addresses that each container may use, by the host's end of its pair.
    Interface(u32, InterfaceEntry) in interfaces,
    /// How each container is reached.
    Endpoint(OverlayAddress, EndpointEntry) in endpoints,
    /// The host end of the container that has each Ethernet address.
    LocalMac(LocalMac, u32) in stations,
    /// Who gets copies of multicast and broadcast: host ends and peers, or 0 for a gap.
    Listener(ListenerKey, u32) in listeners,
    /// This node's own addresses, each with the device from which its answers leave, or 0.
    OwnAddress(IpAddr, u32) in own_addresses,
    /// This node's own addresses that have no entry in [`Table::OwnAddress`].
    OwnRange(IpNet, ()) in own_ranges,
    /// The global IPv6 subnets that count as private.
    Lan(IpNet, ()) in lans,
    /// Clients of published ports that are not open to all.
    Client(ClientKey, ()) in clients,
    /// Published ports and ranges, of services and of single endpoints.
    Port(PortKey, PortEntry) in ports,
    /// Which published range has a port.
    PortRange(PortPrefix, RangeEntry) in port_ranges,
    Vip(OverlayAddress, VipEntry) in vips,
    /// The endpoint behind each transit address.
    Transit(IpAddr, OverlayAddress) in transit,
    /// This node; nothing while it has no gateway.
    Node((), NodeEntry) in node,
    /// Networks of each network namespace, by cookie.
    Namespace(u64, NamespaceEntry) in namespaces,
    /// The endpoints through which each container replies to the clients of published ports, by position.
    ReplyPath((Replier, u32), ReplyPathEntry) in reply_paths,
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Peer(PeerId(number)) => write!(f, "{number}"),
            Self::PeerAddress(address) | Self::OwnAddress(address) | Self::Transit(address) => {
                address.fmt(f)
            }
            Self::PeerDevice(PeerDevice { address, ifindex }) => {
                write!(f, "{address} on interface {ifindex}")
            }
            Self::OwnRange(range) | Self::Lan(range) => range.fmt(f),
            Self::Network(vni) => write!(f, "vni {vni}"),
            Self::Route(place)
            | Self::Endpoint(place)
            | Self::Vip(place)
            | Self::Identity(place)
            | Self::Holder(place) => {
                write!(f, "{} in vni {}", place.address, place.vni)
            }
            Self::Block((vni, block)) => write!(f, "{block} in vni {vni}"),
            Self::Backend(BackendId(number)) | Self::BackendStamp(BackendId(number)) => {
                write!(f, "backend {number}")
            }
            Self::LocalTask(TaskKey { place, service }) => {
                write!(
                    f,
                    "{} in vni {} of service {service}",
                    place.address, place.vni
                )
            }
            Self::Ring(entry) => write!(f, "slots {entry}"),
            Self::Ports(PortsKey {
                set,
                protocol,
                port,
                length,
            }) => {
                write!(
                    f,
                    "ports {port}/{length} (protocol {protocol}) of set {set:x}"
                )
            }
            Self::Rule(RuleKey { list, target }) => match target {
                Target::Name(name) => write!(f, "name {name:x} in list {list:x}"),
                Target::Addresses(range) => write!(f, "{range} in list {list:x}"),
            },
            Self::Interface(ifindex) | Self::Policy(ifindex) | Self::BridgePort(ifindex) => {
                write!(f, "interface {ifindex}")
            }
            Self::Port(port) => port.fmt(f),
            Self::PortRange(PortPrefix {
                address,
                protocol,
                port,
                length,
            }) => write!(f, "ports {port}/{length} ({protocol}) at {address}"),
            Self::Client(ClientKey { port, clients }) => write!(f, "{clients} at {port}"),
            Self::LocalMac(LocalMac { vni, mac }) => write!(f, "{mac} in vni {vni}"),
            Self::Listener(ListenerKey {
                group, position, ..
            }) => {
                write!(
                    f,
                    "listener {position} of {} in vni {}",
                    group.address, group.vni
                )
            }
            Self::Node(()) => f.write_str("this node"),
            Self::Namespace(cookie) => write!(f, "cookie {cookie}"),
            Self::ReplyPath((Replier::Namespace(cookie), position)) => {
                write!(f, "endpoint {position} of cookie {cookie}")
            }
            Self::ReplyPath((Replier::BridgePort(ifindex), position)) => {
                write!(f, "endpoint {position} of interface {ifindex}")
            }
        }
    }
}

/// What several services publish.
#[derive(Clone, Debug, Default)]
pub struct Published {
    pub ports: BTreeMap<PortKey, PortEntry>,
    /// The clients of those that are not open to all.
    pub clients: BTreeSet<ClientKey>,
}

/// The entries by which the ports of a range lead to it, except for those in `taken`.
pub(super) fn range_rows(
    range: &PortKey,
    taken: &BTreeSet<PortKey>,
) -> Vec<(PortPrefix, RangeEntry)> {
    let (first, last) = range.ports().into_inner();
    let taken = taken.range(range.single(first)..=range.single(last));
    let taken = taken.filter(|key| range.overlaps(key)).map(|key| key.port);
    let entry = RangeEntry {
        first: range.port,
        following: range.following,
    };
    PortPrefix::all_of(range, &taken.collect())
        .map(|prefix| (prefix, entry))
        .collect()
}

/// One write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Change {
    /// Insert the entry, or overwrite the one with its key.
    Put(Row),
    Remove(Key),
}

impl Change {
    pub fn key(&self) -> Key {
        match self {
            Self::Put(row) => row.key(),
            Self::Remove(key) => *key,
        }
    }
}

impl Tables {
    /// Whether anything goes to other nodes that has to be encrypted.
    pub fn is_anything_encrypted(&self) -> bool {
        let mut ports = self.ports.values();
        self.networks.values().any(|network| network.is_encrypted)
            || ports.any(|port| port.is_encrypted)
    }

    /// The same tables with the peers, networks and routes of others.
    #[must_use]
    pub fn with_remote_of(mut self, other: &Self) -> Self {
        self.routes = Arc::clone(&other.routes);
        self.blocks = Arc::clone(&other.blocks);
        self.with_underlay_of(other)
    }

    /// The same tables with the peers, networks and own addresses of others.
    #[must_use]
    pub fn with_underlay_of(mut self, other: &Self) -> Self {
        self.peers = Arc::clone(&other.peers);
        self.peer_addresses = Arc::clone(&other.peer_addresses);
        self.peer_devices = Arc::clone(&other.peer_devices);
        self.networks = Arc::clone(&other.networks);
        self.own_addresses = Arc::clone(&other.own_addresses);
        self.own_ranges = Arc::clone(&other.own_ranges);
        self.lans = Arc::clone(&other.lans);
        self
    }

    /// The same tables with the policies of others.
    #[must_use]
    pub(super) fn with_policies_of(mut self, other: &Self) -> Self {
        self.rule_ports = Arc::clone(&other.rule_ports);
        self.rules = Arc::clone(&other.rules);
        self.identities = Arc::clone(&other.identities);
        self.holders = Arc::clone(&other.holders);
        self.bridge_ports = Arc::clone(&other.bridge_ports);
        self.policies = Arc::clone(&other.policies);
        self
    }

    /// The same tables with the services of others.
    #[must_use]
    pub fn with_services_of(mut self, other: &Self) -> Self {
        self.vips = Arc::clone(&other.vips);
        let local = std::mem::replace(&mut self.backends, Arc::clone(&other.backends));
        let first = BackendId(FIRST_LOCAL_NUMBER);
        if !self.backends.range(first..).eq(local.range(first..)) {
            let backends = Arc::make_mut(&mut self.backends);
            backends.split_off(&first);
            backends.extend(local.range(first..).map(|(id, entry)| (*id, *entry)));
        }
        self.backend_stamps = Arc::clone(&other.backend_stamps);
        self.local_tasks = Arc::clone(&other.local_tasks);
        self.slots = Arc::clone(&other.slots);
        self
    }

    /// The same tables with these ports of services and their clients. If an endpoint publishes one of them too, the
    /// service wins: all nodes publish it.
    #[must_use]
    pub fn with_published(mut self, services: Published) -> Self {
        let ports = Arc::make_mut(&mut self.ports);
        ports.retain(|key, entry| entry.is_local() && !services.ports.contains_key(key));
        let clients = Arc::make_mut(&mut self.clients);
        clients.retain(|key, ()| ports.contains_key(&key.port));
        ports.extend(services.ports);
        clients.extend(services.clients.into_iter().map(|key| (key, ())));
        self
    }

    /// The same tables with these entries.
    #[must_use]
    pub fn with_rows(mut self, rows: impl IntoIterator<Item = Row>) -> Self {
        for row in rows {
            self.insert(row);
        }
        self
    }

    pub fn read(from: &impl Inspect) -> Result<Self, OperationError> {
        let mut tables = Self::default();
        for table in Table::ALL {
            from.rows(table, &mut |row| tables.insert(row))?;
        }
        Ok(tables)
    }

    /// Whether a network has virtual addresses.
    pub(super) fn has_vips(&self, vni: Vni) -> bool {
        let first = OverlayAddress {
            vni,
            address: IpAddr::from([0; 4]),
        };
        let next = self.vips.range(first..).next();
        next.is_some_and(|(place, _)| place.vni == vni)
    }

    /// Marks the endpoints that may expect answers from virtual addresses.
    pub(super) fn mark_balanced(&mut self) {
        let of_services = self.vips.iter().filter(|(_, entry)| !is_released(entry));
        let networks: BTreeSet<Vni> = of_services.map(|(place, _)| place.vni).collect();
        for (place, entry) in Arc::make_mut(&mut self.endpoints) {
            entry.balanced = networks.contains(&place.vni);
        }
    }

    /// Has the ports of all ranges lead to them, except for those in `taken`.
    pub(super) fn lead_to_ranges(&mut self, taken: &BTreeSet<PortKey>) {
        let ranges = self.ports.keys().filter(|key| key.is_range());
        let rows = ranges.flat_map(|range| range_rows(range, taken));
        self.port_ranges = Arc::new(rows.collect());
    }

    pub(super) fn set_node(&mut self, entry: Option<NodeEntry>) {
        let entries = entry.map(|entry| ((), entry));
        self.node = Arc::new(entries.into_iter().collect());
    }

    /// Records one change that was written.
    pub(super) fn record(&mut self, change: &Change) {
        match *change {
            Change::Put(row) => self.insert(row),
            Change::Remove(key) => self.remove(&key),
        }
    }
}
