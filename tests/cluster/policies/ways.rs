//! The less usual ways of a packet. `generated` has the usual ones.

use std::{
    iter,
    net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket},
    sync::atomic::{AtomicBool, Ordering},
    thread::{self, sleep},
    time::Duration,
};

use overlay_tests::{Counters, Namespace, traffic::Exchange, words};
use socket2::{Domain, Protocol, Socket, Type};

use super::{
    BLUE, Member, PUBLIC, QUIET, Scene, address, eventually, expect,
    probe::{Outcome, Port},
};

fn socket(namespace: &Namespace, port: u16) -> UdpSocket {
    namespace.udp(("0.0.0.0", port), QUIET).expect("a socket")
}

#[test]
fn fragments_and_streams_pass_in_both_directions_of_an_allowed_flow() {
    let scene = Scene::new(&[]);
    let ports = "1024-65535";
    let allow = |key, peer| format!("--allow-{key}={peer}:{ports} {peer}:{ports}/udp");
    let client = scene.member(0, "client", &[&allow("to", "server"), "--allow-from=none"]);
    let stranger = scene.member(0, "stranger", &[]);

    for place in [0, 1] {
        let server = scene.member(
            place,
            "server",
            &[&allow("from", "client"), "--allow-to=none"],
        );
        for address in server.eth0.addresses() {
            expect(client.namespace(), address, Port::Tcp(80), Outcome::Refused);
            expect(
                stranger.namespace(),
                address,
                Port::Tcp(80),
                Outcome::Refused,
            );
            let exchange = Exchange::new(client.namespace(), server.namespace(), address);
            exchange.tcp(&[1, 1 << 20]).expect("a stream");
            exchange.udp(&[1, 4000, 30_000]).expect("fragments");
        }

        let receiver = socket(server.namespace(), 7000);
        socket(stranger.namespace(), 0)
            .send_to(&[0; 4000], (server.v4(), 7000))
            .expect("sent");
        receiver.recv(&mut [0; 64]).expect_err("nothing");
        scene.overlay(place, &["detach", "server"]);
    }
}

/// The flow cache lets such a flow skip the receiver's check.
#[test]
fn a_busy_flow_opens_no_other_port_and_ends_with_its_rule() {
    let scene = Scene::new(&[]);
    let server = scene.member(0, "server", &[]);
    let [allowed, forbidden] = [7000, 7001].map(|port| socket(server.namespace(), port));
    let count = |receiver: &UdpSocket| {
        receiver.set_nonblocking(true).expect("a mode");
        iter::from_fn(|| receiver.recv(&mut [0; 8]).ok()).count()
    };

    for place in [0, 1] {
        let client = scene.member(place, "client", &[]);
        let sender = socket(client.namespace(), 0);
        // Longer than several entries of the cache last.
        let send = || {
            for _ in 0..100 {
                for port in [7000, 7001] {
                    sender.send_to(&[0], (server.v4(), port)).expect("sent");
                }
                sleep(Duration::from_millis(3));
            }
            [&allowed, &forbidden].map(count)
        };
        scene.overlay(
            0,
            &words("endpoint update --allow-from=client:7000/udp server"),
        );
        eventually("the flow", || send()[0] == 100);
        assert_eq!(send(), [100, 0]);

        let is_changed = AtomicBool::new(false);
        thread::scope(|scope| {
            scope.spawn(|| {
                scene.overlay(0, &["endpoint", "update", "--allow-from=none", "server"]);
                is_changed.store(true, Ordering::SeqCst);
            });
            while !is_changed.load(Ordering::SeqCst) {
                sender.send_to(&[0], (server.v4(), 7000)).expect("sent");
                sleep(Duration::from_millis(1));
            }
        });
        count(&allowed);

        assert_eq!(send(), [0, 0]);
        scene.overlay(place, &["detach", "client"]);
    }
}

/// The flow cache has one entry for a client and a virtual IP, which belongs to the task of the first busy flow, and further ones for
/// the other tasks. Only that of a local task may skip the receiver's rules.
#[test]
fn busy_flows_to_a_vip_are_bound_by_the_rules_of_whichever_task_they_reach() {
    let scene = Scene::new(&[]);
    let vip = scene.service("db", &["--allow-from=friend"])[0];
    let tasks = [0, 1].map(|host| scene.member(host, &format!("db{host}"), &["--service=db"]));
    let receivers = tasks.each_ref().map(|task| socket(task.namespace(), 9));
    let reached = |client: &Member| {
        let flows = [(); 12].map(|()| socket(client.namespace(), 0));
        for flow in flows.iter().flat_map(|flow| [flow; 8]) {
            flow.send_to(b"x", (vip, 9)).expect("sent");
        }
        (receivers.each_ref()).map(|it| iter::from_fn(|| it.recv(&mut [0]).ok()).count() > 0)
    };
    let friend = scene.member(0, "friend", &[]);
    eventually("the friend reaches both tasks", || {
        reached(&friend) == [true; 2]
    });

    // It is left to chance which task is the first.
    for number in 0..8 {
        let stranger = scene.member(0, &format!("stranger{number}"), &[]);
        expect(stranger.namespace(), vip, Port::Tcp(80), Outcome::Refused);

        assert_eq!(reached(&stranger), [false; 2]);
    }
}

#[test]
fn each_listener_of_a_group_has_its_own_say() {
    const GROUP: Ipv4Addr = Ipv4Addr::new(239, 1, 1, 1);
    let scene = Scene::new(&["multicast"]);
    let sender = scene.member(0, "sender", &["--allow-to=239.0.0.0/8:7000/udp"]);
    let silenced = scene.member(0, "silenced", &["--allow-to=internet private"]);
    let listeners = [
        (0, "a", true),
        (0, "b", false),
        (1, "c", true),
        (1, "d", false),
    ]
    .map(|(place, name, hears)| {
        let list = if hears {
            "--allow-from=sender silenced"
        } else {
            "--allow-from=silenced"
        };
        let member = scene.member(place, name, &[list, "--allow-to=none"]);
        let socket = socket(member.namespace(), 7000);
        socket
            .join_multicast_v4(&GROUP, &Ipv4Addr::UNSPECIFIED)
            .expect("a group");
        (member, socket, hears)
    });
    let senders = [&sender, &silenced].map(|member| socket(member.namespace(), 0));

    eventually("all who may have heard it", || {
        for socket in &senders {
            socket.send_to(b"", (GROUP, 7000)).expect("sent");
        }
        let heard = listeners.iter().map(|(member, socket, hears)| {
            let from = socket.recv_from(&mut []).ok().map(|(_, from)| from.ip());
            assert!(
                from.is_none_or(|from| *hears && from == sender.v4()),
                "{}",
                member.container.name()
            );
            from.is_some() == *hears
        });
        heard.filter(|is_right| !is_right).count() == 0
    });
}

#[test]
fn a_router_and_its_clients_are_bound_by_their_rules() {
    let distant = address("198.51.100.7");
    let scene = Scene::new(&[]);
    let router = scene.member(
        1,
        "router",
        &["--source-check=off", "--allow-from=near:80-81 far:80"],
    );
    router
        .namespace()
        .ip(&[format!("address add {distant} dev lo")])
        .expect("an address");
    let clients = [
        (1, "near", "--allow-to=198.51.100.0/24:80"),
        (0, "far", "--allow-to=internet"),
    ];

    for (place, name, list) in clients {
        let client = scene.member(place, name, &[list]);
        client
            .namespace()
            .ip(&[format!("route add {distant} via {}", router.v4())])
            .expect("a route");

        expect(client.namespace(), distant, Port::Tcp(80), Outcome::Open);
        expect(client.namespace(), distant, Port::Tcp(81), Outcome::Refused);
    }
}

#[test]
fn a_task_needs_a_rule_for_its_own_vip_but_none_for_its_own_address() {
    let scene = Scene::new(&[]);
    let vips = scene.service("shop", &["--allow-from=shop:81"]);
    let task = scene.member(0, "task", &["--service=shop"]);

    for vip in vips {
        expect(task.namespace(), vip, Port::Tcp(81), Outcome::Open);
        expect(task.namespace(), vip, Port::Tcp(80), Outcome::Refused);
        expect(task.namespace(), vip, Port::Udp(80), Outcome::Refused);
    }
    expect(task.namespace(), task.v4(), Port::Tcp(80), Outcome::Open);
    scene.overlay(0, &["explain", "task", "task:80"]);
}

#[test]
fn a_service_without_tasks_refuses_a_client_that_accepts_nothing() {
    let scene = Scene::new(&[]);
    let vips = scene.service("shop", &[]);
    let client = scene.member(0, "client", &["--allow-from=none"]);

    for vip in vips {
        expect(client.namespace(), vip, Port::Tcp(80), Outcome::Refused);
        expect(client.namespace(), vip, Port::Udp(80), Outcome::Refused);
    }
}

#[test]
fn a_published_port_of_another_network_counts_as_the_own_node() {
    let scene = Scene::new(&[]);
    scene.service("shop", &["--publish=8080:80"]);
    let _task = scene.member(1, "task", &["--service=shop"]);
    scene.swarm.network("red", &[]).expect("a network");
    let (client, _) = scene
        .swarm
        .guest_with(0, "red", "client", &[])
        .expect("an endpoint");
    let explain = ["explain", "client", &format!("{}:8080", scene.node(0))];

    for (place, outcome) in [(0, Outcome::Open), (1, Outcome::Refused)] {
        let rule = format!("--allow-to={}:8080", scene.node(place));
        scene.overlay(0, &["endpoint", "update", &rule, "client"]);

        expect(client.namespace(), scene.node(0), Port::Tcp(8080), outcome);
        let explained = scene.swarm[0].overlay(&explain);
        assert_eq!(explained.is_ok(), outcome == Outcome::Open, "{explained:?}");
    }
}

#[test]
fn a_rule_may_name_another_address_of_the_node_while_all_tasks_are_there() {
    let scene = Scene::new(&[]);
    scene.service("shop", &["--publish=8080:80"]);
    let _task = scene.member(0, "near", &["--service=shop"]);
    scene.swarm.network("red", &[]).expect("a network");
    let host = scene.swarm[0].namespace();
    host.ip(&["address add 198.51.100.1/32 dev lo"])
        .expect("an address");
    let rule = ["--allow-to=198.51.100.1:8080"];
    let (client, _) = scene
        .swarm
        .guest_with(0, "red", "client", &rule)
        .expect("an endpoint");
    let check = |outcome| {
        expect(
            client.namespace(),
            [198, 51, 100, 1].into(),
            Port::Tcp(8080),
            outcome,
        );
        let explained = scene.swarm[0].overlay(&["explain", "client", "198.51.100.1:8080"]);
        assert_eq!(explained.is_ok(), outcome == Outcome::Open, "{explained:?}");
    };

    check(Outcome::Open);
    let _other = scene.member(1, "far", &["--service=shop"]);
    check(Outcome::Refused);
}

#[test]
fn a_closed_container_has_dns_and_published_ports_but_cannot_fake_an_answer() {
    let scene = Scene::new(&[]);
    let closed = scene.member(
        0,
        "closed",
        &["--allow-from=none", "--allow-to=none", "--publish=8080:80"],
    );
    let lookup = [
        "run",
        "--network",
        BLUE,
        "--allow-to=none",
        "--",
        "getent",
        "ahostsv4",
        "closed",
    ];

    assert!(scene.overlay(0, &lookup).contains(&closed.v4().to_string()));
    for client in [
        scene.outside(),
        scene.swarm[0].namespace(),
        scene.swarm[1].namespace(),
    ] {
        expect(client, scene.node(0), Port::Tcp(8080), Outcome::Open);
    }

    let IpAddr::V4(own) = closed.v4() else {
        panic!("no IPv4 address")
    };
    // A segment with ACK from the published port, and an error that quotes a datagram from outside.
    let segment = [
        &[0, 80, 0x9c, 0x40][..],
        &[0; 8],
        &[0x50, 0x10, 1, 0, 0, 0, 0, 0],
    ]
    .concat();
    let quoted = [
        &[0x45, 0, 0, 28, 0, 0, 0, 0, 64, 17, 0, 0, 192, 0, 2, 200][..],
        &own.octets(),
        &[1; 8],
    ];
    let error = [&[3, 3, 0, 0, 0, 0, 0, 0][..], &quoted.concat()].concat();
    let send = || {
        for (protocol, bytes) in [(Protocol::TCP, &segment), (Protocol::ICMPV4, &error)] {
            let socket = Socket::new(Domain::IPV4, Type::RAW, Some(protocol))?;
            socket.send_to(bytes, &SocketAddr::new(address(PUBLIC), 0).into())?;
        }
        Ok(())
    };
    let [counted] =
        Counters::during([&scene.swarm[0]], || closed.namespace().run(send)?).expect("counters");
    assert_eq!((counted.drop("forbidden"), counted.walk("outside")), (2, 0));
}

/// Its pair would drop such a packet, so it takes another way.
#[test]
fn a_packet_beyond_the_containers_mtu_is_bound_by_the_rules() {
    let scene = Scene::new(&[]);
    let host = scene.swarm[0].namespace();
    for (name, rule, passes) in [("open", "host", true), ("closed", "none", false)] {
        let member = scene.member(0, name, &["--allow-from", rule]);
        let (inside, outside) = (socket(member.namespace(), 90), socket(host, 91));
        inside.send_to(b"", (scene.node(0), 91)).expect("sent");
        let (_, transit) = outside.recv_from(&mut []).expect("its address");

        // The option makes the socket ignore the route's MTU.
        let send =
            format!("head -c 2000 /dev/zero | socat -u - UDP-SENDTO:{transit},mtudiscover=3");
        host.exec("sh", &["-c", &send]).expect("sent");

        let received = inside.recv(&mut [0; 3000]).ok();
        assert_eq!(received, passes.then_some(2000), "{name}");
    }
}
