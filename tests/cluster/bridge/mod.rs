//! What software in containers expects of a Linux bridge.

mod addresses;
mod comparison;
mod groups;
mod host;
mod programs;
mod services;

use std::{
    net::{IpAddr, SocketAddr, UdpSocket},
    time::Duration,
};

use overlay_tests::{
    Container, Counters, Namespace, Swarm, container::Attached, interrupt, swarm::await_reply,
};

const BLUE: &str = "blue";
const PORT: u16 = 7000;

/// Nobody's addresses in [`BLUE`].
const FLOATING: [&str; 2] = ["10.1.0.200", "fd00:1::ffff:200"];

/// How long the nodes may need to agree on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(20);

/// How long to wait for a datagram.
const QUIET_PERIOD: Duration = Duration::from_millis(300);

/// A swarm with the network [`BLUE`], which has both families and these options.
fn swarm(hosts: &[&str], options: &[&str]) -> Swarm {
    let swarm = Swarm::start(hosts, 1).expect("a swarm");
    let fixed = format!(
        "--ipv6 --subnet 10.1.0.0/24 --subnet fd00:1::/64 --aux-address v4={} --aux-address v6={}",
        FLOATING[0], FLOATING[1]
    );
    let mut arguments: Vec<&str> = fixed.split(' ').collect();
    arguments.extend(options.iter().flat_map(|option| ["--opt", option]));
    swarm.network(BLUE, &arguments).expect("a network");
    swarm
}

/// A container on [`BLUE`].
struct Member {
    container: Container,
    eth0: Attached,
}

impl Member {
    fn new(swarm: &Swarm, place: usize, name: &str, options: &[&str]) -> Self {
        let (container, eth0) = swarm
            .guest_with(place, BLUE, name, options)
            .expect("an endpoint");
        Self { container, eth0 }
    }

    fn namespace(&self) -> &Namespace {
        self.container.namespace()
    }

    fn v4(&self) -> IpAddr {
        self.eth0.addresses()[0]
    }

    /// Runs lines of `ip` commands.
    fn ip(&self, lines: &str) {
        let lines: Vec<&str> = lines.lines().collect();
        self.namespace().ip(&lines).expect("ip");
    }

    fn await_reply(&self, to: IpAddr) {
        await_reply(&self.container, to, TIMEOUT).expect("a reply");
    }
}

fn address(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

/// A socket for both families.
fn socket(namespace: &Namespace, port: u16) -> UdpSocket {
    namespace.udp(("::", port), QUIET_PERIOD).expect("a socket")
}

/// The senders of datagrams, until none comes for a while.
fn senders(socket: &UdpSocket) -> Vec<IpAddr> {
    let received = std::iter::from_fn(|| socket.recv_from(&mut [0; 64]).ok());
    received.map(|(_, from)| from.ip().to_canonical()).collect()
}

/// The name of the [`overlay_tests::traffic::UdpServer`] that answers at an address.
fn answerer(namespace: &Namespace, at: IpAddr) -> Option<String> {
    let socket = socket(namespace, 0);
    socket.send_to(b"", SocketAddr::new(at, PORT)).ok()?;
    answer(&socket)
}

fn answer(socket: &UdpSocket) -> Option<String> {
    let mut room = [0; 64];
    let length = socket.recv(&mut room).ok()?;
    Some(String::from_utf8_lossy(&room[..length]).into_owned())
}

#[track_caller]
fn eventually(what: &str, condition: impl FnMut() -> bool) {
    interrupt::eventually(TIMEOUT, what, condition);
}

/// What each host counts while `action` runs.
fn counted<const N: usize>(swarm: &Swarm, action: impl FnOnce()) -> [Counters; N] {
    let hosts = std::array::from_fn(|place| &swarm[place]);
    let action = || {
        action();
        Ok(())
    };
    Counters::during(hosts, action).expect("counters")
}

/// What `doctor` says under this name on the first host, or nothing.
fn finding(swarm: &Swarm, name: &str) -> String {
    let checks = swarm[0].overlay_json(&["doctor"]).expect("no failure");
    let checks = checks.as_array().expect("a list").iter();
    let named = checks.filter(|check| check["name"] == name);
    named.map(ToString::to_string).collect()
}
