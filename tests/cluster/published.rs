//! Published ports in a swarm: long ranges, ports that are open to some clients only, and clients on every kind of device.

use std::{
    io::{Read as _, Write as _},
    net::{TcpStream, UdpSocket},
    thread,
    time::Duration,
};

use overlay_tests::{
    Container, Counters, Namespace, Swarm, Wiring, eventually,
    reach::{self, Kernel},
    service::{BY_PACKETS, published},
    swarm::AGREED,
    traffic::{Connection, sockets},
};

/// The host outside of the swarm.
const OUTSIDE: usize = 2;
const SHORT: Duration = Duration::from_millis(500);

/// Two nodes with a service whose only task is on the second one, and a client beside them.
fn scene(ports: &[&str]) -> (Swarm, Container) {
    let swarm = Swarm::with(Wiring::default(), &["a", "b", "x"], OUTSIDE, "").expect("a swarm");
    swarm.network("blue", &[]).expect("a network");
    let mut create = vec!["service", "create", "--name", "web", "--network", "blue"];
    create.extend(ports.iter().flat_map(|port| ["--publish", port]));
    swarm[0].overlay(&create).expect("a service");
    let task = Container::new(swarm.session(), "web").expect("a container");
    let path = task.namespace().path().to_string_lossy();
    let attach = ["attach", "--netns", &path, "--service=web", "--name=web"];
    swarm[1].overlay(&attach).expect("a task");
    (swarm, task)
}

/// A server that sends back what it gets, for as long as the test runs.
fn serve(task: &Container, port: u16) {
    let listener = task
        .namespace()
        .listen(("0.0.0.0", port))
        .expect("a listener");
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            stream.set_read_timeout(None).expect("no limit");
            thread::spawn(move || std::io::copy(&mut &stream, &mut &stream));
        }
    });
}

fn connect(swarm: &Swarm, port: u16) -> std::io::Result<TcpStream> {
    swarm[OUTSIDE]
        .namespace()
        .connect(published(&swarm[0], port), sockets::TIMEOUT)
}

fn is_answered(mut stream: &TcpStream) -> bool {
    let mut reply = [0; 4];
    stream.write_all(b"word").is_ok() && stream.read_exact(&mut reply).is_ok()
}

#[test]
fn the_clients_that_may_use_a_port_change_while_they_use_it() {
    let (swarm, task) = scene(&["8080:80"]);
    serve(&task, 80);
    let update = |port: &str| {
        let update = ["service", "update", "--publish-add", port, "web"];
        swarm[0].overlay(&update).expect("an update");
    };
    let client = swarm[OUTSIDE].machine().address();
    let is_open = || connect(&swarm, 8080).is_ok_and(|stream| is_answered(&stream));
    eventually(AGREED, "open to all", is_open);

    update(&format!("8080:80,from={client}"));
    let connection = connect(&swarm, 8080).expect("open to the client");
    assert!(is_answered(&connection));
    let [counted] = Counters::during([&swarm[0]], || {
        update("8080:80,from=203.0.113.0/24");
        eventually(AGREED, "closed to the client", || !is_answered(&connection));
        anyhow::ensure!(connect(&swarm, 8080).is_err(), "a new connection");
        Ok(())
    })
    .expect("counters");
    assert!(counted.drop("client-not-allowed") >= 2, "{counted:?}");
    let listed = swarm[0].overlay(&["service", "ls"]).expect("service ls");
    assert!(
        listed.contains("8080->80/tcp (from 203.0.113.0/24)"),
        "{listed}"
    );
    let node = swarm[0].machine().address();
    let explain = ["explain", &client.to_string(), &format!("{node}:8080")];
    let explained = format!("{:#}", swarm[0].overlay(&explain).unwrap_err());
    assert!(
        explained.contains("the port is restricted to 203.0.113.0/24"),
        "{explained}"
    );

    update("8080:80");
    eventually(AGREED, "open to all again", is_open);
}

#[test]
fn a_port_at_one_nodes_address_leads_to_a_task_on_another_node() {
    let (swarm, task) = scene(&[]);
    serve(&task, 80);
    let (node, other) = (&swarm[0], &swarm[1]);
    let stranger = other
        .namespace()
        .listen("0.0.0.0:8080")
        .expect("a listener");
    swarm.network("red", &[]).expect("a network");
    let (container, _) = swarm.guest(0, "red", "client").expect("a container");

    for (ports, port) in [("8080:80", 8080), ("9001-9100:1-100", 9080)] {
        let ports = format!("{}:{ports}", node.machine().address());
        let update = ["service", "update", "--publish-add", &ports, "web"];
        node.overlay(&update).expect("an update");

        for client in [
            swarm[OUTSIDE].namespace(),
            other.namespace(),
            container.namespace(),
        ] {
            eventually(AGREED, format!("{ports} for {}", client.name()), || {
                client
                    .connect(published(node, port), SHORT)
                    .is_ok_and(|stream| is_answered(&stream))
            });
        }
    }

    assert!(
        swarm[OUTSIDE]
            .namespace()
            .connect(published(other, 9080), SHORT)
            .is_err()
    );
    let own = node
        .namespace()
        .connect(published(node, 8080), sockets::TIMEOUT);
    assert!(is_answered(&own.expect("the host's own connection")));
    stranger.set_nonblocking(true).expect("no waiting");
    assert!(stranger.accept().is_err(), "a client at another program");
    let checks = other.overlay(&["doctor"]).expect("no failure");
    assert!(
        checks.contains("served only by a node that has the address"),
        "{checks}"
    );
}

#[test]
fn a_service_publishes_a_long_range_without_the_port_of_a_process() {
    let (swarm, task) = scene(&["10000-20000:10000-20000/udp", "20001-21000:1-1000"]);
    let node = swarm[0].machine().address();
    let bind = |at: &Namespace, port| at.udp(("0.0.0.0", port), SHORT).expect("a socket");
    let client = bind(swarm[OUTSIDE].namespace(), 0);
    let is_answered =
        |port, server: &UdpSocket| sockets::echo(&client, (node, port).into(), server).is_ok();
    for port in [10_000, 15_000, 20_000] {
        let server = bind(task.namespace(), port);
        eventually(AGREED, "an answer", || is_answered(port, &server));
    }
    serve(&task, 1000);
    let is_open = || connect(&swarm, 21_000).is_ok_and(|stream| self::is_answered(&stream));
    eventually(AGREED, "TCP", is_open);
    let listed = swarm[0].overlay(&["service", "ls"]).expect("service ls");
    assert!(
        listed.contains("*:10000-20000->10000-20000/udp"),
        "{listed}"
    );

    // A part of it goes, and a process takes a port there before it is published again.
    let update = |change: [&str; 2]| {
        let update = ["service", "update", change[0], change[1], "web"];
        swarm[0].overlay(&update).expect("an update");
    };
    update(["--publish-rm", "14000-16000/udp"]);
    let host = swarm[0].namespace();
    let mut own = None;
    eventually(AGREED, "the host's port", || {
        own = host.udp("0.0.0.0:15000", SHORT).ok();
        own.is_some()
    });
    let own = own.expect("a socket");
    update(["--publish-add", "14000-16000:14000-16000/udp"]);
    let server = bind(task.namespace(), 14_999);
    eventually(AGREED, "its neighbour", || is_answered(14_999, &server));
    assert!(
        is_answered(15_000, &own),
        "the host's process has lost its port"
    );
    eventually(AGREED, "a report about it", || {
        swarm[0]
            .doctor_fails_with("port 15000/udp")
            .expect("a report")
    });
}

#[test]
fn published_ports_answer_wherever_a_plain_server_would() {
    reach::check(Kernel::Minimal, "").expect("answers");
}

#[test]
fn published_ports_answer_wherever_a_plain_server_would_packet_by_packet() {
    reach::check(Kernel::Minimal, BY_PACKETS).expect("answers");
}

#[test]
fn the_host_reaches_a_task_whose_internal_network_came_first() {
    let swarm = Swarm::start(&["a"], 1).expect("a swarm");
    swarm.network("back", &["--internal"]).expect("a network");
    swarm.network("front", &[]).expect("a network");
    let create = ["service", "create", "--name=web", "--network=back"];
    swarm[0].overlay(&create).expect("a service");
    let (task, _) = swarm
        .guest_with(0, "back", "web", &["--service=web"])
        .expect("a task");
    task.attach(&swarm[0], "front", &["--publish=8080:80"])
        .expect("attached");
    serve(&task, 80);

    let stream = swarm[0]
        .namespace()
        .connect(([127, 0, 0, 1], 8080), sockets::TIMEOUT);

    assert!(is_answered(&stream.expect("a connection")));
}

#[test]
fn a_task_sends_even_segments_to_the_outside() {
    let (swarm, task) = scene(&["8080:80", "mode=host,published=8081,target=80"]);
    let outside = swarm[OUTSIDE].namespace();
    let [server, inside] =
        [outside, task.namespace()].map(|it| it.listen("0.0.0.0:80").expect("a server"));
    // The MSS of 1399 without the timestamps, instead of 1398 for the MTU.
    let check = |connection: &Connection, tasks_end: &TcpStream| {
        connection.exchange_bytes(10_000).expect("data");
        assert_eq!(
            socket2::SockRef::from(tasks_end).tcp_mss().expect("an MSS"),
            1387
        );
    };

    let upload = Connection::open(
        task.namespace(),
        (swarm[OUTSIDE].machine().address(), 80),
        &server,
    )
    .expect("a connection");
    check(&upload, &upload.client);
    for (place, port) in [(0, 8080), (1, 8080), (1, 8081)] {
        let mut opened = None;
        eventually(AGREED, "the port answers", || {
            opened =
                Connection::open(outside, (swarm[place].machine().address(), port), &inside).ok();
            opened.is_some()
        });
        let download = opened.expect("a connection");
        check(&download, &download.server);
    }
}
