//! Nodes, networks, services and claims for tests.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use overlay_model::{
    Availability, Claim, ClusterNetwork, ClusterService, EndpointMode, HealthCheck, HealthProbe,
    Member, Network, NodeId, Protocol, PublishMode, PublishedPort, Role, ServiceId, TaskClaim,
    TaskState, Vni, subnet::first_host,
};

/// The worker `n<number>`, with `number` as the last part of its address.
pub fn member(number: u8) -> Member {
    let address = IpAddr::from([192, 0, 2, number]);
    Member {
        id: NodeId::from_random(number.into()),
        hostname: format!("n{number}"),
        role: Role::Worker,
        availability: Availability::Active,
        labels: BTreeMap::new(),
        data_path: address,
        gossip: SocketAddr::new(address, 7946),
        control: SocketAddr::new(address, 2377),
        joined: 0,
    }
}

/// An attachable network with one subnet, whose first address is the gateway.
pub fn network(name: &str, vni: Vni, subnet: &str) -> ClusterNetwork {
    let subnet = subnet.parse().unwrap();
    let network = Network {
        name: name.to_owned(),
        vni,
        subnets: vec![subnet],
        gateways: vec![first_host(subnet)],
        mtu: None,
    };
    ClusterNetwork::configured(network, false, false)
}

/// The number-th identifier of a service.
pub fn id(number: u128) -> ServiceId {
    ServiceId::from_random(number)
}

/// A service with one virtual address.
pub fn service(number: u128, vni: Vni, vip: &str) -> ClusterService {
    ClusterService {
        id: id(number),
        name: format!("s{number}"),
        networks: BTreeMap::from([(vni, vec![vip.parse().unwrap()])]),
        mode: EndpointMode::Vip,
        ports: BTreeSet::new(),
        direct_return: false,
        drain_s: 10,
        health: None,
        labels: BTreeMap::new(),
        options: BTreeMap::new(),
        created: 0,
        updated: 0,
        version: 1,
    }
}

/// Asks port 80 each second.
pub fn tcp_check() -> HealthCheck {
    HealthCheck {
        probe: HealthProbe::Tcp { port: 80 },
        interval_ms: 1000,
        timeout_ms: 500,
        retries: 3,
    }
}

/// Port 8080 of the host for port 80 of the tasks.
pub fn port(mode: PublishMode) -> PublishedPort {
    PublishedPort {
        protocol: Protocol::Tcp,
        published: 8080,
        target: 80,
        mode,
        address: None,
        following: 0,
        from: BTreeSet::new(),
    }
}

/// A container `c` at an address, as a node announces it.
pub fn claim(vni: Vni, address: IpAddr, task: Option<(ServiceId, TaskState)>) -> Claim {
    Claim {
        origin: overlay_model::policy::Origin::Plain,
        vni,
        address,
        name: "c".to_owned(),
        endpoint: format!("{address}"),
        mac: None,
        aliases: Vec::new(),
        task: task.map(|(service, state)| TaskClaim { service, state }),
        index: 1,
    }
}
