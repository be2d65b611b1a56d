//! Networks with `--opt encrypted`: the packets on the underlay, key rotations, and repairs.

mod keys;
mod repair;
mod udp;
mod wire;

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use overlay_tests::{
    Container, Host, Swarm, Wiring, eventually, interrupt,
    swarm::await_reply,
    traffic::{Capture, Exchange, Flood},
};
use serde_json::Value;

/// How long an emulated machine may take to agree on keys, or to notice and repair a change.
const AGREED: Duration = Duration::from_mins(2);

/// Between two requests of a flood.
const INTERVAL: Duration = Duration::from_millis(20);

/// More packets than any test sends.
const LIMIT: u32 = 100_000;

/// The encrypted network.
const SECRET: &str = "secret";

/// A network of both families on two hosts, with a container on each.
struct Scene {
    swarm: Swarm,
    one: Container,
    targets: Vec<IpAddr>,
    two: Container,
}

impl Scene {
    fn start() -> Self {
        Self::on(Swarm::start(&["a", "b"], 1).expect("a swarm"))
    }

    fn on(swarm: Swarm) -> Self {
        let options = "--opt encrypted --ipv6 --subnet 10.9.0.0/24 --subnet fd09::/64";
        let options: Vec<&str> = options.split(' ').collect();
        swarm.network(SECRET, &options).expect("a network");
        let (one, _) = swarm.guest(0, SECRET, "one").expect("a container");
        let (two, eth0) = swarm.guest(1, SECRET, "two").expect("a container");
        let targets = eth0.addresses();
        assert_eq!(targets.len(), 2);
        let scene = Self {
            swarm,
            one,
            targets,
            two,
        };
        scene.await_replies();
        scene.await_settled();
        scene
    }

    fn await_replies(&self) {
        for target in &self.targets {
            await_reply(&self.one, *target, AGREED).expect("a reply");
        }
    }

    /// Waits until both nodes encrypt with keys of the newest generation in use.
    fn await_settled(&self) {
        let generation = self.generation();
        let is_settled = |host: &Host| {
            let status = encryption(host);
            status["generation"] == generation && status["settled"] == 1
        };
        let hosts = &self.swarm.hosts()[..2];
        let agreed = interrupt::wait_until(AGREED, || hosts.iter().all(is_settled));
        let encryption_states: Vec<Value> = hosts.iter().map(encryption).collect();
        assert!(agreed.expect("no interruption"), "{encryption_states:?}");
    }

    fn generation(&self) -> u64 {
        let generation = encryption(&self.swarm[0])["generation"].as_u64();
        generation.expect("a generation")
    }

    fn rotate(&self) {
        let rotated = self.swarm[0].overlay(&["swarm", "keys", "--rotate"]);
        rotated.expect("a rotation");
    }

    fn exchange_messages(&self) {
        for address in &self.targets {
            let exchange = Exchange::new(self.one.namespace(), self.two.namespace(), *address);
            exchange.tcp(&[1, 1000, 300_000]).expect("TCP");
            exchange.udp(&[1, 1000]).expect("UDP");
        }
    }

    fn flood(&self) -> Vec<Flood> {
        let targets = self.targets.iter();
        let start = |target: &IpAddr| Flood::start(self.one.namespace(), *target, INTERVAL);
        targets
            .map(|target| start(target).expect("a flood"))
            .collect()
    }

    /// Captures packets between the first host and the others.
    fn catch(&self, filter: &str) -> Capture {
        self.catch_at(0, filter)
    }

    /// Without the agents' unencrypted probes, which have VNI 0 and carry nothing.
    fn catch_at(&self, place: usize, filter: &str) -> Capture {
        const PROBES: &str =
            "udp port 4789 and ((ip and udp[12:4] = 0) or (ip6 and ip6[52:4] = 0))";
        let filter = &format!("({filter}) and not ({PROBES})");
        let directory = self.swarm.session().directory();
        let host = self.swarm[place].namespace();
        Capture::whole(host, "eth0", filter, LIMIT, directory).expect("a capture")
    }

    /// Captures what one host sends. A capture of what it receives would also show packets that GRO has decrypted.
    fn catch_sent(&self, place: usize, filter: &str) -> Capture {
        let address = self.swarm[place].machine().address();
        self.catch_at(place, &format!("src host {address} and ({filter})"))
    }
}

/// One after the other in the same swarm, as an emulated machine takes long for an agent's first start. The third
/// host is no member.
#[test]
fn an_encrypted_network_is_sealed_repaired_and_given_new_keys() {
    let swarm = Swarm::with(Wiring::default(), &["a", "b", "x"], 2, "");
    let mut scene = Scene::on(swarm.expect("a swarm"));
    wire::an_encrypted_network_shows_esp_alone_and_another_one_stays_plain(&scene);
    wire::overtaken_packets_are_accepted(&scene);
    wire::what_is_replayed_forged_or_sealed_with_another_key_is_refused(&scene);
    doctor_sends_encrypted_packets(&scene);
    wire::multicast_and_floating_addresses_are_sealed_too(&scene);
    wire::a_published_port_of_an_encrypted_network_is_reached_by_esp(&scene);
    repair::what_was_flushed_is_back_by_itself_and_nothing_leaves_readable_meanwhile(&scene);
    keys::a_node_that_was_away_for_three_rotations_has_new_keys_by_itself(&mut scene);
    repair::others_states_stay_when_ours_are_taken_away(&mut scene);
}

#[test]
fn an_encrypted_network_follows_a_node_to_its_new_address() {
    let scene = Scene::start();
    let (host, address) = (&scene.swarm[1], "192.0.2.102");
    let added = format!("address add {address}/24 dev eth0");
    host.namespace().ip(&[added]).expect("an address");

    let moved = host.overlay(&["swarm", "relocate", "--advertise-addr", address]);

    moved.expect("another place");
    eventually(AGREED, "is followed", || {
        let listed = scene.swarm[0].namespace().exec("ip", &["xfrm", "state"]);
        listed.is_ok_and(|listed| listed.contains(&format!("src {address} ")))
    });
    scene.await_replies();
    scene.exchange_messages();
}

fn doctor_sends_encrypted_packets(scene: &Scene) {
    let switch = scene.swarm.underlay().switch().expect("a switch");
    let rules = "table bridge cut { chain c { type filter hook forward priority 0; ip saddr 192.0.2.1 ip protocol esp drop; \
                 ip protocol esp ip length > 1400 drop; }; }";
    switch.exec("nft", &[rules]).expect("a firewall");
    udp::await_diagnosis(
        &scene.swarm[0],
        "ESP (IP protocol 50) is blocked from a to b",
    );
    udp::await_diagnosis(
        &scene.swarm[0],
        "from b to a loses packets of 1500 bytes; those of 1400 arrive",
    );
    switch
        .exec("nft", &["delete table bridge cut"])
        .expect("no firewall");
    udp::await_diagnosis(&scene.swarm[0], "test packets pass to and from b");
}

fn encryption(host: &Host) -> Value {
    host.status().expect("a status")["encryption"].clone()
}

/// SPIs of the states in the host's kernel.
fn states(host: &Host) -> Vec<String> {
    let listed = host
        .namespace()
        .exec("ip", &["xfrm", "state"])
        .expect("states");
    let spis = listed
        .lines()
        .filter_map(|line| line.trim().strip_prefix("proto esp spi "));
    let spis = spis.filter_map(|rest| rest.split_whitespace().next());
    spis.map(str::to_owned).collect()
}

/// The kernel's counters of packets that it could not encrypt or decrypt.
fn failures(host: &Host) -> BTreeMap<String, usize> {
    let counted = host.namespace().exec("cat", &["/proc/net/xfrm_stat"]);
    let counted = counted.expect("statistics");
    let rows = counted.lines().map(|line| {
        let (name, number) = line.split_once(char::is_whitespace).expect("two columns");
        (name.to_owned(), number.trim().parse().expect("a number"))
    });
    rows.filter(|(_, number)| *number > 0).collect()
}
