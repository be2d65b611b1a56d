//! An underlay that drops, duplicates, delays and reorders packets: containers lose as many packets, but streams,
//! services and the cluster keep working.

use std::net::IpAddr;

use overlay_tests::{
    Binaries, Container, Namespace, Session, Swarm, Wiring, eventually,
    service::resolve,
    swarm::await_reply,
    traffic::{Exchange, ping},
};
use serde_json::Value;

use super::TIMEOUT;

/// Impairs VXLAN packets alone, so that no other packet is counted. Another band of the same qdisc has the rest.
const LOSSY: [&str; 3] = [
    "qdisc add dev PORT root handle 1: prio bands 2 priomap 1 1 1 1 1 1 1 1 1 1 1 1 1 1 1 1",
    "filter add dev PORT parent 1: protocol ip u32 match ip protocol 17 0xff match ip dport 4789 0xffff flowid 1:1",
    "qdisc add dev PORT parent 1:1 handle 10: netem loss 10% delay 2ms 1ms",
];

/// Impairs all packets between hosts; a quarter of them is reordered.
const BAD: &str =
    "qdisc add dev PORT root netem loss 3% duplicate 2% delay 5ms 2ms reorder 25% 50%";

const REQUESTS: u32 = 100;

/// Applies a qdisc to the switch's ports of both hosts.
fn apply_qdisc(switch: &Namespace, how: &[&str]) {
    for port in ["to-a", "to-b"] {
        for line in how {
            let line = line.replace("PORT", port);
            let arguments: Vec<&str> = line.split(' ').collect();
            switch.exec("tc", &arguments).expect("netem");
        }
    }
}

/// The number of packets that the qdiscs dropped.
fn lost_by(switch: &Namespace) -> u64 {
    let printed = switch.exec("tc", &["-s", "-j", "qdisc", "show"]);
    let disciplines: Value =
        serde_json::from_str(&printed.expect("disciplines")).expect("disciplines as JSON");
    let all = disciplines.as_array().expect("a list").iter();
    let losing = all.filter(|discipline| discipline["kind"] == "netem");
    losing
        .map(|discipline| discipline["drops"].as_u64().expect("a number"))
        .sum()
}

/// Two managers, and a service with its task on the second one's host.
struct Scene {
    swarm: Swarm,
    client: Container,
    task: Container,
    address: IpAddr,
    vip: IpAddr,
}

impl Scene {
    fn start() -> Self {
        let session = Session::for_test().expect("a session");
        let binaries = Binaries::find().expect("binaries");
        // Balance each packet, not only connections.
        let lines = "services: {socket_lb: false}\n";
        let names = ["a", "b"];
        let swarm = Swarm::configured(session, Wiring::default(), &names, 2, &binaries, lines);
        let swarm = swarm.expect("a swarm");
        swarm.network("blue", &[]).expect("a network");
        let create = ["service", "create", "--name", "web", "--network", "blue"];
        swarm[0].overlay(&create).expect("a service");
        let (client, _) = swarm.guest(0, "blue", "client").expect("a container");
        let task = Container::new(swarm.session(), "task").expect("a container");
        let eth0 = task.attach(&swarm[1], "blue", &["--service", "web"]);
        let address = eth0.expect("a task").need_v4().expect("an address").into();
        let vip = resolve(&swarm[0], "blue", "web").expect("a virtual address")[0];
        let scene = Self {
            swarm,
            client,
            task,
            address,
            vip,
        };
        let answers = || scene.exchange().tcp_by(vip, &[1]).is_ok();
        eventually(TIMEOUT, "answers", answers);
        scene
    }

    fn exchange(&self) -> Exchange<'_> {
        Exchange::new(self.client.namespace(), self.task.namespace(), self.address)
    }
}

#[test]
fn containers_lose_what_the_underlay_loses_and_streams_and_cluster_hold_over_a_bad_one() {
    let scene = Scene::start();
    let switch = scene.swarm.underlay().switch().expect("a switch");
    apply_qdisc(switch, &LOSSY);

    let count = ping(scene.client.namespace(), scene.address, REQUESTS).expect("a count");

    let lost = count.sent - count.received;
    assert!(lost > 0, "{count:?}");
    assert_eq!(lost, lost_by(switch), "{count:?}");

    apply_qdisc(switch, &["qdisc del dev PORT root", BAD]);
    let exchange = scene.exchange();
    exchange.tcp(&[1, 1000, 300_000]).expect("a stream");
    for _ in 0..3 {
        let seen = exchange.tcp_by(scene.vip, &[1, 100_000]);
        seen.expect("a stream through the service");
    }
    // Both managers must agree on it, and both nodes must learn of it and of each other's endpoint.
    scene.swarm.network("red", &[]).expect("a network");
    let (one, _) = scene.swarm.guest(0, "red", "one").expect("a container");
    let (_two, eth0) = scene.swarm.guest(1, "red", "two").expect("a container");
    let target = eth0.need_v4().expect("an address").into();
    await_reply(&one, target, TIMEOUT).expect("a reply");

    scene.swarm.await_members(2).expect("both are there");
    assert!(lost_by(switch) > 0);
}
