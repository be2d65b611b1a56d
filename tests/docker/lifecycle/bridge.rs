//! The host's firewall sees the routing mesh at Docker's bridge, and at the address of Docker's own.

use std::{
    io::{Read as _, Write as _},
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use crate::{A, AGREED, B, CLIENT, NAMES, PROGRAM, SERVICE, Scene};

/// The ports of our services, whose tasks are on the first host and on the second.
const OURS: [u16; 2] = [8509, 8510];

/// Succeeds once the agent has Docker's front address.
const IS_SHARED: &str = "nft list chain ip overlay published | grep 'dnat to 172.18.0.2'";

impl Scene {
    /// Without IPVS, Docker writes no rules for its routing mesh. These are those of Docker 28, whose masquerading also covers the
    /// bridge's containers. A server in the sandbox stands for IPVS and the task, and calls itself `name`.
    pub(crate) fn imitate_dockers_mesh(&self, name: &str, ports: &[u16]) {
        let sandbox = "nsenter --net=/run/docker/netns/ingress_sbox";
        self.await_success(A, &format!("{sandbox} ip address | grep 172.18.0.2/"));
        self.sh(A, &format!(
            "cat >/share/answer.py <<'END'\n{}END
            docker run --detach --privileged --network none --hostname {name} --volume /run/docker/netns:/run/docker/netns \
                --volume /share:/share box:1 {sandbox} python3 -S /share/answer.py
            for protocol in tcp udp; do {sandbox} iptables -t nat -A PREROUTING -p $protocol -j REDIRECT --to-ports 80; done",
            PROGRAM[3]
        ));
        self.sh(A, &format!(
            "iptables -t nat -N DOCKER-INGRESS; iptables -N DOCKER-INGRESS
            for chain in PREROUTING OUTPUT; do iptables -t nat -I $chain -m addrtype --dst-type LOCAL -j DOCKER-INGRESS; done
            iptables -I DOCKER-FORWARD -j DOCKER-INGRESS || iptables -I FORWARD 2 -j DOCKER-INGRESS
            iptables -t nat -I POSTROUTING -m addrtype --src-type LOCAL -o docker_gwbridge -d 172.18.0.2 -j MASQUERADE
            sysctl net.ipv4.conf.docker_gwbridge.route_localnet=1
            for port in {}; do for protocol in tcp udp; do
                iptables -t nat -I DOCKER-INGRESS -p $protocol --dport $port -j DNAT --to-destination 172.18.0.2:$port
                iptables -I DOCKER-INGRESS -p $protocol --sport $port -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT
                iptables -I DOCKER-INGRESS -p $protocol --dport $port -j ACCEPT
            done; done",
            ports.iter().map(u16::to_string).collect::<Vec<_>>().join(" ")
        ));
    }

    fn at(&self, port: u16) -> SocketAddr {
        let address: IpAddr = self.0.address(A).parse().expect("an address");
        (address, port).into()
    }

    /// What the client on the switch gets from a port of the first host; empty without an answer.
    fn answer_at(&self, port: u16) -> String {
        let mut answer = String::new();
        if let Ok(mut stream) = self.client().connect(self.at(port), Duration::from_secs(2)) {
            stream.write_all(b"GET /").expect("sent");
            stream.read_to_string(&mut answer).expect("an answer");
        }
        answer.lines().last().unwrap_or_default().to_owned()
    }
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn the_routing_mesh_passes_the_rules_for_dockers() {
    let scene = Scene::installed(&NAMES[..=B]);
    scene.require_docker(28);
    scene.0.form_docker_swarm().expect("Docker Swarm");
    scene.sh(A, "docker network create --driver overlay-ebpf:latest ours");
    for (port, host) in OURS.into_iter().zip(NAMES) {
        scene.sh(A, &format!(
            "{SERVICE} --name on-{host} --hostname task --network ours --constraint node.hostname=={host} --publish {port}:80 box:1"
        ));
    }
    for port in OURS {
        scene.port(A, port).await_answer(AGREED).expect("an answer");
    }
    scene.await_success(A, IS_SHARED);

    // As with `overlay.publish`, Docker has no rules for the ports at first.
    rules_hold(&scene);
    scene.imitate_dockers_mesh("sandbox", &[8508, OURS[0], OURS[1]]);
    scene.port(A, 8508).await_answer(AGREED).expect("an answer");
    rules_hold(&scene);
    scene.sh(A, "overlay doctor");

    connections_outlive_a_new_front_address(&scene);
    containers_do_not_reach_the_hosts_loopback(&scene);
    an_upgrade_stops_where_a_rule_would_lapse(&scene);
}

fn rules_hold(scene: &Scene) {
    let answers = || OURS.map(|port| scene.answer_at(port));
    let of_task = format!("task {CLIENT}");
    for ban in [
        "filter DOCKER-USER -i eth0 -o docker_gwbridge -j REJECT",
        "filter DOCKER-USER -d 172.18.0.2 -p tcp --dport 8509:8510 -j REJECT",
        "nat PREROUTING -i eth0 -p tcp --dport 8509:8510 -j REDIRECT --to-ports 9",
    ] {
        assert_eq!(answers(), [of_task.as_str(); 2]);
        let change = |verb| scene.sh(A, &format!("iptables -t {}", ban.replacen(' ', verb, 1)));

        change(" -I ");

        assert_eq!(answers(), [""; 2], "{ban}");
        change(" -D ");
    }
    let own = scene.0.address(A);
    for port in OURS {
        scene.sh(A, &format!(
            "ask='curl --silent --max-time 5'; $ask 127.0.0.1:{port} | grep task
            for network in bridge docker_gwbridge; do docker run --rm --network $network box:1 $ask {own}:{port} | grep task; done"
        ));
    }
}

/// An agent that finds its gateway beside the bridge, as after 0.7.0, first has a front address of its own, and then Docker's.
fn connections_outlive_a_new_front_address(scene: &Scene) {
    let open = |port| {
        scene
            .client()
            .connect(scene.at(port), Duration::from_secs(10))
    };
    let streams = [(OURS[0], "task"), (OURS[1], "task"), (8508, "sandbox")]
        .map(|(port, server)| (open(port).expect("a connection"), server));

    scene.sh(
        A,
        "systemctl stop overlay-agent; ip link set ovgw nomaster; systemctl start overlay-agent",
    );
    scene.await_success(
        A,
        "journalctl --unit overlay-agent --invocation 0 | grep front=172.18.0.2",
    );
    scene.sh(A, "overlay repair");

    // Connection tracking must not take them for new ones.
    let strict = "DOCKER-USER -p tcp ! --syn -m conntrack --ctstate NEW,INVALID -j DROP";
    scene.sh(A, &format!("iptables -I {strict}"));
    for (mut stream, server) in streams {
        let mut answer = String::new();
        stream.write_all(b"GET /").expect("sent");
        stream.read_to_string(&mut answer).expect("an answer");
        assert!(
            answer.ends_with(&format!("{server} {CLIENT}\n")),
            "{answer}"
        );
    }
    scene.sh(A, &format!("iptables -D {strict}"));

    // The next agent begins with that address.
    scene.sh(A, "systemctl restart overlay-agent; overlay repair");
    let journal = scene.sh(A, "journalctl --unit overlay-agent --invocation 0");
    assert!(!journal.contains("front="), "{journal}");
}

fn containers_do_not_reach_the_hosts_loopback(scene: &Scene) {
    scene.sh(A, "docker run --detach --network host box:1");
    scene.await_success(A, "curl --silent 127.0.0.1");
    scene.sh(A, "docker run --rm --privileged --network docker_gwbridge box:1 sh -ec '
        curl --silent --max-time 5 172.18.0.1
        echo 1 >/proc/sys/net/ipv4/conf/eth0/route_localnet; ip address flush dev lo; ip route add 127.0.0.0/8 via 172.18.0.1
        if curl --silent --max-time 2 127.0.0.1; then exit 1; else test $? = 28; fi'");
}

fn an_upgrade_stops_where_a_rule_would_lapse(scene: &Scene) {
    let printed = scene.sh(
        A,
        "systemctl stop overlay-agent; ip link set ovgw nomaster
        iptables -I DOCKER-USER -o ovgw -s 203.0.113.9 -j DROP
        if overlay-agent check-upgrade 2>&1; then exit 1; fi",
    );
    let counterpart = r#"add `ip saddr 203.0.113.9 oifname "docker_gwbridge" drop`"#;
    assert!(printed.contains(counterpart), "{printed}");
    scene.sh(A, "iptables -I DOCKER-USER -o docker_gwbridge -s 203.0.113.9 -j DROP; overlay-agent check-upgrade");

    let printed = scene.sh(
        A,
        "ip rule add priority 100 iif ovgw table 7; ip rule add priority 101 iif docker_gwbridge table 8
        if overlay-agent check-upgrade 2>&1; then exit 1; fi",
    );
    assert!(
        printed.contains("priority 100 iif docker_gwbridge"),
        "{printed}"
    );
    scene.sh(
        A,
        "ip rule add iif docker_gwbridge table 7; overlay-agent check-upgrade",
    );
}
