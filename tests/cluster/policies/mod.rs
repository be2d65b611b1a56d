//! `allow-from` and `allow-to`, with real packets.

mod changes;
mod downloads;
mod flows;
mod generated;
mod model;
mod probe;
mod restarts;
mod reused;
mod ways;

use std::{net::IpAddr, time::Duration};

use overlay_tests::{Container, Namespace, Swarm, container::Attached, interrupt, process};

use self::probe::{Outcome, Port, Servers};

const BLUE: &str = "blue";
const SUBNETS: [&str; 2] = ["10.1.0.0/24", "fd00:1::/64"];

/// Addresses of the switch between the hosts.
const PUBLIC: &str = "192.0.2.200";
const PRIVATE: &str = "192.168.77.1";
/// An address that every host has.
const HOST_V6: &str = "fd00:9::1";

/// How long the nodes may need to agree on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(20);

/// How long a packet that should not arrive is waited for.
const QUIET: Duration = Duration::from_millis(300);

/// Two hosts with the network [`BLUE`], and servers on them and outside.
struct Scene {
    servers: Vec<Servers>,
    swarm: Swarm,
}

impl Scene {
    /// `options` are those of the network.
    fn new(options: &[&str]) -> Self {
        Self::on(Swarm::start(&["a", "b"], 1).expect("a swarm"), options)
    }

    fn on(swarm: Swarm, options: &[&str]) -> Self {
        let mut arguments = vec!["--ipv6", "--subnet", SUBNETS[0], "--subnet", SUBNETS[1]];
        arguments.extend(options.iter().flat_map(|option| ["--opt", option]));
        swarm.network(BLUE, &arguments).expect("a network");
        let mut scene = Self {
            servers: Vec::new(),
            swarm,
        };
        let addresses = [PUBLIC, PRIVATE].map(|it| format!("address add {it}/24 dev switch"));
        scene.outside().ip(&addresses).expect("addresses");
        scene.servers.push(Servers::start(
            scene.outside(),
            &[PUBLIC, PRIVATE].map(address),
        ));
        for host in scene.swarm.hosts() {
            let lines = [
                format!("route add {PRIVATE} via {PUBLIC}"),
                format!("address add {HOST_V6} dev lo nodad"),
            ];
            host.namespace().ip(&lines).expect("a route");
            scene.servers.push(Servers::start(
                host.namespace(),
                &[host.machine().address(), address(HOST_V6)],
            ));
        }
        scene
    }

    fn outside(&self) -> &Namespace {
        self.swarm.underlay().switch().expect("a switch")
    }

    fn node(&self, place: usize) -> IpAddr {
        self.swarm[place].machine().address()
    }

    fn overlay(&self, place: usize, arguments: &[&str]) -> String {
        self.swarm[place].overlay(arguments).expect("success")
    }

    /// All that a command prints, whether it succeeds or not.
    fn said(&self, place: usize, arguments: &[&str]) -> String {
        let finished = process::capture(&mut self.swarm[place].cli(arguments)).expect("an end");
        finished.stdout + &finished.stderr
    }

    /// Creates a service and returns its VIPs. A name such as `shop_db` makes it part of a stack.
    fn service(&self, name: &str, options: &[&str]) -> Vec<IpAddr> {
        let stack = name
            .split_once('_')
            .map(|(stack, _)| format!("--label=com.docker.stack.namespace={stack}"));
        let mut arguments = vec!["--network", BLUE];
        arguments.extend(stack.as_deref().into_iter().chain(options.iter().copied()));
        overlay_tests::Service::create(&self.swarm, name, &arguments).expect("a service");
        let service = self.swarm[0]
            .overlay_json(&["service", "inspect", name])
            .expect("JSON");
        let vips = service[0]["endpoint"]["virtual_ips"]
            .as_array()
            .expect("VIPs")
            .iter();
        vips.map(|vip| {
            address(
                vip["addr"]
                    .as_str()
                    .and_then(|it| it.split('/').next())
                    .expect("a VIP"),
            )
        })
        .collect()
    }

    fn member(&self, place: usize, name: &str, options: &[&str]) -> Member {
        let (container, eth0) = self
            .swarm
            .guest_with(place, BLUE, name, options)
            .expect("an endpoint");
        Member {
            servers: Servers::start(container.namespace(), &[address("::")]),
            container,
            eth0,
        }
    }
}

/// A container on [`BLUE`].
struct Member {
    servers: Servers,
    container: Container,
    eth0: Attached,
}

impl Member {
    fn namespace(&self) -> &Namespace {
        self.container.namespace()
    }

    fn v4(&self) -> IpAddr {
        self.eth0.addresses()[0]
    }
}

fn address(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

#[track_caller]
fn eventually(what: &str, condition: impl FnMut() -> bool) {
    interrupt::eventually(TIMEOUT, what, condition);
}

/// Waits until a probe has this outcome.
#[track_caller]
fn expect(from: &Namespace, to: IpAddr, port: Port, outcome: Outcome) {
    let mut seen = Vec::new();
    let is_met = interrupt::wait_until(TIMEOUT, || {
        seen = probe::all(from, &[(to, port)]);
        seen == [outcome]
    });
    assert!(
        is_met.expect("not interrupted"),
        "{} to {to} at {port}: {seen:?}",
        from.name()
    );
}
