//! Set-up that most of these tests share.

use std::{net::IpAddr, time::Duration};

use overlay_tests::{
    Container, Service, Swarm, Wiring,
    container::Attached,
    service::{await_service, published},
    traffic::Target,
};

/// The usual network of the tasks.
pub(crate) const BLUE: &str = "blue";

/// Index of the host outside the swarm.
pub(crate) const OUTSIDE: usize = 3;

/// Hosts `a`, `b` and `c` in a swarm, and `x` outside on the same underlay, which carries both families; the network
/// [`BLUE`], with both families too.
pub(crate) fn three_hosts() -> Swarm {
    three_hosts_with("")
}

/// The same with further lines in every agent's configuration.
pub(crate) fn three_hosts_with(lines: &str) -> Swarm {
    let swarm =
        Swarm::with(Wiring::dual(), &["a", "b", "c", "x"], OUTSIDE, lines).expect("a swarm");
    swarm.network(BLUE, &["--ipv6"]).expect("a network");
    swarm
}

/// A service of [`BLUE`] with a task on each of these hosts.
pub(crate) fn web<'s>(swarm: &'s Swarm, options: &[&str], places: &[usize]) -> Service<'s> {
    let mut all = vec!["--network", BLUE];
    all.extend(options);
    let mut service = Service::create(swarm, "web", &all).expect("service create");
    service.start_tasks(places).expect("tasks");
    service
}

/// A client container on [`BLUE`].
pub(crate) fn client(swarm: &Swarm, place: usize) -> (Container, Attached) {
    swarm.guest(place, BLUE, "client").expect("a client")
}

/// Requests of the client to the service's VIP, after the first one was answered.
pub(crate) fn vip_target(service: &Service<'_>, client: &Container, place: usize) -> Target {
    let target = service.asked_by(client, place, BLUE).expect("a VIP");
    await_service(&target).expect("an answer");
    target
}

/// Requests with a timeout of half a second: from the client to the service's VIP, and from outside to port 8080 of
/// the first host.
pub(crate) fn targets_with_short_timeout(
    swarm: &Swarm,
    service: &Service<'_>,
    client: &Container,
) -> [Target; 2] {
    let inside = vip_target(service, client, 0);
    let outside = from_outside(swarm, 0, 8080);
    [inside, outside].map(|target| Target {
        timeout: Duration::from_millis(500),
        ..target
    })
}

/// Makes many requests, of which none may fail, to a service with this many tasks.
pub(crate) fn assert_answered(target: &Target, tasks: usize) {
    let record = target.request_many(200).expect("requests");
    record.assert_answered();
    assert_eq!(record.answers().len(), tasks);
}

/// A host's addresses on the underlay, IPv4 first.
pub(crate) fn addresses(swarm: &Swarm, place: usize) -> Vec<IpAddr> {
    swarm[place].machine().addresses()
}

/// Requests from outside to a port of a host, after the first one was answered.
pub(crate) fn from_outside(swarm: &Swarm, place: usize, port: u16) -> Target {
    let target = Target::http(swarm[OUTSIDE].namespace(), published(&swarm[place], port));
    await_service(&target).expect("an answer");
    target
}

pub(crate) fn pause(time: Duration) {
    overlay_tests::interrupt::pause(time).expect("no interruption");
}
