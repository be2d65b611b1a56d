//! Virtual addresses, with real traffic. The test writes the tables itself, as the choice of tasks is not tested
//! here.

mod tables;

use std::{
    fs,
    io::{ErrorKind, Read as _, Write as _},
    net::IpAddr,
    thread,
    time::{Duration, Instant},
};

use overlay_common::abi::map;
use overlay_tests::{
    Counters, Host, Pair,
    cluster::Guest,
    interrupt,
    static_config::{Limits, StaticConfig},
    traffic::{
        Connection, Exchange, Iperf, Ping, any,
        sockets::{TIMEOUT, pass},
    },
};

use self::tables::{Service, VIPS};
use crate::scene::{addresses, answers, neighbour};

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
        let exchange = Exchange::new(pair.one.namespace(), task.namespace(), own);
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
    service.lead_to(20, &pair.two, Some(b));
    gso_packets_arrive_whole(&pair);
}

fn gso_packets_arrive_whole(pair: &Pair) {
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

/// The IPv4 and IPv6 packets that have reached the container's transport layer. A GSO packet counts once.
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
fn timed_a_client_is_refused_at_once_without_tasks_and_by_a_task_that_does_not_listen() {
    let pair = pair(|config| config);
    let near = neighbour(&pair);
    let service = Service::of(&pair);
    for vip in VIPS {
        assert_refused(&pair.one, vip);
    }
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
    let tcp = client.namespace().connect((vip, 9), TIMEOUT).map(drop);
    let udp = client.namespace().udp(any(vip, 0), TIMEOUT).expect("bind");
    udp.connect((vip, 9)).expect("connect");
    udp.send(b"hello").expect("send");

    let errors = [tcp, udp.recv(&mut [0; 8]).map(drop)].map(|it| it.map_err(|error| error.kind()));
    assert_eq!(errors, [Err(ErrorKind::ConnectionRefused); 2], "{vip}");
    assert!(started.elapsed() < AT_ONCE, "{:?}", started.elapsed());
}

/// A connection from `one` through the service to a server in `task`, used in both directions.
fn connection(pair: &Pair, task: &Guest, vip: IpAddr, own: IpAddr) -> Connection {
    let listener = task.namespace().listen((own, 0)).expect("listen");
    let to = (vip, listener.local_addr().expect("the port").port());
    let connection = Connection::open(pair.one.namespace(), to, &listener).expect("connect");
    connection.exchange().expect("an exchange");
    connection
}

/// Sends a datagram from `one` through the service to `task`, and gets it back.
fn exchange_datagram(pair: &Pair, task: &Guest) {
    let exchange = Exchange::new(pair.one.namespace(), task.namespace(), task.v4().into());
    exchange.udp_by(VIPS[0], &[1]).expect("UDP");
}

#[test]
fn timed_connections_to_a_dead_task_are_reset_and_new_ones_go_elsewhere() {
    let pair = pair(|config| config);
    let near = neighbour(&pair);
    let service = Service::of(&pair);
    let b = pair.machines()[1].address();
    service.lead_to(20, &pair.two, Some(b));
    let connections: Vec<_> = VIPS
        .into_iter()
        .zip(addresses(&pair.two))
        .map(|(vip, own)| connection(&pair, &pair.two, vip, own))
        .collect();

    service.lead_to(10, &near, None);
    for it in &connections {
        pass(&it.client, &it.server, 4).expect("an open connection");
    }
    use_service(&pair, &near);
    service.end([20, 21]);

    for Connection { mut client, .. } in connections {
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
    let idle = connection(&pair, &near, VIPS[0], near.v4().into());
    answers(Ping::new(pair.one.namespace(), VIPS[0])).expect("echoes");
    exchange_datagram(&pair, &near);
    assert_eq!(count(&service), [2, 2, 2], "TCP, UDP, echoes");

    thread::sleep(Duration::from_secs(4));

    assert_eq!(count(&service), [2, 0, 0], "TCP, UDP, echoes");
    idle.exchange().expect("an open connection");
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
    for (number, it) in connections.iter().enumerate() {
        // Either end may be the first to send.
        if number % 2 == 0 {
            pass(&it.client, &it.server, 4).expect("an open connection");
        }
        it.exchange().expect("an open connection");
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
    let idle = connection(&pair, &near, VIPS[0], near.v4().into());
    for _ in 0..80 {
        exchange_datagram(&pair, &near);
    }

    for _ in 0..15 {
        idle.exchange().expect("an open connection");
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
