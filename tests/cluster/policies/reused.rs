//! An address goes to another container while a node's agent is down.

use std::{
    net::{IpAddr, Ipv4Addr, UdpSocket},
    thread,
    time::Duration,
};

use overlay_tests::{Swarm, Wiring};

use super::{
    Member, QUIET, Scene, eventually, expect,
    probe::{Outcome, Port},
};

const PORT: u16 = 9;
const BROADCAST: Ipv4Addr = Ipv4Addr::new(10, 1, 0, 255);

/// Enough datagrams of one flow for the flow cache to make an entry, and to use it.
const BURST: usize = 20;

/// Whether any datagram of a burst arrives. Replies play no part.
fn arrives(from: &Member, to: IpAddr, at: &Member) -> bool {
    let bind = |member: &Member, port| {
        let socket = member.namespace().run(|| UdpSocket::bind(("::", port)));
        socket.expect("the namespace").expect("a socket")
    };
    let (receiver, sender) = (bind(at, PORT), bind(from, 0));
    sender.set_broadcast(true).expect("an option");
    for _ in 0..BURST {
        sender.send_to(b"x", (to, PORT)).expect("sent");
    }
    receiver.set_read_timeout(Some(QUIET)).expect("an option");
    receiver.recv(&mut [0]).is_ok()
}

/// The ways that only a task of the service with these `vips` may take: sender, destination and receiver.
fn ways<'a>(
    vips: &[IpAddr],
    [holder, db, plain]: [&'a Member; 3],
) -> Vec<(&'a Member, IpAddr, &'a Member)> {
    let of_family = |family: usize| {
        [
            (holder, db.eth0.addresses()[family], db),
            (db, holder.eth0.addresses()[family], holder),
            (db, vips[family], holder),
            (plain, vips[family], holder),
        ]
    };
    let unicast = (0..2).flat_map(of_family);
    unicast.chain([(holder, BROADCAST.into(), db)]).collect()
}

/// The agent of the second host is down while `heir` gets the addresses of a task of `api`.
fn only_the_former_holder_has_its_rights(configuration: &str) {
    let swarm = Swarm::with(Wiring::default(), &["a", "b"], 2, configuration).expect("a swarm");
    let mut scene = Scene::on(swarm, &["multicast"]);
    let vips = scene.service("api", &[]);
    let db = scene.member(1, "db", &["--allow-from=api", "--allow-to=api"]);
    let plain = scene.member(1, "plain", &[]);
    let task = scene.member(0, "task", &["--service=api"]);
    let old = task.eth0.addresses();
    for (from, to, at) in ways(&vips, [&task, &db, &plain]) {
        eventually(&format!("{to} is reached"), || arrives(from, to, at));
    }

    scene.swarm.host_mut(1).stop_agent().expect("stopped");
    for (from, to, at) in ways(&vips, [&task, &db, &plain]) {
        assert!(arrives(from, to, at), "the task and {to}");
    }
    scene.overlay(0, &["detach", "task"]);
    let addresses = [format!("--ip={}", old[0]), format!("--ip6={}", old[1])];
    let heir = scene.member(0, "heir", &[&addresses[0], &addresses[1]]);

    expect(heir.namespace(), plain.v4(), Port::Tcp(80), Outcome::Open);
    expect(plain.namespace(), old[0], Port::Tcp(80), Outcome::Open);
    assert!(arrives(&heir, BROADCAST.into(), &plain));
    for (from, to, at) in ways(&vips, [&heir, &db, &plain]) {
        assert!(!arrives(from, to, at), "the heir and {to}");
    }

    // The agent learns of the heir before it drops the task.
    let receiver = heir.namespace().udp(("0.0.0.0", PORT), QUIET);
    let sender = plain.namespace().udp(("0.0.0.0", 0), QUIET);
    let (receiver, sender) = (receiver.expect("a socket"), sender.expect("a socket"));
    thread::scope(|scope| {
        let start = scope.spawn(|| {
            scene.swarm.host_mut(1).start_agent().expect("started");
            expect(heir.namespace(), db.v4(), Port::Tcp(80), Outcome::Refused);
        });
        while !start.is_finished() {
            sender.send_to(b"x", (vips[0], PORT)).expect("sent");
            thread::sleep(Duration::from_micros(100));
        }
    });
    assert!(receiver.recv(&mut [0]).is_err(), "the heir at the start");
    scene.overlay(1, &["endpoint", "update", "--allow-from=heir", "db"]);
    expect(heir.namespace(), db.v4(), Port::Tcp(80), Outcome::Open);
}

#[test]
fn a_reused_address_gives_no_rights_while_an_agent_is_down() {
    only_the_former_holder_has_its_rights("");
}

#[test]
fn a_reused_address_gives_no_rights_through_the_kernels_device() {
    only_the_former_holder_has_its_rights("datapath: {encap: device}\n");
}

#[test]
fn an_audit_lets_the_next_holder_of_an_address_pass() {
    let mut scene = Scene::new(&["policy=audit"]);
    let db = scene.member(1, "db", &["--allow-from=api", "--allow-to=api"]);
    let api = scene.member(0, "api", &[]);
    expect(api.namespace(), db.v4(), Port::Tcp(80), Outcome::Open);

    scene.swarm.host_mut(1).stop_agent().expect("stopped");
    scene.overlay(0, &["detach", "api"]);
    let heir = scene.member(0, "heir", &[&format!("--ip={}", api.v4())]);

    expect(heir.namespace(), db.v4(), Port::Tcp(80), Outcome::Open);
}
