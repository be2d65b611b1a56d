//! Common troubles, one after the other. For each, `doctor --all-nodes` names the cause, has the right status, and is content
//! after its own advice. For each that fails it, an alert fires.

use overlay_tests::{interrupt, promtool};
use serde_json::Value;

use self::Verdict::{Fail, Warn};
use crate::{A, AGREED, B, CLIENTS, INTERVAL, NAMES, SERVICE, Scene};

const NETWORK: &str = "docker network create --driver overlay-ebpf:latest";

const ALERTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/alerts.yaml");

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Verdict {
    Warn,
    Fail,
}

/// Its verdict, and parts of its cause and of its advice.
type Finding<'a> = (Verdict, &'a str, &'a str);

#[derive(Debug)]
struct Report {
    has_failed: bool,
    findings: Vec<Value>,
}

impl Report {
    fn of(scene: &Scene) -> Self {
        let printed = scene.sh(
            A,
            "set +e; overlay doctor --all-nodes --format json; echo $?",
        );
        let (checks, status) = printed.rsplit_once('\n').expect("a report");
        let mut findings: Vec<Value> = serde_json::from_str(checks).expect("checks");
        // These hosts have no route to a resolver.
        findings.retain(|it| it["verdict"] != "ok" && it["name"] != "resolvers");
        Self {
            has_failed: status != "0",
            findings,
        }
    }

    fn is_content(&self) -> bool {
        !self.has_failed && self.findings.is_empty()
    }

    fn lists(&self, (verdict, cause, advice): Finding<'_>) -> bool {
        let is_it = |check: &Value| {
            let says = |key: &str, text| check[key].as_str().is_some_and(|it| it.contains(text));
            says("verdict", "fail") == (verdict == Fail)
                && says("detail", cause)
                && says("remedy", advice)
        };
        self.findings.iter().any(is_it)
    }

    /// Whether it lists the finding, and has the status that belongs to it.
    fn has(&self, finding: Finding<'_>) -> bool {
        self.has_failed == (finding.0 == Fail) && self.lists(finding)
    }
}

fn await_report(scene: &Scene, what: &str, is_right: impl Fn(&Report) -> bool) {
    let is_met = interrupt::wait_until(AGREED, || is_right(&Report::of(scene)));
    assert!(
        is_met.expect("no interruption"),
        "{what}: {:#?}",
        Report::of(scene)
    );
}

/// The alerts that would fire if the present metrics of both hosts lasted.
fn alerts(scene: &Scene) -> Vec<String> {
    let pages = [A, B].map(|place| {
        scene
            .0
            .sh(place, "curl --silent --fail 127.0.0.1:9469/metrics")
            .ok()
    });
    promtool::firing(ALERTS.as_ref(), &pages).expect("alerts")
}

fn await_alerts(scene: &Scene, are_expected: bool) {
    let mut firing = Vec::new();
    let is_met = interrupt::wait_until(AGREED, || {
        firing = alerts(scene);
        firing.is_empty() != are_expected
    });
    println!("alerts: {firing:?}");
    assert!(is_met.expect("no interruption"));
}

fn expect(scene: &Scene, finding: Finding<'_>, follow_advice: impl FnOnce()) {
    println!("{finding:?}");
    await_report(scene, finding.1, |it| it.has(finding));
    if finding.0 == Fail {
        await_alerts(scene, true);
    }
    follow_advice();
    await_report(scene, finding.2, Report::is_content);
    await_alerts(scene, false);
}

/// A trouble that one script causes on a host, and another ends.
fn on_host(scene: &Scene, place: usize, cause: &str, finding: Finding<'_>, cure: &str) {
    scene.sh(place, cause);
    expect(scene, finding, || scene.await_success(place, cure));
}

/// Packets that a firewall between the hosts drops.
fn between_hosts(scene: &Scene, packets: &str, finding: Finding<'_>, meanwhile: impl FnOnce()) {
    let nft = |rules: &str| drop(scene.client().exec("nft", &[rules]).expect("rules"));
    nft(&format!(
        "table bridge cloud {{ chain c {{ type filter hook forward priority 0; {packets} drop; }}; }}"
    ));
    expect(scene, finding, || {
        meanwhile();
        nft("delete table bridge cloud");
    });
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn doctor_names_each_and_is_content_after_its_advice() {
    let mut scene = Scene::installed(&NAMES[..=B]);
    for place in [A, B] {
        scene.sh(place, "echo 'metrics: {listen: \":9469\"}' >>/etc/overlay/agent.yaml; systemctl restart overlay-agent");
    }
    scene.0.form_docker_swarm().expect("Docker Swarm");
    scene.sh(A, &format!("{NETWORK} --opt multicast front"));
    scene.await_nodes(A, "a:Active:Leader b:Active:");
    scene.sh(
        A,
        &format!("{SERVICE} --name web --network front --mode global --publish 8080:80 box:1"),
    );
    scene.await_success(A, "overlay service ls | grep 2/2");
    await_report(&scene, "at first", Report::is_content);
    await_alerts(&scene, false);

    a_healthy_cluster_drops_nothing_and_stays_green(&scene);
    explain_names_a_server_on_loopback(&scene);
    mistakes_in_stacks(&scene);
    closed_paths(&scene);
    mistakes_on_hosts(&scene);

    scene.0.power_off(B).expect("a power cut");
    await_report(&scene, "a host that is off", |it| {
        it.lists((Warn, "unreachable: b", "start the host"))
            && it.has((Fail, "not checked: it is down", "`overlay doctor` there"))
    });
    scene.0.power_on(&[B]).expect("a boot");
    await_report(&scene, "after its boot", Report::is_content);
}

fn a_healthy_cluster_drops_nothing_and_stays_green(scene: &Scene) {
    for place in [A, B] {
        let stats: Value = serde_json::from_str(&scene.sh(place, "overlay stats --format json"))
            .expect("counters");
        for count in stats["drops"].as_array().expect("drops") {
            assert_eq!(count["packets"], 0, "{count}");
        }
        scene.await_success(
            place,
            "docker exec $(docker ps --quiet) curl --silent localhost",
        );
    }
    let load = scene.port(B, 8080).load(CLIENTS, INTERVAL);
    scene.sh(
        A,
        &format!("{SERVICE} --name busy --network front --replicas 0 box:1"),
    );
    for replicas in [4, 1, 5, 2] {
        scene.sh(A, &format!("docker service scale --detach busy={replicas}"));
        let is_scaled = || {
            let report = Report::of(scene);
            assert!(report.is_content(), "{report:#?}");
            scene
                .sh(A, "docker service ls --filter name=busy")
                .contains(&format!("{replicas}/{replicas}"))
        };
        assert!(interrupt::wait_until(AGREED, is_scaled).expect("no interruption"));
    }
    scene.sh(A, "docker service rm busy");
    load.stop().expect("requests").assert_answered();
}

/// A command that only waits at a TCP port.
fn server(address: &str, port: u16) -> String {
    format!(
        r#"python3 -S -c 'import signal, socket; s = socket.create_server(("{address}", {port})); signal.pause()'"#
    )
}

fn explain_names_a_server_on_loopback(scene: &Scene) {
    let options = "--name shy --network front --constraint node.hostname==a --publish 8082:81 --entrypoint env";
    scene.sh(
        A,
        &format!("{SERVICE} {options} box:1 {}", server("127.0.0.1", 81)),
    );
    let task = |service| format!("$(docker ps --filter name={service} --format '{{{{.Names}}}}')");
    let (web, shy) = (task("web"), task("shy"));
    for way in [
        format!("{web} {shy}:81"),
        format!("{web} shy:81"),
        format!("{} {}:8082", crate::CLIENT, scene.0.address(A)),
    ] {
        scene.await_success(
            A,
            &format!("overlay explain {way} | grep '^✗.*only listens on 127.0.0.1:81'"),
        );
    }
    scene.sh(
        A,
        &format!("overlay explain {shy} web:80; docker service rm shy"),
    );
}

fn mistakes_in_stacks(scene: &Scene) {
    // The manager has no task there, and so hears of none.
    let on_small = format!("{SERVICE} --network small --constraint node.hostname==b");
    on_host(
        scene,
        A,
        &format!(
            "{NETWORK} --subnet 10.9.0.0/29 small; for name in one two three; do {on_small} --name $name box:1; done"
        ),
        (Fail, "5 of 5 in use in network small", "remove services"),
        "docker service rm three",
    );
    scene.sh(A, "docker service rm one two");
    on_host(
        scene,
        A,
        &format!("{NETWORK} --opt mtu=1400 odd"),
        (
            Warn,
            "the option mtu has no effect",
            "again with the option com.docker.network.driver.mtu",
        ),
        &format!(
            "docker network rm --force odd; {NETWORK} --opt com.docker.network.driver.mtu=1400 odd"
        ),
    );
    on_host(
        scene,
        A,
        &format!("{NETWORK} --opt encrypted=false plain"),
        (
            Warn,
            "Docker's own driver would encrypt",
            "without the option",
        ),
        &format!("docker network rm --force plain; {NETWORK} plain"),
    );
    on_host(
        scene,
        A,
        "docker service update --detach --no-resolve-image --label-add overlay.drain=soon web",
        (Warn, "invalid label overlay.drain", "correct the label"),
        "docker service update --detach --no-resolve-image --label-add overlay.drain=5s web",
    );
    scene.sh(
        B,
        &format!(
            "docker run --detach --network host --entrypoint env box:1 {}",
            server("0.0.0.0", 5432)
        ),
    );
    scene.await_success(B, "ss --listening --tcp --numeric | grep :5432");
    scene.0.expect_port_conflict(5432).expect("a note");
    on_host(
        scene,
        A,
        &format!("{SERVICE} --name db --network front --publish 5432:80 box:1"),
        (
            Fail,
            "service db has taken port 5432/tcp from process",
            "publish a different port",
        ),
        "docker service update --detach --no-resolve-image --publish-rm 80 --publish-add 5433:80 db",
    );
}

fn closed_paths(scene: &Scene) {
    for (packets, finding) in [
        (
            "udp dport 4788",
            (Fail, "(port 4788/udp) is blocked", "open port 4788/udp"),
        ),
        (
            "udp dport 4788 ip length > 1400",
            (Fail, "loses packets of 1500 bytes", "raise the MTU"),
        ),
        (
            "tcp dport 7947",
            (Fail, "port 7947/tcp is blocked", "open port 7947/tcp"),
        ),
        (
            "udp dport { 4788, 7947 }",
            (Fail, "Docker counts b as ready", "open port 7947"),
        ),
    ] {
        between_hosts(scene, packets, finding, || ());
    }
    let cause = "no manager is sending updates";
    between_hosts(
        scene,
        "tcp dport 2378",
        (Fail, cause, "TCP port 2378"),
        || {
            scene.await_success(
                B,
                &format!("journalctl --unit overlay-agent --priority warning | grep '{cause}'"),
            );
            scene.sh(
                B,
                "overlay status --format json | grep '\"kind\": \"managers\"'",
            );
        },
    );
}

fn mistakes_on_hosts(scene: &Scene) {
    let ban = |interface| format!("iptables -I DOCKER-USER -o {interface} -s 203.0.113.9 -j DROP");
    on_host(
        scene,
        B,
        &ban("ovgw"),
        (Fail, "firewall rules do not apply", "docker_gwbridge"),
        &ban("docker_gwbridge"),
    );
    let enable = "overlay-agent enable-plugin";
    on_host(
        scene,
        B,
        "docker plugin disable --force overlay-ebpf:latest",
        (Fail, "is disabled or was removed", enable),
        enable,
    );
    let start = "systemctl start overlay-agent";
    on_host(
        scene,
        B,
        "systemctl stop overlay-agent",
        (Fail, "Docker counts b as ready", start),
        start,
    );
    on_host(
        scene,
        B,
        "mkdir -p /etc/overlay; echo 'audit_intervall: 1m' >>/etc/overlay/agent.yaml",
        (Warn, "audit_intervall", "--check"),
        "sed -i s/intervall/interval/ /etc/overlay/agent.yaml; overlay-agent --check",
    );
}
