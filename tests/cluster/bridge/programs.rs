//! Programs from Debian that rely on a bridge, on two hosts.

use std::{
    fs,
    process::Command,
    time::{Duration, Instant},
};

use overlay_tests::{
    Service, Swarm, process,
    process::Daemon,
    traffic::{UdpServer, ping},
};

use super::{
    BLUE, FLOATING, Member, PORT, address, answer, answerer, counted, eventually, socket, swarm,
};

fn command(member: &Member, line: &str) -> Command {
    let mut words = line.split_whitespace();
    let mut command = member.namespace().command(words.next().expect("a program"));
    command.args(words);
    command
}

fn start(swarm: &Swarm, member: &Member, line: &str) -> Daemon {
    let name = member.container.name();
    let log = swarm.session().directory().join(format!("{name}.log"));
    Daemon::start(name, &mut command(member, line), &log).expect("a process")
}

/// Writes a file of the session, and returns its path.
fn file(swarm: &Swarm, name: &str, text: &str) -> String {
    let path = swarm.session().directory().join(name);
    fs::write(&path, text).expect("a file");
    path.display().to_string()
}

#[test]
fn cyclone_dds_discovers_its_peer() {
    let swarm = swarm(&["a", "b"], &["multicast"]);
    let [one, two] =
        [(0, "one"), (1, "two")].map(|(place, name)| Member::new(&swarm, place, name, &[]));
    let _peer = start(&swarm, &two, "ddsperf pong");

    let mut ping = command(
        &one,
        "ddsperf -D1 -Qminmatch:1 -Qinitwait:40 -Qroundtrips:1 ping 100Hz",
    );

    process::run(&mut ping).expect("a peer");
}

#[test]
fn keepalived_moves_an_address_to_another_host() {
    let swarm = swarm(&["a", "b"], &["multicast", "source-check=off"]);
    let client = Member::new(&swarm, 0, "client", &[]);
    let floating = FLOATING[0];
    let [(master, _first, daemon), (backup, _second, _daemon)] =
        [(0, "master", 200), (1, "backup", 100)].map(|(place, name, priority)| {
            let member = Member::new(&swarm, place, name, &[]);
            let server = UdpServer::start(member.namespace(), PORT, name).expect("a server");
            let config = format!(
                "vrrp_instance float {{\nversion 3\ninterface eth0\nvirtual_router_id 7\npriority {priority}\n\
                 advert_int 0.5\nvirtual_ipaddress {{\n{floating}/24\n}}\n}}\n"
            );
            let config = file(&swarm, &format!("{name}.conf"), &config);
            let line = format!(
                "{} --dont-fork --log-console --vrrp --use-file {config} --pid {config}.pid \
                 --vrrp_pid {config}.vrrp",
overlay_tests::tools::program("keepalived", "keepalived").display()
            );
            let daemon = start(&swarm, &member, &line);
            (member, server, daemon)
        });
    let is_at = |name| answerer(client.namespace(), address(floating)).as_deref() == Some(name);
    let has_it = |member: &Member| {
        member
            .namespace()
            .ip(&["address"])
            .expect("addresses")
            .contains(floating)
    };
    eventually("the master alone", || {
        has_it(&master) && !has_it(&backup) && is_at("master")
    });

    master.ip("link set eth0 down");
    drop(daemon);

    eventually("the backup", || has_it(&backup));
    let announced = Instant::now();
    eventually("an answer of the backup", || is_at("backup"));
    // Without the announcement, the client would keep the master's Ethernet address for at least 15 s.
    assert!(announced.elapsed() < Duration::from_secs(10));
}

#[test]
fn a_clients_traffic_leaves_only_through_its_wireguard_container() {
    const DISTANT: &str = "198.51.100.7";
    let swarm = swarm(&["a", "b"], &[]);
    let client = Member::new(&swarm, 0, "client", &[]);
    let vpn = Member::new(&swarm, 1, "vpn", &["--source-check", "off"]);
    let provider = Member::new(&swarm, 0, "provider", &[]);
    let [near, far] = [&vpn, &provider].map(|member| {
        // The name is also that of a socket in /run.
        let device = format!("wg{}{}", std::process::id(), &member.container.name()[..1]);
        let daemon = start(
            &swarm,
            member,
            &format!("wireguard-go --foreground {device}"),
        );
        let key = process::run(Command::new("wg").arg("genkey")).expect("a key");
        let public = process::feed(Command::new("wg").arg("pubkey"), &key).expect("a key");
        let key = file(&swarm, &device, &key);
        let mut set = command(
            member,
            &format!("wg set {device} listen-port 51820 private-key {key}"),
        );
        // `wg` removes a socket that does not listen yet, and wireguard-go then ends.
        eventually("a device", || {
            let listening = process::run(&mut command(member, "ss --unix state listening"));
            listening.expect("sockets").contains(&device)
        });
        process::run(&mut set).expect("a key and a port");
        (device, public, daemon)
    });
    for (member, (device, ..), peer, (_, key, _)) in [
        (&vpn, &near, &provider, &far),
        (&provider, &far, &vpn, &near),
    ] {
        let line = format!(
            "wg set {device} peer {key} allowed-ips 0.0.0.0/0 endpoint {}:51820",
            peer.v4()
        );
        process::run(&mut command(member, &line)).expect("a peer");
        member.ip(&format!("link set {device} up"));
    }
    vpn.ip(&format!(
        "route flush exact 0/0\nroute add default dev {}",
        near.0
    ));
    vpn.namespace()
        .sysctl("net.ipv4.ip_forward", "1")
        .expect("a router");
    provider.ip(&format!(
        "address add {DISTANT} dev lo\nroute add {} dev {}",
        client.v4(),
        far.0
    ));
    vpn.await_reply(provider.v4());
    client.ip(&format!("route replace default via {}", vpn.v4()));

    let hosts = counted::<2>(&swarm, || {
        client.await_reply(address(DISTANT));
        drop(near);
        let replies = || {
            ping(client.namespace(), address(DISTANT), 3)
                .expect("ping")
                .received
        };
        assert_eq!(replies(), 0);
        vpn.container.detach(&swarm[1], BLUE).expect("detached");
        assert_eq!(replies(), 0);
    });

    assert_eq!(hosts.map(|host| host.walk("outside")), [0, 0]);
}

#[test]
fn dnsmasq_serves_a_published_port_53() {
    const QUERY: &[u8] = b"id\x01\0\0\x01\0\0\0\0\0\0\x04shop\x07example\0\0\x01\0\x01";
    let swarm = swarm(&["a", "b"], &[]);
    let options = [
        "--network",
        BLUE,
        "--publish",
        "53:53/udp",
        "--publish",
        "53:53",
    ];
    let service = Service::create(&swarm, "dns", &options).expect("a service");
    let task = Member::new(&swarm, 1, "task", &["--service", "dns"]);
    // The address spells the word that the test looks for.
    let line = "dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --host-record=shop.example,104.101.114.101";
    let _server = start(&swarm, &task, line);
    service.await_running(1).expect("a task");

    for (client, node) in [(0, 1), (1, 0)] {
        let socket = socket(swarm[client].namespace(), 0);
        let at = (swarm[node].machine().address(), 53);
        eventually("an answer", || {
            socket.send_to(QUERY, at).expect("a query");
            answer(&socket).is_some_and(|answer| answer.ends_with("here"))
        });
    }
    assert_eq!(service.vips(1, BLUE).expect("the agent's own DNS").len(), 2);
}
