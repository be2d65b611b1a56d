//! This node and its networks, as the API describes them.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
};

use overlay_api::{
    ApiError,
    types::{
        AttachKind, AuditSummary, Balancing, DropCount, EndpointInfo, EndpointState, FlowOwner,
        MapUse, MissingFeature, Mode, NetworkContainer, NetworkInfo, NetworkPeer, ProblemInfo,
        Stats, Status, WalkCount,
    },
};
use overlay_config::{Cluster, Settings};
use overlay_datapath::{
    bpf::{self, ABI_VERSION, AttachMode, Counters, Features, map_name},
    control::Table,
};
use overlay_model::{
    Attachment, ClusterNetwork, DnsCounts, Exact, NamespaceId, Network, Node, OverlayAddress,
    Protocol, TransitPools,
};

use super::lanes::Survey;
use crate::{
    agent::Agent,
    host_network::endpoint_states,
    member::how_to_join,
    problems::{Listed, Problems},
    shared::Shared,
    upkeep::{data_directory, dns},
};

fn problems(problems: &Problems) -> Vec<ProblemInfo> {
    let info = |Listed {
                    kind,
                    problem,
                    since,
                }| ProblemInfo {
        kind: kind.name().to_owned(),
        detail: problem.detail,
        remedy: problem.remedy,
        age_s: since.elapsed().as_secs(),
    };
    problems.all().into_iter().map(info).collect()
}

/// The status of a node without a data plane.
pub(crate) fn waiting(agent: &Agent, locked: bool) -> Status {
    let Agent {
        settings,
        features,
        started,
        ..
    } = agent;
    Status {
        node: settings.node.clone(),
        mode: Mode::None,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        pid: std::process::id(),
        uptime_s: started.elapsed().as_secs(),
        abi: ABI_VERSION,
        kernel: features.kernel.clone(),
        attach: attach_kind(features.attach),
        balancing: Balancing::default(),
        encap: settings.encap,
        port: settings.port,
        address: Ipv4Addr::UNSPECIFIED.into(),
        endpoints: 0,
        networks: 0,
        peers: 0,
        routes: 0,
        blocks: 0,
        programmed_ms: 0,
        maps: Vec::new(),
        flow_owners: Vec::new(),
        direct_routing: Vec::new(),
        lanes: Vec::new(),
        audit: AuditSummary::default(),
        missing_features: missing(features),
        names: None,
        encryption: None,
        resuming: agent.is_resuming(),
        how_to_join: (!agent.is_resuming()).then(|| how_to_join(&settings.docker).to_owned()),
        locked,
        disk_fault: data_directory::write_error(&settings.data_dir),
        problems: problems(&agent.problems),
        cluster: None,
    }
}

pub(crate) fn status(shared: &Shared, uses: &[bpf::MapUse]) -> Status {
    let summary = shared.summary().clone();
    let settings = &shared.settings;
    let entries = |table| summary.entries.get(&table).copied().unwrap_or_default() as u64;
    let maps = uses.iter().map(|map| {
        let table = Table::ALL
            .into_iter()
            .find(|table| map_name(*table) == map.name);
        MapUse {
            name: map.name.clone(),
            entries: match table {
                // These tables also have the entries of probes, which count against no limit.
                Some(Table::Endpoint) => shared.directory().addresses() as u64,
                Some(Table::Interface) => shared.directory().len() as u64,
                Some(Table::Block) => summary.blocks as u64,
                Some(table) => entries(table),
                None if map.name == "FLOW_QUEUE" => {
                    shared.flows.last().transient.min(map.capacity.into())
                }
                None => map.entries.unwrap_or_default().into(),
            },
            max_entries: map.capacity.into(),
            bytes: map.bytes,
        }
    });
    let (features, lanes) = (&shared.features, Survey::of(shared));
    Status {
        node: shared.node_name(),
        mode: mode(settings),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        pid: std::process::id(),
        uptime_s: shared.started.elapsed().as_secs(),
        abi: ABI_VERSION,
        kernel: features.kernel.clone(),
        attach: attach_kind(features.attach),
        balancing: Balancing {
            sockets: shared.balances_sockets(),
            sockets_for_ports_only: shared.balances_sockets()
                && !shared.settings.services.container_sockets,
            packets: settings.services.packet_lb,
            driver: summary.xdp.is_used(),
        },
        encap: summary.encap,
        port: settings.port,
        address: shared.desired().this,
        endpoints: shared.directory().len() as u64,
        networks: entries(Table::Network),
        peers: entries(Table::Peer),
        routes: entries(Table::Route),
        blocks: summary.blocks as u64,
        programmed_ms: u64::try_from(summary.programmed.as_millis()).unwrap_or(u64::MAX),
        maps: maps.collect(),
        flow_owners: flow_owners(shared),
        direct_routing: lanes.paths().into_iter().map(|(path, _)| path).collect(),
        lanes: lanes.peers(),
        audit: summary.audit,
        missing_features: missing(features),
        names: dns::status(shared),
        encryption: shared.encryption(),
        resuming: false,
        how_to_join: None,
        locked: false,
        disk_fault: data_directory::write_error(&shared.settings.data_dir),
        problems: problems(&shared.problems),
        cluster: None,
    }
}

/// Those who had most entries in the table of connections at the last sweep.
pub(crate) fn flow_owners(shared: &Shared) -> Vec<FlowOwner> {
    let directory = shared.directory();
    let container = |it: &Attachment| format!("{} in {}", it.name, it.network);
    let name = |owner| match owner {
        bpf::FlowOwner::Endpoint(vni, address) => {
            let address = IpAddr::from(address);
            let has_it = |it: &&Attachment| {
                u32::from(it.vni) == vni && it.addresses().any(|own| own == address)
            };
            directory
                .iter()
                .find(has_it)
                .map_or_else(|| address.to_string(), container)
        }
        bpf::FlowOwner::Interface(ifindex) => {
            let found = directory.iter().find(|it| it.host_ifindex == ifindex);
            found.map_or_else(|| format!("interface {ifindex}"), container)
        }
        bpf::FlowOwner::Port(protocol, port) => {
            match [Protocol::Tcp, Protocol::Udp, Protocol::Sctp]
                .iter()
                .find(|it| it.number() == protocol)
            {
                Some(protocol) => format!("port {port}/{protocol}"),
                None => format!("port {port}"),
            }
        }
    };
    let owners = shared.flows.last().owners.into_iter();
    owners
        .map(|(owner, entries)| FlowOwner {
            name: name(owner),
            entries,
        })
        .collect()
}

fn mode(settings: &Settings) -> Mode {
    match settings.cluster {
        Cluster::Static(_) => Mode::Static,
        Cluster::Swarm(_) => Mode::Swarm,
    }
}

fn attach_kind(mode: AttachMode) -> AttachKind {
    match mode {
        AttachMode::Tcx => AttachKind::Tcx,
        AttachMode::Clsact => AttachKind::Clsact,
    }
}

fn missing(features: &Features) -> Vec<MissingFeature> {
    let missing = features.missing.iter().map(|missing| MissingFeature {
        feature: missing.feature.to_owned(),
        costs: missing.costs.to_owned(),
    });
    missing.collect()
}

/// The endpoints of one namespace or of all, sorted by network and name.
pub(crate) fn endpoints(
    shared: &Shared,
    namespace: Option<NamespaceId>,
) -> Result<Vec<EndpointInfo>, ApiError> {
    let mut endpoints = match namespace {
        Some(id) => shared.directory().all_of_namespace(id).cloned().collect(),
        None => shared.directory().list(),
    };
    endpoints.sort_by(|a, b| (&a.network, &a.name).cmp(&(&b.network, &b.name)));
    let states = endpoint_states(&endpoints).map_err(|error| ApiError::internal(&error))?;
    let pools = pools(shared);
    let infos = endpoints.iter().zip(states);
    Ok(infos
        .map(|(endpoint, state)| EndpointInfo::new(endpoint, state, pools))
        .collect())
}

/// Every network, without containers and peers.
pub(crate) fn networks(shared: &Shared) -> Vec<NetworkInfo> {
    let desired = shared.desired();
    let networks = desired.networks.iter();
    networks
        .map(|network| summary_of(shared, network))
        .collect()
}

/// One network with its containers on this node and its peers.
pub(crate) fn network(shared: &Shared, name: &str) -> Option<NetworkInfo> {
    let desired = shared.desired();
    let known = desired.network(name)?;
    let network = &known.network;
    let exact = match &shared.settings.cluster {
        Cluster::Static(cluster) => Some(&*cluster.exact),
        Cluster::Swarm(_) => None,
    };
    let mut containers: Vec<NetworkContainer> = shared
        .directory()
        .iter()
        .filter(|attachment| attachment.vni == network.vni)
        .map(|attachment| EndpointInfo::new(attachment, EndpointState::Up, pools(shared)))
        .map(|endpoint| NetworkContainer::from(&endpoint))
        .collect();
    containers.sort_by(|a, b| a.name.cmp(&b.name));
    Some(NetworkInfo {
        containers,
        peers: desired
            .others()
            .filter_map(|node| peer(node, network, exact))
            .collect(),
        ..summary_of(shared, known)
    })
}

pub(crate) fn stats(shared: &Shared, counters: &Counters) -> Stats {
    let walks = counters.walks.iter().map(|(walk, total)| WalkCount {
        walk: walk.label().to_owned(),
        packets: total.packets,
        bytes: total.bytes,
    });
    let drops = counters.drops.iter().map(|(reason, total)| DropCount {
        reason: reason.label().to_owned(),
        number: *reason as u32,
        packets: total.packets,
        bytes: total.bytes,
        hint: reason.hint().to_owned(),
    });
    Stats {
        walks: walks.collect(),
        drops: drops.collect(),
        events_lost: counters.events_lost,
        names: names_count(shared),
        control: Vec::new(),
        flows_evicted: shared.flows.last().evicted,
        conntrack_drops: (shared.transit_pools().and_then(|_| shared.drops.tracking()))
            .map_or(0, |drops| drops.packets),
    }
}

fn names_count(shared: &Shared) -> Option<DnsCounts> {
    if !shared.settings.dns.enabled {
        return None;
    }
    Some(shared.names.server.lock().counts)
}

fn summary_of(shared: &Shared, known: &ClusterNetwork) -> NetworkInfo {
    let mtu = shared.summary().mtus.get(&known.network.vni).copied();
    NetworkInfo::of_file(known, mtu.or(known.network.mtu).unwrap_or_default())
}

/// A node, if it has addresses in the network. `exact` are the single addresses of a configuration file.
fn peer(
    node: &Node,
    network: &Network,
    exact: Option<&BTreeMap<OverlayAddress, Exact>>,
) -> Option<NetworkPeer> {
    let blocks = node.blocks.get(&network.vni).cloned().unwrap_or_default();
    let singles = exact.into_iter().flatten();
    let endpoints = singles
        .filter(|(place, exact)| place.vni == network.vni && exact.node == node.address)
        .count();
    (!blocks.is_empty() || endpoints > 0).then(|| NetworkPeer {
        name: node.name.clone(),
        address: node.address,
        blocks,
        endpoints: endpoints as u64,
    })
}

/// Where transit addresses come from.
pub(crate) fn pools(shared: &Shared) -> TransitPools {
    shared.transit_pools().unwrap_or_default()
}
