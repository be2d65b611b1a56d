//! Virtual addresses, with real traffic. The test writes the tables itself, as the choice of tasks is not tested
//! here.

mod tables;

use std::{
    fs,
    io::{ErrorKind, Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    thread,
    time::{Duration, Instant},
};

use overlay_common::abi::map;
use overlay_tests::{
    Counters, Host, Pair,
    cluster::Guest,
    interrupt,
    static_config::{Limits, StaticConfig},
    traffic::{Exchange, Iperf, Ping},
};

use self::tables::{Service, VIPS};
use crate::scene::{addresses, answers, neighbour};

const TIMEOUT: Duration = Duration::from_secs(4);
/// The limit for "at once" on a busy machine.
const AT_ONCE: Duration = Duration::from_millis(500);

/// Hosts that balance packets only: balancing at sockets would bypass the code under test.
fn pair(change: impl FnOnce(StaticConfig) -> StaticConfig) -> Pair {
    Pair::with(|config| change(config).socket_lb(false)).expect("a pair")
}

/// Exchanges all kinds of traffic between `one` and a service with the task `task`.
fn use_service(pair: &Pair, task: &Guest) {
    let is_self = task.name() == pair.one.name();
    for ((vip, own), client) in VIPS
        .into_iter()
        .zip(addresses(task))
        .zip(addresses(&pair.one))
    {
        let ping = Ping::new(pair.one.namespace(), vip);
        answers(ping).expect("echoes");
        let large = Ping {
            payload: 20_000,
            ..ping
        };
        answers(large).expect("fragmented echoes");
        let exchange = Exchange {
            client: pair.one.namespace(),
            server: task.namespace(),
            address: own,
        };
        let seen = exchange.tcp_by(vip, &[1, 1000, 2_000_000]).expect("TCP");
        assert_eq!(seen, if is_self { vip } else { client });
        exchange.udp_by(vip, &[1, 1000, 20_000]).expect("UDP");
    }
}

#[test]
fn a_service_is_used_wherever_its_task_is() {
    let pair = pair(|config| config);
    let near = neighbour(&pair);
    let service = Service::of(&pair);
    let b = pair.machines()[1].address();
    let tasks = [
        (10, &near, None),
        (20, &pair.two, Some(b)),
        (30, &pair.one, None),
    ];
    for (number, task, host) in tasks {
        service.lead_to(number, task, host);

        let [counted] = Counters::during([&pair.a], || {
            use_service(&pair, task);
            Ok(())
        })
        .expect("counters");

        assert!(counted.walk("balanced") > 0, "{counted:?}");
        assert_eq!(counted.losses(), [], "{}: {counted:?}", task.name());
    }
    pair.check_reach().expect("direct traffic");
}

#[test]
fn aggregates_of_segments_survive() {
    let pair = pair(|config| config);
    let service = Service::of(&pair);
    let b = pair.machines()[1].address();
    service.lead_to(20, &pair.two, Some(b));
    for address in VIPS {
        let iperf = Iperf {
            client: pair.one.namespace(),
            server: pair.two.namespace(),
            address,
            seconds: 1,
            directory: pair.session().directory(),
        };
        let before = delivered_packets(&pair.two);
        let bytes = iperf.tcp(1).expect("iperf3").bytes;
        let packets = delivered_packets(&pair.two) - before;

        // A single segment has less than 1500 bytes.
        assert!(bytes / packets > 4500.0, "{bytes} bytes in {packets}");
    }
}

/// The IPv4 and IPv6 packets that have reached the container's transport layer. An aggregate counts once.
fn delivered_packets(container: &Guest) -> f64 {
    let read = |name| fs::read_to_string(format!("/proc/thread-self/net/{name}")).expect(name);
    let both = container.namespace().run(|| ["snmp", "snmp6"].map(read));
    let [ipv4, ipv6] = both.expect("a namespace");
    let mut rows = ipv4.lines().map(str::split_whitespace);
    let columns = rows
        .next()
        .expect("names")
        .zip(rows.next().expect("values"));
    let pairs = ipv6
        .lines()
        .filter_map(|line| line.split_once(char::is_whitespace));
    columns
        .chain(pairs)
        .filter(|(name, _)| ["InDelivers", "Ip6InDelivers"].contains(name))
        .map(|(_, count)| count.trim().parse::<f64>().expect("a number"))
        .sum()
}

#[test]
fn a_service_without_tasks_refuses_at_once() {
    let pair = pair(|config| config);
    let _service = Service::of(&pair);
    for vip in VIPS {
        assert_refused(&pair.one, vip);
    }
}

#[test]
fn an_error_of_the_task_reaches_the_client() {
    let pair = pair(|config| config);
    let near = neighbour(&pair);
    let service = Service::of(&pair);
    let b = pair.machines()[1].address();
    for (number, task, host) in [(10, &near, None), (20, &pair.two, Some(b))] {
        service.lead_to(number, task, host);
        for vip in VIPS {
            // The tasks exist, but no socket listens.
            assert_refused(&pair.one, vip);
        }
    }
}

/// By a TCP reset, and by an ICMP error for a datagram.
fn assert_refused(client: &Guest, vip: IpAddr) {
    let started = Instant::now();
    let (tcp, udp) = client
        .namespace()
        .run(|| {
            let tcp = TcpStream::connect_timeout(&SocketAddr::new(vip, 9), TIMEOUT);
            let any: IpAddr = match vip {
                IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
                IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
            };
            let udp = UdpSocket::bind((any, 0)).expect("bind");
            udp.set_read_timeout(Some(TIMEOUT)).expect("a time limit");
            udp.connect((vip, 9)).expect("connect");
            udp.send(b"hello").expect("send");
            (tcp.map(drop), udp.recv(&mut [0; 8]))
        })
        .expect("the namespace");

    let refused = ErrorKind::ConnectionRefused;
    assert_eq!(
        tcp.map_err(|error| error.kind()),
        Err(refused),
        "TCP to {vip}"
    );
    assert_eq!(
        udp.map_err(|error| error.kind()),
        Err(refused),
        "UDP to {vip}"
    );
    assert!(started.elapsed() < AT_ONCE, "{:?}", started.elapsed());
}

/// A connection from `one` through the service to a server in `task`, used in both directions.
fn connection(pair: &Pair, task: &Guest, vip: IpAddr, own: IpAddr) -> (TcpStream, TcpStream) {
    let listener = task.namespace().run(|| TcpListener::bind((own, 0)));
    let listener = listener.expect("the namespace").expect("listen");
    let port = listener.local_addr().expect("the port").port();
    let client = pair.one.namespace();
    let client = client.run(|| TcpStream::connect_timeout(&SocketAddr::new(vip, port), TIMEOUT));
    let mut client = client.expect("the namespace").expect("connect");
    let (mut server, _) = listener.accept().expect("accept");
    for stream in [&client, &server] {
        stream
            .set_read_timeout(Some(TIMEOUT))
            .expect("a time limit");
        stream.set_nodelay(true).expect("no delay");
    }
    pass_and_return(&mut client, &mut server);
    (client, server)
}

fn pass(from: &mut TcpStream, to: &mut TcpStream) {
    from.write_all(b"word").expect("send");
    let mut got = [0; 4];
    to.read_exact(&mut got).expect("receive");
    assert_eq!(&got, b"word");
}

fn pass_and_return(first: &mut TcpStream, second: &mut TcpStream) {
    pass(first, second);
    pass(second, first);
}

/// Sends a datagram from `one` through the service to `task`, and gets it back.
fn exchange_datagram(pair: &Pair, task: &Guest) {
    let exchange = Exchange {
        client: pair.one.namespace(),
        server: task.namespace(),
        address: task.v4().into(),
    };
    exchange.udp_by(VIPS[0], &[1]).expect("UDP");
}

#[test]
fn connections_to_a_dead_task_are_reset_and_new_ones_go_elsewhere() {
    let pair = pair(|config| config);
    let near = neighbour(&pair);
    let service = Service::of(&pair);
    let b = pair.machines()[1].address();
    service.lead_to(20, &pair.two, Some(b));
    let mut connections: Vec<_> = VIPS
        .into_iter()
        .zip(addresses(&pair.two))
        .map(|(vip, own)| connection(&pair, &pair.two, vip, own))
        .collect();

    service.lead_to(10, &near, None);
    for (client, server) in &mut connections {
        pass(client, server);
    }
    use_service(&pair, &near);
    service.end([20, 21]);

    for (client, _) in &mut connections {
        let started = Instant::now();
        client.write_all(b"word").expect("into the buffer");
        let ended = client.read(&mut [0; 4]).map_err(|error| error.kind());
        assert_eq!(ended, Err(ErrorKind::ConnectionReset));
        assert!(started.elapsed() < AT_ONCE, "{:?}", started.elapsed());
    }
}

#[test]
fn old_flows_are_swept_and_idle_connections_are_not() {
    let short = |config: StaticConfig| config.timeouts(&[("udp", "1s"), ("other", "1s")]);
    let pair = pair(short);
    let near = neighbour(&pair);
    let service = Service::of(&pair);
    service.lead_to(10, &near, None);
    let (mut client, mut server) = connection(&pair, &near, VIPS[0], near.v4().into());
    answers(Ping::new(pair.one.namespace(), VIPS[0])).expect("echoes");
    exchange_datagram(&pair, &near);
    assert_eq!(count(&service), [2, 2, 2], "TCP, UDP, echoes");

    thread::sleep(Duration::from_secs(4));

    assert_eq!(count(&service), [2, 0, 0], "TCP, UDP, echoes");
    pass_and_return(&mut client, &mut server);
    let maps = status_entries(&pair.a);
    assert_eq!(maps, Some(2));
}

/// With the default timeouts. Instead of waiting for half an hour, the test changes the times of the last packets.
#[test]
fn connections_outlive_half_an_hour_of_silence() {
    let pair = pair(|config| config);
    let near = neighbour(&pair);
    let service = Service::of(&pair);
    let b = pair.machines()[1].address();
    let mut connections = Vec::new();
    for (number, task, host) in [(10, &near, None), (20, &pair.two, Some(b))] {
        service.lead_to(number, task, host);
        for (vip, own) in VIPS.into_iter().zip(addresses(task)) {
            connections.push(connection(&pair, task, vip, own));
        }
    }
    exchange_datagram(&pair, &pair.two);
    assert_eq!(count(&service), [8, 2, 0], "TCP, UDP, echoes");

    service.age(Duration::from_mins(30));

    // When the UDP flow is gone, the agent has looked at all flows.
    let looked = interrupt::wait_until(Duration::from_secs(30), || count(&service)[1] == 0);
    assert!(
        looked.expect("no interruption"),
        "{:?} after half an hour",
        count(&service)
    );
    assert_eq!(count(&service), [8, 0, 0], "TCP, UDP, echoes");
    for (number, (client, server)) in connections.iter_mut().enumerate() {
        if number % 2 == 0 {
            pass_and_return(client, server);
        } else {
            pass_and_return(server, client);
        }
    }
}

#[test]
fn short_flows_make_room_and_are_counted() {
    let small = |config: StaticConfig| {
        let limits = Limits {
            flows: 128,
            ..Limits::default()
        };
        config.limits(limits).timeouts(&[("other", "1s")])
    };
    let pair = pair(small);
    let near = neighbour(&pair);
    let service = Service::of(&pair);
    service.lead_to(10, &near, None);
    let (mut client, mut server) = connection(&pair, &near, VIPS[0], near.v4().into());
    for _ in 0..80 {
        exchange_datagram(&pair, &near);
    }

    for _ in 0..15 {
        pass_and_return(&mut client, &mut server);
        thread::sleep(Duration::from_millis(200));
    }

    let stats = pair.a.overlay_json(&["stats"]).expect("the counters");
    let evicted = stats["flows_evicted"].as_u64().expect("a number");
    assert!(evicted >= 20, "{evicted}");
    let [tcp, udp, _] = count(&service);
    assert_eq!(tcp, 2, "the established connection");
    assert!((2..=96).contains(&(tcp + udp)), "{udp}");
    use_service(&pair, &near);
}

fn count(service: &Service) -> [usize; 3] {
    let flows = service.flows(map::FLOW);
    [6, 17, 1].map(|protocol| flows.iter().filter(|flow| **flow == protocol).count())
}

/// The number of entries in the flow table by `overlay status`.
fn status_entries(host: &Host) -> Option<u64> {
    let status = host.status().expect("the status");
    let maps = status.get("maps")?.as_array()?;
    let flows = maps.iter().find(|map| map["name"] == map::FLOW)?;
    flows["entries"].as_u64()
}
