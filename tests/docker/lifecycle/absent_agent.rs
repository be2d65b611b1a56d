//! Names and Docker's own networks while an agent is stopped, killed, failing or frozen.

use std::fs;

use crate::{
    A, B, NAMES, SERVICE, Scene,
    harmless::{NO_TYPO, TYPO},
    secrets::STOP_AGENT,
};

pub(crate) const SIGNAL: &str = "systemctl kill --kill-whom main overlay-agent --signal";

/// Runs a command in the task on host b.
const INSIDE: &str = "docker exec $(docker ps --quiet --filter name=near)";

const LOOKED_UP: &str = "far db far.front tasks.far near spread tasks.spread";

/// Keeps systemd from ending a frozen agent.
pub(crate) const NO_WATCHDOG: &str = r"unit=/run/systemd/system/overlay-agent.service.d; mkdir -p $unit
    printf '[Service]\nWatchdogSec=0\n' >$unit/patient.conf; systemctl daemon-reload; systemctl restart overlay-agent";

impl Scene {
    /// Starts the services of [`LOOKED_UP`].
    pub(crate) fn deploy_names(&self) {
        for (name, script) in [
            ("lookups.py", include_str!("lookups.py")),
            ("connected.py", include_str!("connected.py")),
        ] {
            fs::write(self.0.shared(name), script).expect("a script");
        }
        self.sh(A, &format!(
            "docker network create --driver overlay-ebpf:latest front
            {SERVICE} --name far --network name=front,alias=db --constraint node.hostname==a box:1
            {SERVICE} --name near --network front --constraint node.hostname==b --mount type=bind,src=/share,dst=/share box:1
            {SERVICE} --name spread --network front --mode global --endpoint-mode dnsrr box:1"
        ));
        self.await_names();
    }

    pub(crate) fn await_names(&self) {
        self.await_success(
            A,
            "test \"$(docker service ls --format '{{.Replicas}}' | xargs)\" = '1/1 1/1 2/2'",
        );
        self.await_success(
            B,
            &format!("test $({INSIDE} getent ahostsv4 {LOOKED_UP} | grep --count STREAM) = 9"),
        );
    }

    pub(crate) fn answers(&self) -> String {
        self.sh(B, &format!("{INSIDE} bash -o pipefail -ec 'for name in {LOOKED_UP}; do getent hosts $name | sort; done'"))
    }

    /// Each lookup that waits has a socket, and the resolver waits for ten seconds.
    pub(crate) fn assert_no_lookup_fails_during(&self, script: &str) {
        let found = self.sh(
            B,
            &format!(
                "{INSIDE} rm -f /stop; {INSIDE} prlimit --nofile=4096: python3 -S /share/lookups.py {LOOKED_UP} & sleep 1
            {{ {script}; sleep 3; {INSIDE} touch /stop; }} >&2; wait $!"
            ),
        );
        let (count, failed) = found.split_once(' ').expect("two numbers");
        assert_eq!(failed, "0", "of {count} lookups during `{script}`");
        assert_ne!(count, "0");
    }

    /// The TTL tells Docker's answers from the agent's.
    fn await_ttl(&self, seconds: u32) {
        self.await_success(B, &format!("{INSIDE} grep --line-regexp {seconds} /ttl"));
    }
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn names_of_services_outlive_the_agent() {
    let scene = Scene::installed(&NAMES[..=B]);
    scene.0.form_docker_swarm().expect("Docker Swarm");
    scene.deploy_names();
    let before = scene.answers();
    scene.sh(
        B,
        &format!("{INSIDE} sh -c 'python3 -S /share/connected.py >/dev/null 2>&1 &'"),
    );
    scene.await_ttl(2);

    let start = "systemctl start overlay-agent";
    for (fault, repair) in [
        (STOP_AGENT, start),
        (&format!("{SIGNAL} STOP"), &format!("{SIGNAL} CONT")),
        (
            &format!("{TYPO}; {SIGNAL} KILL"),
            &format!("{NO_TYPO}; systemctl restart overlay-agent"),
        ),
    ] {
        scene.assert_no_lookup_fails_during(fault);

        assert_eq!(scene.answers(), before);
        scene.sh(B, &format!("{INSIDE} rm /ttl"));
        scene.await_ttl(2);
        scene.assert_no_lookup_fails_during(repair);
    }
    scene.await_success(
        B,
        "test $(pgrep --count --uid 65534 --exact overlay-dns) = 1",
    );

    // The agent may end a server that hangs, although that has another user.
    scene.assert_no_lookup_fails_during("pkill --signal STOP --exact overlay-dns; sleep 2");
    scene.await_success(
        B,
        "test $(pgrep --count --exact overlay-dns) = 1 && overlay doctor | grep 'after 1 restart'",
    );

    // Without any server, Docker's resolver answers.
    scene.sh(
        B,
        &format!("{STOP_AGENT}; pkill --signal KILL --exact overlay-dns"),
    );
    scene.await_ttl(600);
    assert_eq!(scene.answers(), before);
    scene.assert_no_lookup_fails_during(start);
    scene.await_ttl(2);
    assert_eq!(scene.answers(), before);
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn dockers_networks_do_not_wait_for_a_frozen_agent() {
    let scene = Scene::installed(&NAMES[..=B]);
    for place in [A, B] {
        scene.sh(place, NO_WATCHDOG);
    }
    scene.sh(
        A,
        &format!("docker swarm init --advertise-addr {}", scene.0.address(A)),
    );
    for (name, driver, _) in crate::DRIVERS {
        scene.sh(A, &format!(
            "docker network create --driver {driver} {name}
            {SERVICE} --name {name} --network {name} --mode global --endpoint-mode dnsrr --hostname 'on-{{{{.Node.Hostname}}}}' box:1"
        ));
    }
    let await_talk = |name: &str| {
        scene.await_success(B, &format!("docker exec $(docker ps --quiet --filter name={name}) curl --silent --max-time 2 on-a"));
    };
    scene.await_success(A, "overlay service ls | grep 1/1");
    for place in [A, B] {
        scene.sh(place, &format!("{SIGNAL} STOP"));
    }

    scene.join_docker(B, A);
    await_talk("dockers");
    scene.sh(A, "systemctl restart docker");
    await_talk("dockers");

    for place in [A, B] {
        // Only the tasks on our network may have waited in vain. A dockerd that stops also calls the plugin after removing its socket.
        let calls = "journalctl --unit=docker | grep -E '/(Plugin|NetworkDriver|IpamDriver)[.]' | grep -vE 'CreateNetwork|no such file' || true";
        assert_eq!(scene.sh(place, calls), "");
        scene.sh(place, &format!("{SIGNAL} CONT"));
    }
    await_talk("ours");
    scene.await_success(A, "test $(overlay endpoint ls --quiet | wc --lines) = 1");
}
