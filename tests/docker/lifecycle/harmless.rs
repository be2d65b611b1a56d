//! The package changes nothing for those who do not use it, even if its agent cannot start.

use std::{collections::BTreeMap, thread, time::Duration};

use overlay_tests::debian::docker;

use crate::{A, AGREED, B, CLIENT, NAMES, SERVICE, Scene};

/// What the host runs before it gets the package. Its ban comes with Docker, and has no rule until then.
const BUSINESS: &str = r#"
    nft 'table inet own { chain in { type filter hook input priority 0; iifname eth0 tcp dport 80 drop; }; }'
    printf 'flush ruleset\n%s\n' "$(nft list table inet own)" >/etc/nftables.conf; systemctl enable nftables
    printf '[Service]\nExecStartPre=-iptables -N DOCKER-USER\nExecStartPre=iptables -I DOCKER-USER -s %s -j DROP\n' $BANNED \
        >/etc/systemd/system/docker.service.d/ban.conf
    systemctl daemon-reload; systemctl restart docker
    docker network create --subnet 172.25.1.0/24 plain
    docker network create --subnet 172.25.2.0/24 --internal internal
    docker network create --subnet 172.25.3.0/24 --opt com.docker.network.bridge.name=shop named
    run() { docker run --detach --restart always --stop-signal KILL --name "$@" box:1; }
    run plain --network plain --ip 172.25.1.2
    run public --network plain --ip 172.25.1.3 --publish 8000:80
    run loopback --network plain --ip 172.25.1.4 --publish 127.0.0.1:8001:80
    run internal --network internal --ip 172.25.2.2
    run named --network named --ip 172.25.3.2
    run server --network host"#;

const CONTAINERS: &str = "172.25.1.2 172.25.1.3 172.25.1.4 172.25.2.2 172.25.3.2";

/// Prints those of its arguments that answer.
const PROBE: &str = r#"for to; do curl --silent --noproxy "*" --max-time 4 --output /dev/null $to && echo $to & done | sort"#;

pub(crate) const TYPO: &str = "echo 'prot: 1' >/etc/overlay/agent.yaml";
pub(crate) const NO_TYPO: &str = ": >/etc/overlay/agent.yaml";

/// Docker waits 30 s for a silent driver.
const OTHERS_WORK: &str =
    "timeout 25 docker volume ls; timeout 25 docker run --rm --volume data:/data box:1 true";

/// Makes a restart of the failing agent come while a removal stops the socket.
const SLOW_STOP: &str = r"cd /etc/systemd/system; mkdir overlay-standby.service.d
    printf '[Service]\nExecStop=/bin/sleep 2\n' >overlay-standby.service.d/slow.conf";

/// What each client reaches.
type Record = BTreeMap<&'static str, String>;

impl Scene {
    fn start_task(&self, name: &str, driver: &str, port: u16) {
        self.sh(A, &format!(
            "docker network create --driver {driver} {name}
            {SERVICE} --name {name} --network {name} --endpoint-mode dnsrr --publish mode=host,published={port},target=80 box:1"
        ));
    }

    /// Waits until the stranger gets an answer at a port of the host.
    fn await_port(&self, port: u16) {
        self.await_success(
            B,
            &format!("curl --max-time 2 {}:{port}", self.0.address(A)),
        );
    }

    fn reached_by(&self, client: &str, targets: &str) -> String {
        let probe = format!("sh -c '{PROBE}' - {targets}");
        let printed = match client {
            "stranger" => self.sh(B, &probe),
            "banned" => self.client().exec("sh", &["-c", &probe]).expect("probes"),
            "host" => self.sh(A, &probe),
            name => self.sh(
                A,
                &format!("docker exec $(docker ps --quiet --filter name=^{name}) {probe}"),
            ),
        };
        printed.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    fn record(&self, targets: &str) -> Record {
        let clients = [
            "stranger", "banned", "host", "plain", "internal", "named", "dockers",
        ];
        thread::scope(|scope| {
            let rows = clients.map(|it| scope.spawn(move || (it, self.reached_by(it, targets))));
            rows.map(|row| row.join().expect("a row")).into()
        })
    }

    fn targets(&self) -> String {
        let (host, outside) = (self.0.address(A), self.0.address(B));
        format!("{CONTAINERS} {outside} {host} {host}:8000 {host}:8001 {host}:8081")
    }

    fn record_of_others(&self) -> Record {
        self.await_port(8081);
        self.await_success(
            A,
            &format!("for to in localhost {CONTAINERS}; do curl --max-time 2 $to; done"),
        );
        self.record(&self.targets())
    }

    /// The record is as before, and our task reaches and is reached by the same as Docker's.
    #[track_caller]
    fn assert_equal_to(&self, before: &Record) {
        self.await_port(8082);
        assert_eq!(&self.record_of_others(), before);
        assert_eq!(self.reached_by("ours", &self.targets()), before["dockers"]);
        for (client, reached) in self.record(&format!("{}:8082", self.0.address(A))) {
            assert_eq!(
                !reached.is_empty(),
                before[client].contains(":8081"),
                "{client}"
            );
        }
    }

    fn reboot_after(&mut self, script: &str) {
        self.sh(A, script);
        self.0.power_off(A).expect("a power cut");
        self.0.power_on(&[A]).expect("a boot");
    }
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn who_reaches_what_never_changes() {
    let mut scene = Scene::boot(&NAMES[..=B]);
    let host = scene.0.address(A).to_owned();
    scene.sh(
        B,
        &format!("docker run --detach --network host box:1; ip route add 172.25.0.0/16 via {host}"),
    );
    scene.sh(
        A,
        &format!("BANNED={CLIENT}{BUSINESS}; docker swarm init --advertise-addr {host}"),
    );
    scene.start_task("dockers", "overlay", 8081);
    let before = scene.record_of_others();
    println!("{before:#?}");
    assert_eq!(before["banned"], scene.0.address(B));
    assert!(
        before["dockers"].contains(scene.0.address(B)) && !before["dockers"].contains("172.25")
    );

    scene.sh(A, docker::INSTALL_PACKAGE);
    scene.start_task("ours", "overlay-ebpf:latest", 8082);
    scene.assert_equal_to(&before);
    let twins = "cat /sys/class/net/ov*/address | sort | uniq --repeated";
    assert_eq!(scene.sh(A, twins), "");

    scene.reboot_after(TYPO);
    scene.sh(A, OTHERS_WORK);
    assert_eq!(scene.record_of_others(), before);
    scene.await_success(
        A,
        "docker service ps --no-trunc ours | grep 'agent cannot start.*prot'",
    );
    scene.sh(A, NO_TYPO);
    scene.assert_equal_to(&before);

    scene.reboot_after(
        r"iptables-save >/etc/rules.v4; mkdir /etc/systemd/system/nftables.service.d
        printf '[Service]\nExecStartPost=iptables-restore /etc/rules.v4\n' >/etc/systemd/system/nftables.service.d/v4.conf",
    );
    scene.assert_equal_to(&before);
    scene.reboot_after(
        "rm -r /etc/systemd/system/nftables.service.d; nft list ruleset >/etc/nftables.conf",
    );
    scene.assert_equal_to(&before);

    scene.sh(A, "docker service rm ours");
    scene.await_success(A, "docker network rm ours");
    scene.sh(A, "apt-get purge --yes overlay");
    assert_eq!(scene.record_of_others(), before);
    let left = scene.sh(A, "nft list ruleset");
    assert!(
        !left.contains("ovgw") && !left.contains("OVERLAY"),
        "{left}"
    );
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn after_a_boot_the_mesh_waits_for_docker_and_its_bans() {
    let mut scene = Scene::installed(&NAMES[..=B]);
    scene.0.form_docker_swarm().expect("Docker's swarm");
    scene.sh(
        A,
        &format!(
            "docker network create --driver overlay-ebpf:latest ours
        {SERVICE} --name web --network ours --publish 8080:80 --constraint node.hostname==b box:1"
        ),
    );
    let port = scene.port(A, 8080);
    port.await_answer(AGREED).expect("an answer");

    scene.reboot_after("systemctl disable docker.service docker.socket");

    scene.await_success(A, "overlay service ls | grep 1/1");
    scene.sh(
        A,
        "overlay doctor | grep 'published ports are closed'; systemctl restart overlay-agent",
    );
    assert!(port.await_answer(Duration::from_secs(5)).is_err());
    scene.sh(A, "systemctl start docker");
    port.await_answer(AGREED).expect("an answer");
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn an_unsuitable_host_keeps_its_docker_and_its_dpkg() {
    let scene = Scene::boot(&NAMES[..=A]);
    scene.sh(A, SLOW_STOP);
    for (unit, setting, reason) in [
        (
            "overlay-agent.service",
            r"[Service]\nSystemCallFilter=~bpf",
            "BPF",
        ),
        (
            "overlay-agent.service",
            r"[Service]\nReadWritePaths=/missing",
            "journalctl",
        ),
        (
            "run-overlay-bpf.mount",
            r"[Mount]\nType=missing",
            "could not mount",
        ),
    ] {
        let directory = format!("/etc/systemd/system/{unit}.d");
        scene.sh(
            A,
            &format!("mkdir {directory}; printf '{setting}\\n' >{directory}/fault.conf"),
        );

        let said = scene.sh(A, "apt-get install --yes /share/overlay.deb 2>&1");

        let refused = scene.sh(
            A,
            "! timeout 25 docker network create --driver overlay-ebpf blue 2>&1",
        );
        for text in [said, refused] {
            assert!(
                text.lines()
                    .any(|it| it.contains("cannot start") && it.contains(reason)),
                "{text}"
            );
        }
        assert_eq!(scene.sh(A, "dpkg --audit"), "");
        scene.sh(A, OTHERS_WORK);
        scene.sh(
            A,
            &format!("apt-get purge --yes overlay 2>&1; rm -r {directory}"),
        );
        assert_eq!(
            scene.sh(
                A,
                "find /run -name 'overlay*' -not -path '/run/systemd/*'; pgrep overlay || true"
            ),
            ""
        );
    }
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn containers_with_a_restart_policy_return_with_the_agent() {
    let mut scene = Scene::boot(&NAMES[..=A]);
    scene.sh(A, "apt-get install --yes /share/overlay.deb");
    scene.0.form_swarm().expect("a cluster");
    scene.0.create_network("blue", "").expect("a network");
    scene.sh(
        A,
        "run() { docker run --detach --restart unless-stopped --stop-signal KILL --network blue --name $@ box:1; }
        run web --publish 8080:80; run stopped; docker stop stopped",
    );
    let state = "/var/lib/overlay/swarm/node.json";
    for (fault, repair) in [
        (TYPO, NO_TYPO),
        // With this one, the agent runs without its networks.
        (
            &format!("cp -a {state} /root; echo '{{\"format\": 99}}' >{state}"),
            &format!("cp /root/node.json {state}"),
        ),
    ] {
        scene.reboot_after(fault);
        scene.sh(
            A,
            "docker inspect --format '{{.State.Error}}' web | grep 'agent cannot start'",
        );

        scene.sh(A, repair);

        scene.port(A, 8080).await_answer(AGREED).expect("an answer");
        assert_eq!(scene.sh(A, "docker ps --format '{{.Names}}'"), "web");
        scene.sh(A, "! systemctl is-active overlay-standby");
    }
}
