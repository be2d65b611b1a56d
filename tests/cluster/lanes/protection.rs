//! What stops the tunnel's packets stops a lane's, and nobody else can use a lane.

use std::{
    io::{Read as _, Write as _},
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use etherparse::PacketBuilder;
use overlay_tests::{
    Counters, eventually,
    lanes::{await_reason, carry},
    traffic::{Capture, Connection, raw},
    underlay::Families,
    words,
};

use super::{Scene, TIMEOUT, everything, upload};

/// Longer than a lane waits before it counts as stalled, and than TCP's first two retransmissions.
const SILENCE: Duration = Duration::from_secs(1);

const GOSSIP: u16 = 7946;

fn is_cut(Connection { client, server, .. }: &Connection) -> bool {
    server.set_read_timeout(Some(SILENCE)).expect("a limit");
    let (mut client, mut server) = (client, server);
    client.write_all(&[0; 3000]).is_err() || server.read_exact(&mut [0; 3000]).is_err()
}

#[test]
fn a_revoked_rule_and_an_ended_task_stop_a_lane_and_pause_nothing() {
    let scene = Scene::asking(Families::V4);
    let update = |change| {
        scene.swarm[0]
            .overlay(&["network", "update", change, "blue"])
            .expect("an update");
    };
    let address = scene.members[1].1[0];
    // An agent that gets its first rules late tells by the listener who has opened the connection.
    let listener = scene.member(1).listen((address, 80)).expect("a server");
    update("--opt=allow-from=on-a");
    let connection = scene.connect_to(address, &listener);
    scene.await_lane(&connection);
    let stalls = scene.count("stalls");

    update("--opt=allow-from=none");
    eventually(TIMEOUT, "the rule is revoked", || is_cut(&connection));

    update("--opt-rm=allow-from");
    eventually(TIMEOUT, "the rule is gone", || {
        scene.member(0).connect((address, 80), SILENCE).is_ok()
    });
    let connection = scene.connect(0);
    scene.await_lane(&connection);
    scene.members[1]
        .0
        .detach_at_once(&scene.swarm[1], "blue")
        .expect("detached");
    assert!(is_cut(&connection) && is_cut(&connection));

    assert_eq!(scene.count("stalls"), stalls);
}

#[test]
fn a_removed_peer_and_the_hosts_ipsec_policy_stop_a_lane() {
    let scene = Scene::asking(Families::V4);
    let connection = scene.connect(0);
    scene.await_lane(&connection);
    let policy = |verb, action| {
        let line = format!(
            "xfrm policy {verb} src 192.0.2.1 dst 192.0.2.2 proto udp dport 4789 dir out {action}"
        );
        scene.swarm[0].namespace().ip(&[line]).expect("a policy");
    };

    policy("add", "action block");
    await_reason(&scene.swarm[0], "b", "IPsec");
    assert!(is_cut(&connection));

    policy("delete", "");
    await_reason(&scene.swarm[0], "b", overlay_tests::lanes::DIRECT);
    let connection = scene.connect(0);
    scene.await_lane(&connection);
    // The removed node does not hear of it, and goes on sending.
    scene.swarm[0]
        .overlay(&words("node rm --force b"))
        .expect("removed");
    let backwards = Connection {
        client: connection.server,
        server: connection.client,
        ..connection
    };
    eventually(TIMEOUT, "the node is removed", || is_cut(&backwards));
}

#[test]
fn no_container_sends_into_a_lane_but_by_its_own_connection() {
    let scene = Scene::asking(Families::V4);
    let connection = scene.connect(0);
    scene.await_lane(&connection);
    let hosts = [0, 1].map(|it| scene.swarm[it].machine().address());
    let forged = |from: SocketAddr, to: SocketAddr| {
        let builder = PacketBuilder::ip(raw::ip_header(from.ip(), to.ip()).expect("a header"));
        let mut packet = Vec::new();
        builder
            .tcp(from.port(), to.port(), 7, 7)
            .ack(7)
            .write(&mut packet, &[])
            .expect("a packet");
        packet
    };

    // Through their gateways, both containers pose as their hosts, with all ports of lanes. The last packet is the control.
    let filter = "tcp[4:4] = 7 and tcp[tcpflags] = tcp-ack";
    let capture = Capture::whole(
        scene.switch(),
        "switch",
        filter,
        2000,
        scene.swarm.session().directory(),
    )
    .expect("a capture");
    for (place, other) in [(0, 1), (1, 0)] {
        let own: IpAddr = scene.members[place].1[0];
        let ports = (512..1024)
            .step_by(8)
            .flat_map(|port| [(port, GOSSIP), (GOSSIP, port)]);
        let packets = ports
            .chain([(40_000, GOSSIP)])
            .map(|(from, to)| forged((own, from).into(), (hosts[other], to).into()));
        raw::send(scene.member(place), &packets.collect::<Vec<_>>()).expect("sent");
    }
    everything(&connection).expect("all data");
    let packets = capture.packets().expect("packets");
    let sources: Vec<u16> = packets
        .iter()
        .map(|it| u16::from_be_bytes([it[34], it[35]]))
        .collect();
    assert!(sources.contains(&40_000), "{sources:?}");
    assert!(sources.iter().all(|it| *it > GOSSIP), "{sources:?}");

    // A raw socket's packet of the connection itself takes the tunnel.
    scene.await_lane(&connection);
    let ends =
        [&connection.client, &connection.server].map(|it| it.local_addr().expect("an address"));
    let [counted] = Counters::during([&scene.swarm[0]], || {
        raw::send(scene.member(0), &[forged(ends[0], ends[1])])
    })
    .expect("counters");
    assert!(counted.walk("encapsulated") > 0, "{counted:?}");
    everything(&connection).expect("all data");
}

#[test]
fn the_gossip_and_lanes_share_their_ports() {
    let scene = Scene::asking(Families::V4);
    for host in scene.swarm.hosts() {
        host.namespace()
            .sysctl("net.ipv4.ip_unprivileged_port_start", "0")
            .expect("low ports");
        host.namespace()
            .sysctl("net.ipv4.ip_local_port_range", "512 1023")
            .expect("low ports");
    }
    let connections: Vec<_> = (0..16).map(|_| scene.connect(0)).collect();
    eventually(TIMEOUT, "most have a lane", || {
        connections.iter().for_each(upload);
        scene.count("open") >= 24
    });

    for port in 512..1024 {
        let to = SocketAddr::new(scene.swarm[0].machine().address(), GOSSIP);
        let host = scene.swarm[1].namespace();
        match host.without_lost_syn(|| host.connect_from(port, to, TIMEOUT)) {
            // The agent has the port.
            Err(error)
                if matches!(
                    error.kind(),
                    std::io::ErrorKind::AddrInUse | std::io::ErrorKind::AddrNotAvailable
                ) => {}
            connected => drop(connected.expect("the gossip's listener")),
        }
    }

    connections.iter().for_each(upload);
}

#[test]
fn a_container_has_a_limited_number_of_lanes() {
    let scene = Scene::routed("");
    let connections: Vec<_> = (0..400).map(|_| scene.connect(0)).collect();

    for Connection { client, server, .. } in &connections {
        carry(client, server, 800 << 10, || ()).expect("all data");
    }

    let open = overlay_tests::lanes::count(&scene.swarm[0], "open").expect("a status");
    assert!((1..=256).contains(&open), "{open}");
    assert!(scene.tracked() <= 512);
    drop(connections);
    eventually(TIMEOUT, "the router has forgotten them", || {
        scene.tracked() == 0
    });
    scene.await_lane(&scene.connect(0));
}
