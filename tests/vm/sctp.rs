//! SCTP through services' virtual addresses and published ports. Both ends of each association announce all their
//! addresses, of which the peer cannot reach some.

use std::{
    net::{IpAddr, SocketAddr},
    thread::sleep,
    time::Duration,
};

use overlay_tests::{
    Container, Host, Namespace, Pair, Service, Swarm, Wiring, interrupt,
    traffic::{Association, SctpServer},
    underlay::{Families, Offloads},
};

use super::{TIMEOUT, kernel};

const BLUE: &str = "blue";

/// Indices of the hosts: two in a swarm, the second with the tasks, and one outside.
const NEAR: usize = 0;
const TASKS: usize = 1;
const OUTSIDE: usize = 2;

/// The port of the tasks. Published ports have other numbers.
const PORT: u16 = 5000;
const THROUGH: u16 = 6000;
const DIRECT: u16 = 7000;

/// Enough to be sent in aggregates.
const LARGE: usize = 10_000_000;
const SMALL: [usize; 2] = [1, 1000];

/// How soon an end probes the peer's other addresses (milliseconds; SCTP's default is three seconds), and when it
/// has.
const PROBE_INTERVAL: &str = "300";
const PROBED: Duration = Duration::from_secs(1);

struct Scene {
    swarm: Swarm,
    client: Container,
    addresses: Vec<IpAddr>,
}

impl Scene {
    fn start(wiring: Wiring) -> Self {
        kernel::load("sctp");
        let wiring = Wiring {
            families: Families::Dual,
            ..wiring
        };
        let swarm = Swarm::with(wiring, &["a", "b", "x"], OUTSIDE, "").expect("a swarm");
        swarm.network(BLUE, &["--ipv6"]).expect("a network");
        let (client, eth0) = swarm.guest(NEAR, BLUE, "client").expect("a client");
        for end in [client.namespace(), swarm[OUTSIDE].namespace()] {
            impatient(end);
        }
        Self {
            swarm,
            client,
            addresses: eth0.addresses(),
        }
    }

    /// Creates a service with a task on the second host and a published port.
    fn serve(&self, name: &str, published: u16, options: &[&str]) -> (Service<'_>, SctpServer) {
        let publish = format!("{published}:{PORT}/sctp");
        let mut all = vec!["--network", BLUE, "--publish", &publish];
        all.extend(options);
        let service = Service::create(&self.swarm, name, &all).expect("a service");
        let task = Container::new(self.swarm.session(), &format!("{name}.1"));
        let task = task.expect("a container");
        let joining = ["--service", name];
        let attached = task.attach(&self.swarm[TASKS], BLUE, &joining);
        attached.expect("a task");
        impatient(task.namespace());
        let server = SctpServer::start(task.namespace(), PORT).expect("a server");
        (service, server)
    }

    fn outside(&self) -> (&Namespace, Vec<IpAddr>) {
        let host = &self.swarm[OUTSIDE];
        (host.namespace(), addresses(host))
    }
}

fn impatient(end: &Namespace) {
    end.sysctl("net.sctp.rto_initial", PROBE_INTERVAL)
        .expect("a sysctl");
}

/// A host's addresses on the underlay, IPv4 first.
fn addresses(host: &Host) -> Vec<IpAddr> {
    let machine = host.machine();
    let v4 = machine.v4.map(IpAddr::from);
    v4.into_iter().chain(machine.v6.map(IpAddr::from)).collect()
}

/// The first association may come before the service's new task is known.
fn begin(server: &SctpServer, client: &Namespace, asked: SocketAddr) -> Association {
    let mut begun = server.asked_by(client, asked);
    let ready = interrupt::wait_until(TIMEOUT, || {
        if begun.is_err() {
            begun = server.asked_by(client, asked);
        }
        begun.is_ok()
    });
    ready.expect("no interruption");
    begun.expect("an association")
}

/// The client connects to each address, is seen with its own address, and its associations survive the probes.
fn check_associations(
    server: &SctpServer,
    client: (&Namespace, &[IpAddr]),
    asked: &[SocketAddr],
    much: usize,
) {
    let (client, own) = client;
    let associations: Vec<Association> = asked
        .iter()
        .map(|asked| begin(server, client, *asked))
        .collect();
    for (association, own) in associations.iter().zip(own) {
        assert_eq!(association.seen(), *own);
        association.exchange(&SMALL).expect("all that was sent");
    }
    sleep(PROBED);
    for association in associations {
        association.exchange(&[much]).expect("all that was sent");
    }
}

fn at(addresses: &[IpAddr], port: u16) -> Vec<SocketAddr> {
    let asked = addresses.iter().map(|address| (*address, port).into());
    asked.collect()
}

#[test]
fn containers_of_two_hosts_send_each_other_much() {
    kernel::load("sctp");
    let pair = Pair::start().expect("a pair");
    let server = SctpServer::start(pair.two.namespace(), PORT).expect("a server");

    for address in pair.targets() {
        let association = begin(&server, pair.one.namespace(), (address, PORT).into());
        association.exchange(&SMALL).expect("all that was sent");
        association.exchange(&[LARGE]).expect("all that was sent");
    }
}

#[test]
fn a_service_is_asked_for_much_by_its_virtual_addresses() {
    let scene = Scene::start(Wiring::default());
    let (service, server) = scene.serve("echo", THROUGH, &[]);
    let vips = service.vips(NEAR, BLUE).expect("virtual addresses");
    assert_eq!(vips.len(), 2, "{vips:?}");

    let client = (scene.client.namespace(), &scene.addresses[..]);
    check_associations(&server, client, &at(&vips, PORT), LARGE);
}

#[test]
fn published_ports_are_asked_for_much_from_outside() {
    let scene = Scene::start(Wiring::default());
    let (_through, through) = scene.serve("through", THROUGH, &[]);
    let (_direct, direct) = scene.serve("direct", DIRECT, &["--opt", "dsr"]);
    let (client, own) = scene.outside();

    for (server, port) in [(&through, THROUGH), (&direct, DIRECT)] {
        for place in [NEAR, TASKS] {
            let asked = at(&addresses(&scene.swarm[place]), port);
            check_associations(server, (client, &own), &asked, LARGE);
        }
    }
}

/// As with network cards that do not support SCTP.
#[test]
fn what_the_kernel_cuts_and_sums_itself_arrives_as_well() {
    let scene = Scene::start(Wiring {
        offloads: Offloads::Off,
        ..Wiring::default()
    });
    for host in scene.swarm.hosts() {
        let sums = ["-K", "eth0", "tx-checksum-sctp", "off"];
        host.namespace().exec("ethtool", &sums).expect("ethtool");
    }
    let (service, server) = scene.serve("echo", THROUGH, &[]);
    let vips = service.vips(NEAR, BLUE).expect("virtual addresses");

    let client = (scene.client.namespace(), &scene.addresses[..]);
    check_associations(&server, client, &at(&vips, PORT), 1_000_000);
    let (client, own) = scene.outside();
    let asked = at(&addresses(&scene.swarm[NEAR]), THROUGH);
    check_associations(&server, (client, &own), &asked, 1_000_000);
}
