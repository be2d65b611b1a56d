//! Multicast and broadcast.

use std::{
    array, iter,
    net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket},
    time::Instant,
};

use overlay_tests::{Swarm, link, service::refusal};

use super::{BLUE, Member, PORT, address, answer, counted, eventually, socket, swarm};

const GROUPS: [&str; 2] = ["239.9.9.9", "ff05::9"];
const BROADCASTS: [&str; 3] = ["10.1.0.255", "255.255.255.255", "ff02::1"];

/// A socket that has joined [`GROUPS`].
fn listener(member: &Member) -> UdpSocket {
    let socket = socket(member.namespace(), PORT);
    for group in GROUPS {
        let joined = match address(group) {
            IpAddr::V4(group) => socket.join_multicast_v4(&group, &Ipv4Addr::UNSPECIFIED),
            IpAddr::V6(group) => socket.join_multicast_v6(&group, member.eth0.link.index),
        };
        joined.expect("a membership");
    }
    socket
}

/// Each datagram has its destination as text.
fn send(member: &Member, to: &str, count: usize) {
    send_text(member, to, to, count);
}

fn send_text(member: &Member, to: &str, text: &str, count: usize) {
    let socket = socket(member.namespace(), 0);
    socket.set_broadcast(true).expect("broadcasts");
    for _ in 0..count {
        socket
            .send_to(text.as_bytes(), SocketAddr::new(address(to), PORT))
            .expect("a datagram");
    }
}

fn await_delivery(sender: &Member, to: &str, listener: &UdpSocket) {
    eventually(to, || {
        send(sender, to, 1);
        iter::from_fn(|| answer(listener)).any(|text| text == to)
    });
}

/// How many datagrams a member has received, except those with an `ignored` text. After the `expected` ones, it is sent a
/// marker, which ends the count.
fn count(
    sender: &Member,
    member: &Member,
    listener: &UdpSocket,
    expected: usize,
    ignored: &[&str],
) -> usize {
    let received = iter::from_fn(|| {
        let mut text = None;
        eventually("a datagram", || {
            text = answer(listener);
            text.is_some()
        });
        text
    });
    let mut received = received.filter(|text| !ignored.contains(&text.as_str()));
    let awaited = received.by_ref().take(expected).count();
    let marker = member.v4().to_string();
    send(sender, &marker, 1);
    awaited + received.take_while(|text| *text != marker).count()
}

#[test]
fn by_default_multicast_and_broadcast_stay_on_their_node() {
    let swarm = swarm(&["a", "b"], &[]);
    let [sender, near, far] = [(0, "sender"), (0, "near"), (1, "far")]
        .map(|(place, name)| Member::new(&swarm, place, name, &[]));
    sender.await_reply(far.v4());
    let [here, there] = [&near, &far].map(listener);

    for to in GROUPS.into_iter().chain(BROADCASTS) {
        await_delivery(&sender, to, &here);
    }

    assert_eq!(count(&sender, &far, &there, 0, &[]), 0);
}

#[test]
fn with_the_option_each_listener_of_any_node_gets_one_copy_and_nobody_else() {
    let swarm = swarm(&["a", "b", "c"], &["multicast"]);
    let member = |place, name| Member::new(&swarm, place, name, &[]);
    let sender = member(0, "sender");
    let idle = [
        member(0, "idle-a"),
        member(1, "idle-b"),
        member(2, "idle-c"),
    ];
    let members = [member(0, "near"), member(1, "far-1"), member(1, "far-2")];
    let [near, far @ ..] = members.each_ref().map(listener);
    let everybody = socket(idle[2].namespace(), PORT);
    for to in BROADCASTS {
        await_delivery(&sender, to, &everybody);
    }
    let listeners = [&near, &far[0], &far[1]];
    // A copy waits in a processor's queue, where the marker can overtake it. So one that `await_delivery` sent can come late.
    let receive = |expected| -> [usize; 3] {
        array::from_fn(|at| count(&sender, &members[at], listeners[at], expected, &GROUPS))
    };
    let received_by_idle = || {
        idle.each_ref()
            .map(|it| link::received(it.namespace(), "eth0").expect("a count"))
    };
    for member in &members {
        sender.await_reply(member.v4());
    }

    for group in GROUPS {
        for listener in listeners {
            await_delivery(&sender, group, listener);
        }
        receive(0);
        let before = received_by_idle();
        let copies = counted(&swarm, || {
            send_text(&sender, group, "counted", 10);
            assert_eq!(receive(10), [10; 3], "{group}");
        });

        assert_eq!(
            copies.map(|host| host.walk("copied")),
            [20, 20, 0],
            "{group}"
        );
        assert_eq!(received_by_idle(), before, "{group}");
    }

    let explained = swarm[0]
        .overlay(&["explain", "sender", GROUPS[0]])
        .expect("a way");
    assert!(
        explained.contains("1 endpoint of this node and 1 other node"),
        "{explained}"
    );

    drop(far);
    eventually("no copy for a node without listeners", || {
        let [here] = counted(&swarm, || {
            for to in GROUPS {
                send(&sender, to, 1);
            }
        });
        here.walk("copied") == 2
    });
}

#[test]
fn broadcasts_beyond_the_rate_are_counted() {
    const SENT: u64 = 50_000;
    let swarm = swarm(&["a"], &[]);
    let [sender, _near] = ["sender", "near"].map(|name| Member::new(&swarm, 0, name, &[]));
    let started = Instant::now();

    let [host] = counted(&swarm, || send(&sender, BROADCASTS[0], SENT as usize));

    let processors = std::thread::available_parallelism()
        .expect("a number")
        .get() as u64;
    let allowed = (1001 + started.elapsed().as_millis() as u64) * processors;
    assert!((1000..=allowed).contains(&host.walk("copied")), "{host:?}");
    assert_eq!(host.walk("copied") + host.drop("broadcast-rate"), SENT);
}

#[test]
fn listeners_beyond_the_limit_are_counted() {
    const LIMIT: u64 = 512;
    let swarm = Swarm::start(&["a"], 1).expect("a swarm");
    swarm
        .network(BLUE, &["--subnet", "10.1.0.0/22"])
        .expect("a network");
    let member = |number| Member::new(&swarm, 0, &format!("m{number}"), &[]);
    let members: Vec<Member> = (0..LIMIT).map(member).collect();
    let broadcast = || {
        let [host] = counted(&swarm, || send(&members[0], BROADCASTS[1], 10));
        (host.walk("copied"), host.drop("too-many-listeners"))
    };
    // The sender is on the list, but gets no copy.
    assert_eq!(broadcast(), (10 * (LIMIT - 1), 0));

    let _last = member(LIMIT);

    assert_eq!(broadcast(), (10 * (LIMIT - 1), 10));
}

#[test]
fn wrong_values_of_the_options_are_refused() {
    let swarm = swarm(&["a"], &[]);

    for (option, expected) in [
        ("multicast=all", "`true`, `false`"),
        ("source-check=never", "no, off or 0"),
    ] {
        let error =
            refusal(&swarm[0], &["network", "create", "--opt", option, "red"]).expect("a refusal");
        assert!(error.contains(expected), "{error}");
    }
}
