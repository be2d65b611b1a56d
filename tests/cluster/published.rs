//! Published ports in a swarm: long ranges, ports that are open to some clients only, and clients on every kind of device.

use std::{
    io::{Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    thread,
    time::Duration,
};

use overlay_tests::{
    Binaries, Container, Counters, Namespace, Session, Swarm, Wiring, interrupt,
    reach::{self, Kernel},
    service::{BY_PACKETS, published},
    swarm::AGREED,
};

/// The host outside of the swarm.
const OUTSIDE: usize = 2;
const SHORT: Duration = Duration::from_millis(500);

/// Two nodes with a service whose only task is on the second one, and a client beside them.
fn scene(ports: &[&str]) -> (Swarm, Container) {
    let session = Session::for_test().expect("a session");
    let binaries = Binaries::find().expect("programs");
    let names = ["a", "b", "x"];
    let swarm = Swarm::besides(session, Wiring::default(), &names, OUTSIDE, &binaries, "");
    let swarm = swarm.expect("a swarm");
    swarm.network("blue", &[]).expect("a network");
    let mut create = vec!["service", "create", "--name", "web", "--network", "blue"];
    create.extend(ports.iter().flat_map(|port| ["--publish", port]));
    swarm[0].overlay(&create).expect("a service");
    let task = Container::new(swarm.session(), "web").expect("a container");
    let path = task.namespace().path().to_string_lossy().into_owned();
    let attach = [
        "attach",
        "--netns",
        &path,
        "--service",
        "web",
        "--name",
        "web",
    ];
    swarm[1].overlay(&attach).expect("a task");
    (swarm, task)
}

/// A server that sends back what it gets, for as long as the test runs.
fn serve(task: &Container, port: u16) {
    let any = Ipv4Addr::UNSPECIFIED;
    let listener = task.namespace().run(|| TcpListener::bind((any, port)));
    let listener = listener.expect("inside").expect("a listener");
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || std::io::copy(&mut &stream, &mut &stream));
        }
    });
}

fn connect(swarm: &Swarm, port: u16) -> std::io::Result<TcpStream> {
    connect_from(swarm[OUTSIDE].namespace(), published(&swarm[0], port))
}

fn connect_from(client: &Namespace, to: SocketAddr) -> std::io::Result<TcpStream> {
    let stream = client.run(|| TcpStream::connect_timeout(&to, SHORT));
    let stream = stream.expect("inside")?;
    stream.set_read_timeout(Some(SHORT))?;
    Ok(stream)
}

fn is_answered(mut stream: &TcpStream) -> bool {
    let mut reply = [0; 4];
    stream.write_all(b"word").is_ok() && stream.read_exact(&mut reply).is_ok()
}

fn await_true(what: &str, condition: impl FnMut() -> bool) {
    let reached = interrupt::wait_until(AGREED, condition);
    assert!(reached.expect("not interrupted"), "{what}");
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
    await_true("open to all", is_open);

    update(&format!("8080:80,from={client}"));
    let connection = connect(&swarm, 8080).expect("open to the client");
    assert!(is_answered(&connection));
    let [counted] = Counters::during([&swarm[0]], || {
        update("8080:80,from=203.0.113.0/24");
        await_true("closed to the client", || !is_answered(&connection));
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
    await_true("open to all again", is_open);
}

#[test]
fn a_port_at_one_nodes_address_leads_to_a_task_on_another_node() {
    let (swarm, task) = scene(&[]);
    serve(&task, 80);
    let (node, other) = (&swarm[0], &swarm[1]);
    let stranger = other.namespace().run(|| TcpListener::bind("0.0.0.0:8080"));
    let stranger = stranger.expect("inside").expect("a listener");
    swarm.network("red", &[]).expect("a network");
    let container = Container::new(swarm.session(), "client").expect("a container");
    container.attach(node, "red", &[]).expect("an endpoint");

    for (ports, port) in [("8080:80", 8080), ("9001-9100:1-100", 9080)] {
        let ports = format!("{}:{ports}", node.machine().address());
        let update = ["service", "update", "--publish-add", &ports, "web"];
        node.overlay(&update).expect("an update");

        for client in [
            swarm[OUTSIDE].namespace(),
            other.namespace(),
            container.namespace(),
        ] {
            await_true(&format!("{ports} for {}", client.name()), || {
                connect_from(client, published(node, port)).is_ok_and(|stream| is_answered(&stream))
            });
        }
    }

    assert!(connect_from(swarm[OUTSIDE].namespace(), published(other, 9080)).is_err());
    assert!(connect_from(node.namespace(), published(node, 8080)).is_err());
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
    let bind = |at: &Namespace, port| {
        let socket = at.run(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)));
        let socket = socket.expect("inside").expect("a socket");
        socket.set_read_timeout(Some(SHORT)).expect("a time limit");
        socket
    };
    let client = bind(swarm[OUTSIDE].namespace(), 0);
    let is_answered = |port: u16, server: &UdpSocket| {
        let mut buffer = [0; 8];
        client.send_to(b"question", (node, port)).expect("sent");
        let Ok((_, from)) = server.recv_from(&mut buffer) else {
            return false;
        };
        server.send_to(b"answer", from).expect("answered");
        let answer = client.recv_from(&mut buffer);
        answer.is_ok_and(|(_, from)| from == SocketAddr::new(node, port))
    };
    for port in [10_000, 15_000, 20_000] {
        let server = bind(task.namespace(), port);
        await_true("an answer", || is_answered(port, &server));
    }
    serve(&task, 1000);
    let is_open = || connect(&swarm, 21_000).is_ok_and(|stream| self::is_answered(&stream));
    await_true("TCP", is_open);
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
    let take = || host.run(|| UdpSocket::bind(SocketAddr::new(IpAddr::from([0; 4]), 15_000)));
    let mut own = None;
    await_true("the host's port", || {
        own = take().expect("inside").ok();
        own.is_some()
    });
    let own = own.expect("a socket");
    own.set_read_timeout(Some(SHORT)).expect("a time limit");
    update(["--publish-add", "14000-16000:14000-16000/udp"]);
    let server = bind(task.namespace(), 14_999);
    await_true("its neighbour", || is_answered(14_999, &server));
    assert!(
        is_answered(15_000, &own),
        "the host's process has lost its port"
    );
    await_true("a report about it", || {
        let doctor = swarm[0].overlay_json(&["doctor"]).expect("no fault");
        doctor.to_string().contains("port 15000/udp")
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
