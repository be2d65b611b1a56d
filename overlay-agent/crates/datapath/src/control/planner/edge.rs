//! What the host's edge needs of the tables.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

use ipnet::IpNet;
use overlay_common::flow::{FRONT_IPV4, FRONT_IPV6};
use overlay_model::{
    BackendEntry, BackendId, Forwarded, HostPort, InterfaceEntry, Network, PortEntry, PortKey,
    Protocol, RingSpan, SLOTS, TransitPools,
};

use crate::control::Tables;

/// How many slots of a ring the host's rules choose among, for clients that stay with their tasks.
const SLOTS_FOR_CLIENTS: usize = 256;

/// The address to which the host translates the clients of the routing mesh: Docker's own, where it has one.
pub fn front(pools: TransitPools, is_v4: bool) -> IpAddr {
    let sandbox = pools.sandbox().filter(|_| is_v4);
    sandbox.map_or_else(|| own_front(pools, is_v4), IpAddr::V4)
}

/// The address by which the host routes these clients to the gateway. No endpoint has the first one of a pool.
pub fn own_front(pools: TransitPools, is_v4: bool) -> IpAddr {
    match pools.ipv4 {
        _ if !is_v4 => FRONT_IPV6.into(),
        Some(pool) if !pools.need_alias() => pool.network(),
        Some(_) | None => FRONT_IPV4.into(),
    }
}

/// The gateway of an address that is not in its network's first IPv4 subnet.
pub fn further_gateway(network: &Network, address: IpAddr) -> Option<Ipv4Addr> {
    let all = network.subnets.iter().zip(&network.gateways);
    let mut further = all.filter(|(_, gateway)| gateway.is_ipv4()).skip(1);
    match further.find(|(subnet, _)| subnet.contains(&address))?.1 {
        IpAddr::V4(gateway) => Some(*gateway),
        IpAddr::V6(_) => None,
    }
}

/// The published ports, and the tasks to which the host translates some of them.
pub fn forwarded(tables: &Tables) -> Forwarded {
    let mut clients: BTreeMap<PortKey, Vec<IpNet>> = BTreeMap::new();
    for key in tables.clients.keys() {
        clients.entry(key.port).or_default().push(key.clients);
    }
    let uses_ours = |it: &InterfaceEntry| {
        let network = tables.networks.get(&it.vni);
        !it.has_docker_gateway
            && it.transit_ipv4.is_some()
            && network.is_some_and(|it| !it.is_internal)
    };
    let mut forwarded = Forwarded {
        has_own_gateway: tables.interfaces.values().any(uses_ours),
        has_docker_gateway: tables.interfaces.values().any(|it| it.has_docker_gateway),
        ..Forwarded::default()
    };
    let mut targets: BTreeMap<u32, Targets> = BTreeMap::new();
    for (key, entry) in tables.ports.iter() {
        // Only the programs can remove the lists of addresses from SCTP.
        let is_host = entry.is_host && key.protocol != Protocol::Sctp;
        let port = is_host.then(|| HostPort {
            tasks: choices(tables, entry),
            target: entry.target,
            is_by_client: entry.is_by_client,
            clients: (entry.is_restricted)
                .then(|| IpNet::aggregate(&clients.remove(key).unwrap_or_default())),
        });
        forwarded.ports.insert(*key, port);
        let target = PortKey {
            address: Ipv4Addr::UNSPECIFIED.into(),
            port: entry.target,
            ..*key
        };
        targets.entry(entry.service).or_default()[usize::from(is_host)].push(target);
    }
    if forwarded.ports.values().any(Option::is_some) {
        add_tasks(&mut forwarded, tables, &targets);
    }
    forwarded
}

/// The ports of a task that the routing mesh leads to, and those that the host does.
type Targets = [Vec<PortKey>; 2];

/// An endpoint is two backends if it has ports of its own besides those of its service. The service's comes first.
fn add_tasks(forwarded: &mut Forwarded, tables: &Tables, of_services: &BTreeMap<u32, Targets>) {
    let mut of_tasks: BTreeMap<IpAddr, Targets> = BTreeMap::new();
    for (id, task) in tables.backends.iter() {
        let Some([mesh, host]) = of_services.get(&task.service) else {
            continue;
        };
        let Some(address) = transit(tables, task) else {
            continue;
        };
        if !host.is_empty() {
            forwarded.tasks.entry(address).or_insert(*id);
            if interface(tables, task).is_some_and(|it| it.has_docker_gateway) {
                forwarded.tracked.insert(address);
            }
        }
        let [all_mesh, all_host] = of_tasks.entry(address).or_default();
        all_mesh.extend(mesh);
        all_host.extend(host);
    }
    of_tasks.retain(|_, [mesh, host]| {
        mesh.iter()
            .any(|one| host.iter().any(|other| one.overlaps(other)))
    });
    forwarded.tracked.extend(of_tasks.into_keys());
}

fn choices(tables: &Tables, port: &PortEntry) -> Vec<IpAddr> {
    let RingSpan { first, size } = port.here;
    let numbers: Vec<u32> = if size == RingSpan::SINGLE {
        vec![first]
    } else {
        let entry = first / u32::try_from(SLOTS).unwrap_or(u32::MAX);
        let slots = tables
            .slots
            .range(entry..)
            .flat_map(|(_, slots)| *slots)
            .take(size as usize);
        let distinct: BTreeSet<u32> = slots.clone().collect();
        if port.is_by_client && distinct.len() > 1 {
            slots.take(SLOTS_FOR_CLIENTS).collect()
        } else {
            distinct.into_iter().collect()
        }
    };
    let address = |number| transit(tables, tables.backends.get(&BackendId(number))?);
    numbers.into_iter().filter_map(address).collect()
}

/// That of a task of this node.
fn interface<'a>(tables: &'a Tables, task: &BackendEntry) -> Option<&'a InterfaceEntry> {
    let endpoint = task
        .peer
        .is_none()
        .then(|| tables.endpoints.get(&task.place))??;
    tables.interfaces.get(&endpoint.ifindex)
}

/// The transit address of a task of this node.
fn transit(tables: &Tables, task: &BackendEntry) -> Option<IpAddr> {
    let interface = interface(tables, task)?;
    match task.place.address {
        IpAddr::V4(_) => interface.transit_ipv4,
        IpAddr::V6(_) => interface.transit_ipv6,
    }
}
