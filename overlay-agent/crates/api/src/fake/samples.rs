//! Sample values for tests: the objects of a small swarm.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
};

use overlay_model::{Availability, ClusterNetwork, MacAddress, NamespaceId, Network, Role, Vni};

use crate::types::{
    EndpointInfo, EndpointState, EndpointTraffic, Event, ManagerStatus, NetworkInfo,
    NetworkTraffic, NodeDescription, NodeInfo, NodeSpec, NodeState, NodeStatus, Reachability,
    ServiceTraffic, Talk, TaskTraffic, Traffic, Volume,
};

/// When all of it was made: 2025-11-22T15:00:00Z.
pub const CREATED: u64 = 1_763_823_600;

const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 1, 0, 2);

/// The managers `a`, which leads and is asked, and `b`; and the worker `c`, which is down and in a rack.
pub fn three_nodes() -> Vec<NodeInfo> {
    let mut worker = node('c', Role::Worker);
    worker.status.state = NodeState::Down;
    worker.spec.labels = BTreeMap::from([("rack".to_owned(), "7".to_owned())]);
    vec![node('a', Role::Manager), node('b', Role::Manager), worker]
}

fn node(name: char, role: Role) -> NodeInfo {
    let addr = IpAddr::from([192, 0, 2, name as u8 - b'a' + 1]);
    NodeInfo {
        id: format!("{name}3d5k8m2p9q1r4s6t7u0v2w4x").parse().unwrap(),
        is_self: name == 'a',
        created_at: CREATED,
        spec: NodeSpec {
            role,
            availability: Availability::Active,
            labels: BTreeMap::new(),
        },
        description: NodeDescription {
            hostname: name.to_string(),
            engine_version: Some("0.1.0".to_owned()),
            data_path: addr,
            gossip: (addr, 7946).into(),
        },
        status: NodeStatus {
            state: NodeState::Ready,
            addr,
        },
        manager_status: (role == Role::Manager).then_some(ManagerStatus {
            problem: None,
            leader: name == 'a',
            reachability: Reachability::Reachable,
            addr: (addr, 2377).into(),
        }),
    }
}

/// A network of the swarm that containers may join.
pub fn network(name: &str) -> NetworkInfo {
    let network = Network {
        name: name.to_owned(),
        vni: vni(),
        subnets: vec!["10.1.0.0/24".parse().unwrap()],
        gateways: vec![IpAddr::from([10, 1, 0, 1])],
        mtu: None,
    };
    let known = ClusterNetwork {
        id: "d05k8m2p9q1r4s6t7u0v2w4x6".parse().unwrap(),
        labels: BTreeMap::from([("tier".to_owned(), "web".to_owned())]),
        created: CREATED,
        ..ClusterNetwork::configured(network, false, false)
    };
    NetworkInfo::of_cluster(&known, 1450)
}

fn vni() -> Vni {
    Vni::try_from(4096).unwrap()
}

/// An endpoint on the network `blue`.
pub fn endpoint(name: &str) -> EndpointInfo {
    EndpointInfo {
        id: "01".repeat(32),
        name: name.to_owned(),
        network: "blue".to_owned(),
        vni: vni(),
        ipv4: format!("{ADDRESS}/24").parse().ok(),
        ipv6: None,
        mac: MacAddress::derived(ADDRESS.into()),
        mtu: 1450,
        netns: "/run/netns/web".into(),
        namespace: NamespaceId {
            device: 4,
            inode: 4_026_532_001,
        },
        host_interface: "ov01".to_owned(),
        host_ifindex: 1,
        interface: "eth0".to_owned(),
        created: CREATED,
        state: EndpointState::Up,
        conflict: None,
        aliases: Vec::new(),
        service: None,
        ports: Vec::new(),
        gateway: None,
        bridge_addresses: Vec::new(),
        dns_rules: None,
        transit: Vec::new(),
        source_check: None,
        rules: overlay_model::policy::Rules::default(),
        groups: Vec::new(),
        warnings: Vec::new(),
    }
}

/// The `n`-th dropped packet.
pub fn event(n: u64) -> Event {
    Event {
        unix_ns: CREATED * 1_000_000_000 + n,
        place: "from_container".to_owned(),
        reason: "no-route".to_owned(),
        interface: "ov01".to_owned(),
        endpoint: Some("web".to_owned()),
        network: Some("blue".to_owned()),
        source: Some(ADDRESS.into()),
        destination: Some(IpAddr::from([10, 1, 0, 99])),
        services: vec!["shop".to_owned()],
        length: 98,
        sample: 1,
    }
}

/// On the network `blue`, `web` is a task of the service `shop` and answers `client`, also on this node. Another task is
/// on node `b`.
pub fn traffic() -> Traffic {
    let volume = |packets, bytes| Volume { packets, bytes };
    let (requests, answers) = (volume(1200, 96_000), volume(2400, 3_600_000));
    let client = IpAddr::from([10, 1, 0, 3]);
    let endpoint = |name: &str, address, service: Option<&str>, sent, received| EndpointTraffic {
        id: if service.is_some() { "01" } else { "02" }.repeat(32),
        name: name.to_owned(),
        network: "blue".to_owned(),
        addresses: vec![address],
        service: service.map(str::to_owned),
        sent,
        received,
    };
    let task = |name: &str, address, node: &str, here: Option<[Volume; 2]>, opened| TaskTraffic {
        name: Some(name.to_owned()),
        network: "blue".to_owned(),
        addresses: vec![address],
        node: node.to_owned(),
        received: here.map(|[received, _]| received),
        sent: here.map(|[_, sent]| sent),
        opened,
    };
    let pair = |source: (IpAddr, &str), destination: (IpAddr, &str), volume: Volume| Talk {
        network: "blue".to_owned(),
        source: source.0,
        source_name: Some(source.1.to_owned()),
        destination: destination.0,
        destination_name: Some(destination.1.to_owned()),
        packets: volume.packets,
        bytes: volume.bytes,
    };
    let (web, caller) = ((ADDRESS.into(), "web"), (client, "client"));
    Traffic {
        networks: vec![NetworkTraffic {
            id: network("blue").id,
            name: "blue".to_owned(),
            vni: vni(),
            sent: volume(3600, 3_696_000),
            received: volume(3600, 3_696_000),
        }],
        endpoints: vec![
            endpoint("client", client, None, requests, answers),
            endpoint("web", ADDRESS.into(), Some("shop"), answers, requests),
        ],
        services: vec![ServiceTraffic {
            id: "e05k8m2p9q1r4s6t7u0v2w4x6".parse().unwrap(),
            name: "shop".to_owned(),
            opened: 60,
            refused: 2,
            failed: 1,
            drained: 4,
            cut: 1,
            tasks: vec![
                task("web", ADDRESS.into(), "a", Some([requests, answers]), 40),
                task("web-2", IpAddr::from([10, 1, 0, 4]), "b", None, 20),
            ],
        }],
        talks: vec![pair(web, caller, answers), pair(caller, web, requests)],
    }
}
