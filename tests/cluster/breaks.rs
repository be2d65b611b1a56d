//! A running swarm is broken in one way after the other. Traffic works, or `doctor --all-nodes` names the cause; after the
//! repair it is quiet again.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr},
    os::unix::net::{UnixListener, UnixStream},
    path::PathBuf,
    thread,
    time::Duration,
};

use overlay_tests::{
    Container, Host, Service, Swarm, Wiring, eventually, interrupt,
    swarm::{AGREED, await_reply},
};

const BLUE: &str = "blue";

/// A silent node is declared down after some seconds.
const NOTICED: Duration = Duration::from_mins(1);

/// The manager `a` and the worker `b`, with a container each.
struct Scene {
    guests: [(Container, IpAddr); 2],
    swarm: Swarm,
}

impl Scene {
    fn new(configuration: &str) -> Self {
        let swarm = Swarm::with(Wiring::default(), &["a", "b"], 2, configuration).expect("a swarm");
        swarm.network(BLUE, &[]).expect("a network");
        let guests = [(0, "one"), (1, "two")].map(|(place, name)| {
            let (guest, attached) = swarm.guest(place, BLUE, name).expect("a container");
            (guest, attached.addresses()[0])
        });
        let scene = Self { guests, swarm };
        scene.expect_healthy("at first");
        scene
    }

    fn findings(&self) -> Vec<String> {
        let mut findings = self.swarm[0].findings(&["--all-nodes"]).expect("a report");
        // These hosts have no route to one.
        findings.retain(|line| !line.contains(r#""name":"resolvers""#));
        findings
    }

    #[track_caller]
    fn expect_named(&self, cause: &str) {
        let is_named = || self.findings().iter().any(|line| line.contains(cause));
        let is_named = interrupt::wait_until(NOTICED, is_named).expect("no interruption");
        assert!(is_named, "`{cause}` is not among {:#?}", self.findings());
    }

    #[track_caller]
    fn expect_healthy(&self, when: &str) {
        let is_quiet = interrupt::wait_until(NOTICED, || self.findings().is_empty());
        assert!(
            is_quiet.expect("no interruption"),
            "{when}: {:#?}",
            self.findings()
        );
        self.expect_traffic(when);
    }

    fn expect_traffic(&self, when: &str) {
        await_reply(&self.guests[0].0, self.guests[1].1, AGREED).expect(when);
    }

    /// Has the switch drop these packets during `check`.
    fn without(&self, packets: &str, check: impl FnOnce()) {
        self.with_rule(&format!("{packets} drop"), check);
    }

    fn with_rule(&self, rule: &str, check: impl FnOnce()) {
        let switch = self.swarm.underlay().switch().expect("a switch");
        let rules = format!(
            "table bridge cut {{ chain c {{ type filter hook forward priority 0; {rule}; }}; }}"
        );
        switch.exec("nft", &[&rules]).expect("a rule");
        check();
        switch
            .exec("nft", &["delete table bridge cut"])
            .expect("no rule");
        self.expect_healthy(rule);
    }

    /// Keeps the agent of `b` from saving its endpoint during `check`.
    fn without_file(&self, check: impl FnOnce(&PathBuf)) {
        let files = fs::read_dir(self.swarm[1].data_dir().join("endpoints")).expect("endpoints");
        let is_its =
            |file: &PathBuf| fs::read_to_string(file).is_ok_and(|it| it.contains("\"two\""));
        let file = files
            .flatten()
            .map(|it| it.path())
            .find(is_its)
            .expect("its file");
        fs::create_dir(file.with_extension("new")).expect("an obstacle");
        check(&file);
        fs::remove_dir(file.with_extension("new")).expect("no obstacle");
        self.expect_healthy("with the file");
    }
}

const FROM_A: &str = "ip saddr 192.0.2.1";
const FROM_B: &str = "ip saddr 192.0.2.2";

#[test]
fn closed_and_narrow_paths_are_named() {
    let scene = Scene::new("audit_interval: 1h\n");

    for (packets, cause) in [
        ("", "VXLAN (port 4789/udp) is blocked between a and b"),
        (
            FROM_A,
            "(port 4789/udp) is blocked from a to b, in this direction only",
        ),
        (
            FROM_B,
            "(port 4789/udp) is blocked from b to a, in this direction only",
        ),
        (
            &format!("{FROM_A} ip length > 1410"),
            "from a to b loses packets of 1500 bytes; those of 1400 arrive",
        ),
        (
            &format!("{FROM_B} ip length > 1492"),
            "from b to a loses packets of 1500 bytes; those of 1492 arrive",
        ),
    ] {
        scene.without(&format!("{packets} udp dport 4789"), || {
            scene.expect_named(cause);
        });
    }
    for (from, cause) in [
        (FROM_A, "7946/tcp is blocked from a to b"),
        (FROM_B, "7946/tcp is blocked from b to a"),
    ] {
        scene.without(&format!("{from} tcp dport 7946"), || {
            scene.expect_named(cause);
        });
    }
    scene.without(&format!("{FROM_A} ip length > 1400 udp dport 4789"), || {
        scene.expect_named("set the MTU of the interface or the route to 192.0.2.2 to 1400");
        scene.swarm[0]
            .namespace()
            .ip(&["route add 192.0.2.2 dev eth0 mtu 1400"])
            .expect("a route");
        let is_mended = || scene.findings().iter().all(|line| !line.contains("loses"));
        eventually(AGREED, "is mended", is_mended);
        scene.swarm[0]
            .namespace()
            .ip(&["route delete 192.0.2.2"])
            .expect("no route");
    });
}

#[test]
fn closed_ports_of_the_agents_are_named() {
    let scene = Scene::new("");

    for from in [FROM_A, FROM_B] {
        scene.without(&format!("{from} udp dport 7946"), || {
            scene.expect_named("port 7946");
        });
        scene.without(&format!("{from} ip protocol icmp"), || {
            scene.expect_traffic("without ICMP");
        });
    }
    scene.without(&format!("{FROM_A} tcp dport 2377"), || {
        scene.expect_traffic("a worker does not listen");
    });
    scene.without(&format!("{FROM_B} tcp dport 2377"), || {
        scene.expect_named("TCP port 2377");
    });
}

#[test]
fn failures_on_a_worker_are_named_on_the_manager_and_mend_themselves() {
    let scene = Scene::new("audit_interval: 1h\ndatapath: {limits: {endpoints: 4}}\n");
    let (worker, two) = (&scene.swarm[1], &scene.guests[1].0);

    let mut saved = PathBuf::new();
    scene.without_file(|file| {
        worker
            .overlay(&["endpoint", "update", "--allow-from=one", "two"])
            .expect_err("no file");
        scene.expect_named("could not save the rules of endpoint two");
        assert_eq!(
            worker.status().expect("a status")["problems"][0]["kind"],
            "file"
        );
        saved.clone_from(file);
    });
    assert!(
        fs::read_to_string(saved)
            .expect("a file")
            .contains("allow_from")
    );

    let socket = two.namespace().udp("0.0.0.0:0", AGREED).expect("a socket");
    scene.without_file(|_| {
        socket
            .join_multicast_v4(&Ipv4Addr::new(239, 1, 2, 3), &Ipv4Addr::UNSPECIFIED)
            .expect("a group");
        scene.expect_named("could not update the multicast groups of endpoint two");
    });

    let attach = |number| scene.swarm.guest(1, BLUE, &format!("more{number}"));
    let more = [0, 1, 2].map(|number| attach(number).expect("room"));
    let refusal = attach(3).expect_err("no room");
    assert!(format!("{refusal:#}").contains("4 of 4"), "{refusal:#}");
    scene.expect_named("datapath.limits");
    drop(more);
    scene.expect_healthy("with room");

    let policy = "xfrm policy VERB src 192.0.2.2 dst 192.0.2.1 proto udp dport 4789 dir out";
    worker
        .namespace()
        .ip(&[policy.replace("VERB", "add") + " action block"])
        .expect("a policy");
    scene.expect_named("xfrm policies block VXLAN");
    worker
        .namespace()
        .ip(&[policy.replace("VERB", "delete")])
        .expect("no policy");
    scene.expect_healthy("without the policy");

    worker
        .overlay(&["endpoint", "update", "--allow-from=one internte", "two"])
        .expect("a rule");
    scene.expect_named(
        "`internte` in allow-from of container two matches nothing; did you mean `internet`?",
    );
    worker
        .overlay(&["endpoint", "update", "--allow-from-rm", "two"])
        .expect("no rule");
    scene
        .swarm
        .network("red", &["--opt=allow_to=none"])
        .expect("a network");
    scene.expect_named("network red is open, because allow_to has no effect");
    scene.swarm[0]
        .overlay(&["network", "update", "--opt=overlay.allow-to=none", "red"])
        .expect("a rule");
    scene.expect_healthy("with the right words");

    worker
        .namespace()
        .ip(&["link delete ovl-vxlan"])
        .expect("no device");
    scene.expect_healthy("with a new device");
}

fn await_path_problems(host: &Host, count: usize) {
    let listed = || {
        host.status().expect("a status")["problems"]
            .as_array()
            .map_or(0, Vec::len)
    };
    eventually(NOTICED, count, || listed() == count);
}

#[test]
fn a_card_that_spoils_tcp_is_named_and_a_silent_node_gets_no_tick() {
    /// IPv4 and TCP inside VXLAN, and what changes its checksum. Offsets are bits.
    const TCP: &str = "udp dport 4789 @th,224,16 0x0800 @th,312,8 6";
    const SPOIL: &str = "@th,528,16 set 0x1234";
    let scene = Scene::new("audit_interval: 1h\n");

    for (packets, host, other) in [
        (FROM_A, "a", "b"),
        (FROM_B, "b", "a"),
        (&format!("{FROM_B} ip length > 1000"), "b", "a"),
    ] {
        scene.with_rule(&format!("{packets} {TCP} {SPOIL}"), || {
            scene.expect_traffic("a ping");
            scene.expect_named(&format!("on {host}, run `ethtool -K eth0 tx off`"));
            let blamed = format!("on {other}, run");
            assert!(!scene.findings().concat().contains(&blamed));
        });
    }

    let second = scene.swarm[1].namespace();
    let damage = ["link del ovl-probe0", "link set ovl-probe1 down"];
    second.ip(&damage).expect("damage");
    scene.expect_healthy("after a repair");

    // The questions are longer than the gossip's own signs of life.
    scene.without(&format!("{FROM_B} udp dport 7946 ip length > 250"), || {
        scene.expect_named("not tested: the paths to and from b");
    });
}

#[test]
fn paths_are_tested_in_the_background() {
    let scene = Scene::new("audit_interval: 1s\ndatapath: {encap: device}\n");
    let host = scene.swarm[1].namespace();

    // This firewall only sees what the kernel's device gets.
    let rules =
        "table inet cut { chain c { type filter hook input priority 0; udp dport 4789 drop; }; }";
    host.exec("nft", &[rules]).expect("a rule");
    await_path_problems(&scene.swarm[0], 1);
    assert!(
        scene.swarm[0]
            .overlay(&["status"])
            .expect("a status")
            .contains("blocked from a to b")
    );

    host.exec("nft", &["delete table inet cut"])
        .expect("no rule");
    await_path_problems(&scene.swarm[0], 0);
}

#[test]
fn a_rolling_update_gives_no_warning() {
    let scene = Scene::new("audit_interval: 1s\n");
    let mut service = Service::create(&scene.swarm, "web", &["--network", BLUE, "--drain=1s"])
        .expect("a service");
    service.start_tasks(&[0, 1]).expect("tasks");
    service.await_running(2).expect("two tasks");

    thread::scope(|scope| {
        let update = scope.spawn(|| {
            for (number, place) in [0, 1, 0, 1].into_iter().enumerate() {
                service.start_task(place).expect("a task");
                service.task_mut(number).stop().expect("an end");
            }
        });
        while !update.is_finished() {
            assert_eq!(scene.findings(), [""; 0]);
        }
    });
}

#[test]
fn the_driver_gets_its_socket_once_that_is_possible() {
    let mut scene = Scene::new("");
    let host = scene.swarm.host_mut(1);
    let (engine, plugins) = (
        host.data_dir().join("docker.sock"),
        host.data_dir().join("plugins"),
    );
    let driver = plugins.join("overlay.sock");
    drop(UnixListener::bind(&engine).expect("a socket"));
    fs::write(&plugins, "").expect("an obstacle");
    let configuration = format!(
        "docker: {{enabled: true, engine: {}, driver: {}}}\n",
        engine.display(),
        driver.display()
    );
    host.write_swarm_config(&configuration)
        .expect("a configuration");
    host.restart_agent().expect("an agent");
    scene.expect_named("could not listen for Docker");

    fs::remove_file(plugins).expect("no obstacle");

    eventually(NOTICED, "listens", || UnixStream::connect(&driver).is_ok());
    assert!(
        scene
            .findings()
            .iter()
            .all(|line| !line.contains("could not listen"))
    );
}
