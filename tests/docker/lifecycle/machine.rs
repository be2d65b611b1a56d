//! The package's life on a whole server: Debian's kernel, systemd as the first process, AppArmor, ufw, and Docker with IPVS. Its worker
//! has all of that but AppArmor.

use std::time::{Duration, Instant};

use overlay_tests::{
    debian::machine::WholeMachine,
    traffic::{Capture, Target},
};

use crate::{
    A, B,
    documents::{Document, package},
    named,
    ufw::ALLOW,
};

/// The tests' clock may run fifty times as fast as the machine's.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(2);
const STEP_TIMEOUT: Duration = Duration::from_mins(20);

/// It admits ssh and Docker Swarm.
const FIREWALL: &str = "ufw allow 22,2377,7946/tcp; ufw allow 4789,7946/udp; ufw --force enable";

const ALLOW_ESP: &str = "ufw allow from 192.0.2.0/24 proto esp";

/// Its server answers `/` with the container's name, and `/secret` with [`SECRET`].
const IMAGE: &str = "mkdir -p image/{bin,www}; cp busybox image/bin; ln -s busybox image/bin/sh; echo not-for-the-wire >image/www/secret
    tar --create --directory image . | docker import --change 'CMD hostname >/www/index.html; exec httpd -f -h /www' - box:1";

const SECRET: &str = "not-for-the-wire";

/// Prints what AppArmor has denied since the first boot.
const DENIALS: &str =
    "journalctl --output=cat _TRANSPORT=audit + _TRANSPORT=kernel | grep DENIED || true";

/// Prints what the package would leave behind.
const REMAINS: &str = "{ nft list tables; ip -oneline link; cat /proc/mounts; systemctl list-units --all --plain; docker plugin ls
    ls -d /etc/* /var/lib/* /run/*; } | grep -E 'overlay-(agent|docker|ebpf|standby)|^table .* overlay|(etc|lib|run)/overlay\\b|ovgw' || true";

/// A stack with a published port on `a`, and a service on the node `other`.
fn stack(port: u16, other: &str, network: &str) -> String {
    let service = |node| {
        format!(
            "image: 'box:1', stop_signal: KILL, deploy: {{placement: {{constraints: [node.hostname == {node}]}}, update_config: {{monitor: 1ms}}}}"
        )
    };
    format!(
        "cat >stack.yaml <<'END'
services:
  web: {{{}, ports: ['{port}:80']}}
  api: {{{}}}
networks:
  default: {{{network} driver_opts: {{encrypted: 'true'}}}}
END",
        service("a"),
        service(other)
    )
}

/// A request to the virtual IP of a stack's second service.
fn request(stack: &str) -> String {
    format!(
        "docker exec $(docker ps --quiet --filter name={stack}_web) busybox timeout 20 busybox wget -qO- api/secret | grep {SECRET}"
    )
}

struct Servers {
    machine: WholeMachine,
    begun: Instant,
}

impl Servers {
    fn sh(&self, place: usize, script: &str) -> String {
        let printed = self.machine.sh(place, script).expect("success");
        printed.trim().to_owned()
    }

    fn on_both(&self, script: &str) {
        for place in [B, A] {
            self.sh(place, script);
        }
    }

    fn await_success(&self, place: usize, script: &str) {
        let done = self.machine.await_success(place, script);
        done.expect("success in time");
    }

    fn begin(&self, step: &str) {
        println!("{:4} s: {step}", self.begun.elapsed().as_secs());
    }

    fn answering(&self, place: usize, port: u16) -> Target {
        let target = Target {
            timeout: REQUEST_TIMEOUT,
            ..Target::http(
                &self.machine.switch,
                (WholeMachine::address(place), port).into(),
            )
        };
        target.await_answer(STEP_TIMEOUT).expect("an answer");
        target
    }

    /// The stack `shop` answers at both nodes, and its services talk in ESP.
    fn assert_shop_works_on(&self, driver: &str) {
        let present = "docker network inspect --format {{.Driver}} shop_default";
        assert_eq!(self.sh(A, present), driver);
        self.answering(A, 8080);
        self.answering(B, 8080);
        self.await_success(A, &request("shop"));

        let WholeMachine {
            switch, session, ..
        } = &self.machine;
        let capture = Capture::whole(
            switch,
            &WholeMachine::port(B),
            "ip and not port 22",
            10_000,
            session.directory(),
        );
        let capture = capture.expect("a capture");
        self.sh(A, &request("shop"));
        let frames = capture.packets().expect("packets");

        let is_esp = |frame: &&Vec<u8>| frame[23] == 50;
        assert!(frames.iter().filter(is_esp).count() >= 4);
        let is_readable = |frame: &Vec<u8>| String::from_utf8_lossy(frame).contains(SECRET);
        assert!(!frames.iter().any(is_readable));
    }

    fn assert_no_denial(&self) {
        assert_eq!(self.sh(A, DENIALS), "");
        // The control.
        self.sh(
            A,
            "echo 'profile closed {}' | apparmor_parser --replace; ! aa-exec --profile closed cat /etc/hostname",
        );
        self.await_success(A, &format!("({DENIALS}) | grep closed"));
    }
}

#[test]
#[ignore = "`cargo xtask test package` makes the machine"]
fn a_server_upgrades_migrates_reboots_and_uninstalls() {
    let (readme, manual) = (
        Document::read("README.md"),
        Document::read("docs/install.md"),
    );
    let servers = Servers {
        begun: Instant::now(),
        machine: WholeMachine::boot(&named("OVERLAY_MACHINE")).expect("a machine"),
    };
    let copy = |place, variable, name: &str| servers.machine.copy(place, &named(variable), name);
    let deploy = "docker stack deploy --detach --resolve-image never --compose-file stack.yaml";

    servers.begin("a swarm with a stack on Docker's driver");
    servers.sh(A, "cp /usr/bin/busybox .; cp busybox /srv/share");
    servers.sh(B, "cp /share/busybox .; echo nameserver 127.0.0.1 >/etc/resolv.conf; systemctl enable --now docker ufw");
    servers.on_both(&format!("{FIREWALL}; {}; {IMAGE}", manual.says(ALLOW_ESP)));
    let (manager, worker) = (WholeMachine::address(A), WholeMachine::address(B));
    servers.sh(
        A,
        &format!("docker swarm init --advertise-addr {manager} --dispatcher-heartbeat 1m"),
    );
    let token = servers.sh(A, "docker swarm join-token --quiet worker");
    servers.sh(
        B,
        &format!("docker swarm join --advertise-addr {worker} --token {token} {manager}"),
    );
    servers.sh(A, &format!("{}\n{deploy} shop", stack(8080, "b", "")));
    servers.assert_shop_works_on("overlay");
    println!(
        "note: the whole machine had {}",
        servers.sh(
            A,
            "docker info --format 'Linux {{.KernelVersion}} and Docker {{.ServerVersion}}'"
        )
    );

    servers.begin("the earlier release on the manager");
    copy(A, "OVERLAY_FORMER_PACKAGE", "former.deb").expect("a copy");
    servers.sh(A, "apt install ./former.deb; overlay-agent enable-plugin");
    let early = stack(8081, "a", "driver: 'overlay-ebpf:latest',");
    servers.sh(A, &format!("{early}\n{deploy} early"));
    let port = servers.answering(A, 8081);
    servers.await_success(A, &request("early"));
    let load = port.load(1, Duration::from_secs(1));

    servers.begin("the README: an upgrade of the manager, and a new worker");
    for place in [A, B] {
        copy(place, "OVERLAY_PACKAGE", &package()).expect("a copy");
    }
    servers.on_both(&readme.says(&format!("apt install ./{}", package())));
    servers.on_both(&readme.says(ALLOW));
    servers.on_both(&readme.says("overlay setup"));
    load.stop().expect("requests").assert_answered();
    servers.sh(A, &request("early"));
    servers.answering(B, 8081);
    servers.sh(A, "docker stack rm early");

    servers.begin("the migration");
    servers.sh(
        A,
        &format!("{} --yes shop_default", readme.says("overlay migrate")),
    );
    servers.assert_shop_works_on("overlay-ebpf:latest");

    servers.begin("a reboot");
    servers.machine.reboot().expect("a reboot");
    servers.assert_shop_works_on("overlay-ebpf:latest");
    servers.await_success(A, &readme.says("overlay doctor --all-nodes"));
    servers.sh(A, "grep --files-with-matches 'docker-default (enforce)' /proc/[0-9]*/attr/current --no-messages | grep .");
    servers.on_both("ufw status | grep 'Status: active'");
    assert_ne!(servers.sh(B, REMAINS), "");

    servers.begin("the way back, and the removal");
    servers.sh(A, "overlay migrate --back --fast --yes shop_default");
    for place in [B, A] {
        servers.sh(place, &manual.says("overlay-agent disable-plugin"));
        servers.sh(place, &format!(
            "echo overlay overlay/delete-manager-data boolean true | debconf-set-selections; {} --yes",
            manual.says("apt purge overlay")
        ));
    }
    servers.sh(A, &manual.says("docker config rm overlay-ebpf"));
    servers.assert_shop_works_on("overlay");
    for place in [A, B] {
        assert_eq!(servers.sh(place, REMAINS), "");
    }
    servers.on_both("systemctl is-system-running");
    servers.assert_no_denial();
    servers.begin("the end");
}
