//! Connections under load while the agents of both ends are replaced, by another release and with other limits.

use std::{
    collections::BTreeMap,
    io::Write as _,
    net::{IpAddr, SocketAddr, TcpListener},
    time::Duration,
};

use nix::sys::resource::{Resource, setrlimit};
use overlay_tests::{
    Binaries, Namespace, Service, Session, Swarm, Wiring,
    service::{BY_PACKETS, PORT, published, resolve},
};

use crate::connections::{Connections, Way};

/// Two hosts in a swarm, and one outside.
const NAMES: [&str; 3] = ["a", "b", "x"];
const MEMBERS: usize = 2;
const OUTSIDE: usize = 2;

pub(crate) const NETWORK: &str = "blue";

/// Open files: both ends of every connection, and more.
const FILES: u64 = 16_384;

/// What a test asks of the machine that it runs on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Trial {
    /// Options of the network.
    pub(crate) network: &'static [&'static str],
    /// Open connections of each way.
    pub(crate) open: usize,
    /// The least number of connections that are made on each way meanwhile.
    pub(crate) new: usize,
    /// How long each step of a connection may take: longer than TCP's first retransmissions.
    pub(crate) timeout: Duration,
    /// The time between two exchanges of a way.
    pub(crate) pause: Duration,
}

/// On this machine.
const HERE: Trial = Trial {
    network: &[],
    open: 1000,
    new: 1000,
    timeout: Duration::from_secs(8),
    pause: Duration::ZERO,
};

/// Every limit differs from its default.
const OTHER_LIMITS: &str = "datapath:
  limits:
    endpoints: 512
    routes: 4096
    blocks: 1024
    peers: 64
    networks: 64
    vips: 128
    ports: 128
    backends: 1024
    slots: 65536
    flows: 131072
    new_flows: 32768
";

/// A server on a host, as a task of a service if `options` say so.
pub(crate) fn server(
    swarm: &Swarm,
    place: usize,
    name: &str,
    options: &[&str],
) -> (IpAddr, (Namespace, TcpListener)) {
    let (container, eth0) = swarm
        .guest_with(place, NETWORK, name, options)
        .expect("a container");
    (eth0.addresses()[0], listen(container.namespace()))
}

fn listen(namespace: &Namespace) -> (Namespace, TcpListener) {
    let listener = namespace.listen(("0.0.0.0", PORT)).expect("a server");
    listener.set_nonblocking(true).expect("a listener");
    (namespace.clone(), listener)
}

/// A service with a task on each member.
fn service(swarm: &Swarm, name: &str, options: &[&str]) -> Vec<(Namespace, TcpListener)> {
    let options = [&["--network", NETWORK], options].concat();
    let service = Service::create(swarm, name, &options).expect("a service");
    let task = |place| {
        let task = format!("{name}-{place}");
        server(swarm, place, &task, &["--service", name]).1
    };
    let tasks = (0..MEMBERS).map(task).collect();
    service.await_running(MEMBERS).expect("its tasks");
    tasks
}

/// One way for each path that packets take.
fn ways(swarm: &Swarm, timeout: Duration) -> [Way; 4] {
    let client = |name| {
        let (client, _) = swarm.guest(0, NETWORK, name).expect("a client");
        client.namespace().clone()
    };
    let (address, direct) = server(swarm, 1, "direct", &[]);
    let web = service(swarm, "web", &[]);
    let vip = resolve(&swarm[0], NETWORK, "web").expect("a virtual address")[0];
    let shop = service(swarm, "shop", &["--publish", "8080:80"]);
    [
        Way {
            name: "direct",
            client: client("asks-directly"),
            to: SocketAddr::new(address, PORT),
            timeout,
            servers: vec![direct],
        },
        Way {
            name: "virtual address",
            client: client("asks-web"),
            to: SocketAddr::new(vip, PORT),
            timeout,
            servers: web,
        },
        Way {
            name: "published port",
            client: swarm[OUTSIDE].namespace().clone(),
            to: published(&swarm[0], 8080),
            timeout,
            servers: shop,
        },
        Way {
            name: "outside",
            client: client("asks-outside"),
            to: SocketAddr::new(swarm[OUTSIDE].machine().address(), PORT),
            timeout,
            servers: vec![listen(swarm[OUTSIDE].namespace())],
        },
    ]
}

/// Replaces the agents while connections are used and made.
fn replace_under_load(swarm: &mut Swarm, what: &str, binaries: &Binaries, lines: &str) {
    for place in 0..MEMBERS {
        let host = swarm.host_mut(place);
        host.stop_agent().expect("the agent stops");
        host.use_binaries(binaries);
        host.write_swarm_config(lines).expect("a configuration");
        host.start_agent().expect("the next agent goes on");
        // An agent ends connections to tasks that no node confirms within ten seconds of its start.
        swarm.await_members(MEMBERS).expect("members");
    }
    writeln!(std::io::stderr(), "replaced by {what}").expect("stderr");
}

/// `lines`: how agents balance.
pub(crate) fn keeps_connections(trial: Trial, lines: &str) {
    setrlimit(Resource::RLIMIT_NOFILE, FILES, FILES).expect("room for all connections");
    let former = Binaries::former().expect("the earlier release");
    let present = Binaries::find().expect("this release");
    let session = Session::for_test().expect("a session");
    // Plain veth pairs carry more new connections in the time that a replacement takes.
    let wiring = Wiring::default().at_full_speed();
    let swarm = Swarm::besides(session, wiring, &NAMES, MEMBERS, &former, lines);
    let mut swarm = swarm.expect("a swarm of the earlier release");
    swarm.network(NETWORK, trial.network).expect("a network");
    let other = format!("{lines}{OTHER_LIMITS}");
    let open = |way| Connections::open(way, trial.open, trial.pause);
    let all = ways(&swarm, trial.timeout).map(open);
    let mut new = BTreeMap::new();
    let close = |connections: Connections| {
        let (way, report) = connections.close();
        let name = way.name;
        let line = format!("{name}: {} kept, {} new\n", report.kept, report.new);
        std::io::stderr()
            .write_all(line.as_bytes())
            .expect("stderr");
        assert!(report.failures.is_empty(), "{name}: {report:?}");
        assert_eq!(report.kept, trial.open, "{name}");
        *new.entry(name).or_insert(0) += report.new;
        way
    };

    replace_under_load(&mut swarm, "this release", &present, lines);
    replace_under_load(&mut swarm, "one with other limits", &present, &other);
    replace_under_load(&mut swarm, "one with the first limits", &present, lines);

    drop(all.map(close));
    let is_enough = |count: &usize| *count > trial.new;
    assert!(new.values().all(is_enough), "too few new ones: {new:?}");
}

#[test]
#[ignore = "`cargo xtask test upgrade` has the programs of the earlier release"]
fn connections_outlive_their_agents_and_other_limits() {
    keeps_connections(HERE, "");
}

#[test]
#[ignore = "`cargo xtask test upgrade` has the programs of the earlier release"]
fn connections_outlive_their_agents_and_other_limits_packet_by_packet() {
    keeps_connections(HERE, BY_PACKETS);
}
