//! Networks are isolated from each other, and from hosts outside the cluster.

use std::{
    io::ErrorKind,
    net::{IpAddr, UdpSocket},
    time::Duration,
};

use anyhow::Result;
use overlay_tests::{
    Container, Counters, Host, KernelHost, Namespace, Session, StaticConfig, Underlay, Wiring,
    cluster::{self, Guest},
    kernel_vxlan::KernelNetwork,
    lanes::{BUSY, carry},
    link,
    static_config::{Network, Node},
    traffic::{Ping, any, sockets::TIMEOUT},
};

use crate::scene::exchange_messages;

/// Two networks that differ only in name and VNI.
const NETWORKS: [&str; 2] = ["blue", "green"];

/// How long to wait for packets that must not come.
const QUIET_PERIOD: Duration = Duration::from_millis(200);

/// Hosts `a` and `b`, each with one container on each network; all have the first free address.
struct TwinNetworks {
    /// By network: the container on `a` and the one on `b`.
    containers: Vec<[Member; 2]>,
    a: Host,
    b: Host,
    _underlay: Underlay,
    session: Session,
}

struct Member {
    container: Container,
    addresses: Vec<IpAddr>,
}

impl Member {
    fn new(session: &Session, host: &Host, network: &str) -> Self {
        let name = format!("{network}-{}", host.name());
        let container = Container::new(session, &name).expect("a container");
        let attached = container.attach(host, network, &[]).expect("attached");
        Self {
            container,
            addresses: attached.addresses(),
        }
    }

    fn namespace(&self) -> &Namespace {
        self.container.namespace()
    }
}

impl TwinNetworks {
    fn new(change: fn(Network) -> Network) -> Self {
        let (session, underlay) =
            Underlay::for_test(&["a", "b"], Wiring::direct()).expect("an underlay");
        let config = config(&underlay, change);
        let start = |place: usize| Host::for_test(&session, &underlay.machines()[place], &config);
        let [a, b] = [0, 1].map(|place| start(place).expect("a host"));
        let containers = NETWORKS
            .map(|network| [&a, &b].map(|host| Member::new(&session, host, network)))
            .into();
        Self {
            containers,
            a,
            b,
            _underlay: underlay,
            session,
        }
    }
}

fn config(underlay: &Underlay, change: fn(Network) -> Network) -> StaticConfig {
    let nodes = underlay
        .machines()
        .iter()
        .zip(["10.1.0.0/25", "10.1.0.128/25"]);
    let nodes = nodes.zip(["fd00:1::/112", "fd00:1::1:0/112"]);
    let nodes = nodes.map(|((machine, v4), v6)| {
        NETWORKS.iter().fold(Node::on(machine), |node, network| {
            node.blocks(network, &[v4, v6])
        })
    });
    let networks = (4096..).zip(NETWORKS);
    let networks = networks
        .map(|(vni, name)| change(Network::new(name, vni, &["10.1.0.0/24", "fd00:1::/64"])));
    StaticConfig::new(nodes.collect(), networks.collect()).audit_interval("1h")
}

#[test]
fn networks_with_the_same_addresses_are_isolated() {
    let twins = TwinNetworks::new(|network| network);
    networks_with_the_same_addresses_work_side_by_side(&twins);
    a_datagram_reaches_its_own_network_only(&twins);
    an_address_that_only_another_network_has_does_not_answer(&twins);
}

#[test]
fn connections_with_the_same_addresses_and_ports_get_lanes_of_their_own() {
    let twins = TwinNetworks::new(Network::direct_routing);
    let connections = twins.containers.iter().map(|[near, far]| {
        let to = (far.addresses[0], 5000).into();
        let listener = far.namespace().listen(to).expect("a server");
        let client = near
            .namespace()
            .connect_from(5001, to, TIMEOUT)
            .expect("a connection");
        (client, listener.accept().expect("a client").0)
    });
    let connections: Vec<_> = connections.collect();

    overlay_tests::eventually(6 * TIMEOUT, "each has a lane", || {
        for (client, server) in &connections {
            carry(client, server, BUSY, || ()).expect("all data");
        }
        overlay_tests::lanes::count(&twins.a, "open").expect("a status") == 2
    });
}

fn networks_with_the_same_addresses_work_side_by_side(twins: &TwinNetworks) {
    let [blue, green] = &twins.containers[..] else {
        panic!("two networks")
    };
    assert_eq!(blue[0].addresses, green[0].addresses);
    assert_eq!(blue[1].addresses, green[1].addresses);

    for [near, far] in &twins.containers {
        for &address in &far.addresses {
            exchange_messages(near.namespace(), far.namespace(), address).expect("a talk");
        }
        for &address in &near.addresses {
            exchange_messages(far.namespace(), near.namespace(), address).expect("a talk back");
        }
    }
}

fn a_datagram_reaches_its_own_network_only(twins: &TwinNetworks) {
    for place in 0..twins.containers[0][1].addresses.len() {
        let address = twins.containers[0][1].addresses[place];
        let servers: Vec<UdpSocket> = twins
            .containers
            .iter()
            .map(|[_, far]| {
                far.namespace()
                    .udp((address, PORT), QUIET_PERIOD)
                    .expect("a server")
            })
            .collect();

        for (network, [near, _]) in NETWORKS.iter().zip(&twins.containers) {
            let socket = near
                .namespace()
                .udp(any(address, 0), QUIET_PERIOD)
                .expect("a socket");
            socket
                .send_to(network.as_bytes(), (address, PORT))
                .expect("sent");
        }

        for (network, server) in NETWORKS.iter().zip(&servers) {
            assert_eq!(
                receive_all(server).expect("a datagram"),
                [network.as_bytes()]
            );
        }
    }
}

const PORT: u16 = 7000;

/// Receives until nothing comes for a while.
fn receive_all(socket: &UdpSocket) -> Result<Vec<Vec<u8>>> {
    let mut all = Vec::new();
    loop {
        let mut room = [0; 64];
        match socket.recv(&mut room) {
            Ok(length) => all.push(room[..length].to_vec()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(all),
            Err(error) => return Err(error.into()),
        }
    }
}

fn an_address_that_only_another_network_has_does_not_answer(twins: &TwinNetworks) {
    let [[blue, _], [_, green_far]] = &twins.containers[..] else {
        panic!("two networks")
    };
    for (host, only_green) in [(&twins.a, "10.1.0.100"), (&twins.b, "10.1.0.200")] {
        let name = format!("only-{}", host.name());
        let container = Container::new(&twins.session, &name).expect("a container");
        container
            .attach(host, "green", &["--ip", only_green])
            .expect("attached");
        let address: IpAddr = only_green.parse().expect("an address");
        assert!(answered(green_far.namespace(), address));
        let before = link::received(container.namespace(), "eth0").expect("a count");

        let counted = Counters::during([&twins.a, &twins.b], || {
            assert!(!answered(blue.namespace(), address));
            Ok(())
        })
        .expect("counters");

        let after = link::received(container.namespace(), "eth0").expect("a count");
        assert_eq!(before, after, "{only_green} heard something");
        let lost: u64 = counted.iter().map(losses).sum();
        assert!(lost > 0, "{counted:?}");
    }
}

fn answered(from: &Namespace, to: IpAddr) -> bool {
    let ping = Ping {
        timeout: QUIET_PERIOD,
        ..Ping::new(from, to)
    };
    ping.run().expect("a count").count.is_complete()
}

fn losses(counted: &Counters) -> u64 {
    ["no-neighbour", "no-route", "no-endpoint"]
        .map(|reason| counted.drop(reason))
        .iter()
        .sum()
}

#[test]
fn a_host_that_is_no_node_reaches_nobody() {
    let (session, underlay) =
        Underlay::for_test(&["a", "stranger"], Wiring::direct()).expect("an underlay");
    let [a, stranger] = underlay.machines() else {
        panic!("two machines")
    };
    let config = cluster::config(std::slice::from_ref(a));
    let host = Host::for_test(&session, a, &config).expect("a host");
    let guest = Guest::new(&session, &host, "one").expect("a container");
    let network = KernelNetwork {
        vni: 4096,
        port: 4789,
        underlay_mtu: 1500,
    };
    let mut stranger = KernelHost::new(stranger, network).expect("a kernel host");
    let intruder: IpAddr = [10, 1, 0, 200].into();
    let intruder = stranger
        .container(&session, "intruder", &[(intruder, 24)])
        .expect("a container");
    stranger
        .add_remote(guest.v4().into(), &guest.eth0.link.mac, a.address())
        .expect("entries");
    let before = link::received(guest.namespace(), "eth0").expect("a count");

    let [counted] = Counters::during([&host], || {
        assert!(!answered(&intruder.namespace, guest.v4().into()));
        Ok(())
    })
    .expect("counters");

    assert!(counted.drop("unknown-peer") >= 3, "{counted:?}");
    assert_eq!(counted.carried(), [], "{counted:?}");
    let after = link::received(guest.namespace(), "eth0").expect("a count");
    assert_eq!(before, after);
}
