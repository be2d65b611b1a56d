//! Hosts with the package and Docker's swarm, where our swarm forms itself and follows Docker's. `cargo xtask test
//! engines` makes the package and the hosts' files, and runs this.

#![forbid(unsafe_code)]
#![expect(clippy::print_stdout, reason = "progress is for a terminal")]

mod abilities;
mod absent_agent;
mod administrator;
mod apps;
mod bridge;
mod dense;
mod deployments;
mod dns_rules;
mod dockers_facts;
mod dockers_needs;
mod documents;
mod gateway;
mod guarding;
mod harmless;
mod host;
mod machine;
mod manual;
mod mesh;
mod migration;
mod names;
mod protection;
mod proxy;
mod recovery;
mod release;
mod repository;
mod rules;
mod secrets;
mod settings;
mod setup;
mod silence;
mod tasks;
mod troubles;
mod typing;
mod ufw;
mod update;
mod worker;

use std::{
    env,
    net::IpAddr,
    path::PathBuf,
    time::{Duration, Instant},
};

use overlay_tests::{
    Binaries, Namespace,
    debian::{
        Booted, DOCKER_TREE,
        docker::{self, ImageStore},
    },
    traffic::Target,
};

const NAMES: [&str; 4] = ["a", "b", "c", "d"];
const A: usize = 0;
const B: usize = 1;
const C: usize = 2;
const D: usize = 3;

/// The program of every container.
const PROGRAM: &[&str] = &[
    "python3",
    "-S",
    "-c",
    include_str!("../containers/answer.py"),
];

/// A client on the switch between the hosts.
const CLIENT: &str = "192.0.2.200";

/// Clients that make a request each `INTERVAL`: two hundred in a second.
const CLIENTS: u32 = 4;
const INTERVAL: Duration = Duration::from_millis(20);

const AGREED: Duration = Duration::from_mins(2);

const SERVICE: &str =
    "docker service create --detach --no-resolve-image --restart-delay 2s --stop-signal KILL";

/// The names of a network and a service on each driver, and the first digit of its published ports.
const DRIVERS: [(&str, &str, u16); 2] = [
    ("dockers", "overlay", 8),
    ("ours", "overlay-ebpf:latest", 9),
];

/// A fixed virtual IP needs a range, which a stack file cannot set.
const DEPLOY: &str = "docker network create --driver overlay-ebpf:latest --internal --subnet 10.0.1.0/24 --ip-range 10.0.1.0/25 app_back
docker stack deploy --detach --resolve-image never --compose-file - app <<END
services:
  web:
    image: box:1
    networks: [back]
    ports: ['8080:80']
    healthcheck: {test: 'curl -sf localhost', interval: 1m, start_period: 2m, start_interval: 500ms}
    deploy:
      replicas: 3
      update_config: {monitor: 1ms}
      labels:
        overlay.publish: 8081:80,from=192.0.2.200 8082:80,from=198.51.100.0/24
        overlay.vip: 10.0.1.250
        overlay.drain: soon
networks:
  back: {external: true, name: app_back}
END";

/// Succeeds if three tasks run, and Docker wants no others.
const SETTLED: &str = "test \"$(docker service ps app_web --format '{{.DesiredState}} {{.CurrentState}}' | \
    cut -d' ' -f1,2 | grep Running | uniq -c | xargs)\" = '3 Running Running'";

fn named(variable: &str) -> PathBuf {
    env::var_os(variable).expect(variable).into()
}

struct Scene(Booted);

impl Scene {
    /// Hosts with Docker, and the package at `/share/overlay.deb`.
    fn boot(names: &[&str]) -> Self {
        Self::boot_from(DOCKER_TREE, names)
    }

    /// `tree` is the environment variable that names the hosts' files.
    fn boot_from(tree: &str, names: &[&str]) -> Self {
        let mut files = docker::files(named("OVERLAY_IMAGE"), None);
        files.push((named("OVERLAY_PACKAGE"), "overlay.deb"));
        let hosts = Booted::for_test(tree, names, &files).expect("hosts");
        let engines = hosts.start_docker(ImageStore::Classic, PROGRAM);
        engines.expect("engines");
        let scene = Self(hosts);
        let address = format!("address add {CLIENT}/24 dev switch");
        scene.client().ip(&[address]).expect("an address");
        scene
    }

    /// Such hosts, set up as the README says.
    fn installed(names: &[&str]) -> Self {
        let scene = Self::boot(names);
        scene.install();
        scene
    }

    fn install(&self) {
        let install = |place| self.0.sh(place, docker::INSTALL_PACKAGE).map(drop);
        self.0.on_each(install).expect("the package");
    }

    fn sh(&self, place: usize, script: &str) -> String {
        let printed = self.0.sh(place, script).expect("success");
        printed.trim().to_owned()
    }

    fn await_success(&self, place: usize, script: &str) {
        let done = self.0.await_success(place, script);
        done.expect("success in time");
    }

    fn await_absence(&self, place: usize, script: &str, text: &str) {
        self.0
            .await_absence(place, script, text)
            .expect("its absence in time");
    }

    fn client(&self) -> Namespace {
        self.0.switch().expect("a switch")
    }

    fn port(&self, place: usize, port: u16) -> Target {
        let address: IpAddr = self.0.address(place).parse().expect("an address");
        Target::http(&self.client(), (address, port).into())
    }

    fn join_docker(&self, place: usize, manager: usize) {
        self.join_docker_as("worker", place, manager);
    }

    fn join_docker_as(&self, role: &str, place: usize, manager: usize) {
        let token = self.sh(manager, &format!("docker swarm join-token --quiet {role}"));
        let (own, manager) = (self.0.address(place), self.0.address(manager));
        let join = format!("docker swarm join --advertise-addr {own} --token {token} {manager}");
        self.sh(place, &join);
    }

    /// Waits until our swarm has just these nodes, and `doctor` finds no difference to Docker's.
    fn await_nodes(&self, manager: usize, nodes: &str) {
        let listed =
            "overlay node ls --format '{{.Hostname}}:{{.Availability}}:{{.ManagerStatus}}'";
        self.await_success(
            manager,
            &format!("{listed} >&2; test \"$({listed} | xargs)\" = '{nodes}'"),
        );
        let agreed = self.0.await_no_finding(manager, "Docker's swarm");
        agreed.expect("no difference");
    }
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn dockers_and_apts_commands_are_enough_and_no_request_fails() {
    let scene = Scene::installed(&NAMES);
    let address = scene.0.address(A);
    scene.sh(A, &format!("docker swarm init --advertise-addr {address}"));
    scene.join_docker(B, A);
    scene.join_docker(C, A);

    scene.sh(A, DEPLOY);
    scene.await_success(A, SETTLED);
    scene.await_nodes(A, "a:Active:Leader b:Active: c:Active:");
    for place in [A, B, C] {
        let port = scene.port(place, 8080);
        port.await_answer(AGREED).expect("an answer");
    }
    labels_have_their_effect(&scene);
    scene.sh(
        C,
        "ip netns add box; overlay attach --network app_back --name box --netns /run/netns/box",
    );
    let reaches_web = "ip netns exec box curl --silent --max-time 3 http://10.0.1.250";
    scene.await_success(C, reaches_web);

    let load = scene.port(B, 8080).load(CLIENTS, INTERVAL);
    let mut phases = vec![(Instant::now(), "a node joins")];
    scene.join_docker(D, A);
    scene.port(D, 8080).await_answer(AGREED).expect("an answer");

    phases.push((Instant::now(), "the manager role moves"));
    scene.sh(A, "docker node promote b");
    scene.await_success(B, "docker node demote a");
    scene.await_nodes(B, "a:Active: b:Active:Leader c:Active: d:Active:");

    phases.push((Instant::now(), "a node is drained"));
    scene.await_success(B, "docker node update --availability drain c");
    scene.await_success(B, SETTLED);
    scene.await_success(C, "test -z \"$(docker ps --quiet)\"");
    scene.await_nodes(B, "a:Active: b:Active:Leader c:Drain: d:Active:");

    scene.await_success(C, reaches_web);
    phases.push((Instant::now(), "a node is removed"));
    scene.sh(C, "docker swarm leave");
    scene.await_success(B, "docker node rm c");
    scene.await_nodes(B, "a:Active: b:Active:Leader d:Active:");
    scene.await_success(
        C,
        "overlay status | grep 'not part of a cluster: run .overlay setup. on a manager'",
    );
    scene.sh(C, "overlay node ls 2>&1 | grep 'joins automatically'");
    // curl could not connect, or got no answer in time.
    scene.sh(
        C,
        &format!("{reaches_web} || status=$?; [[ $status == 7 || $status == 28 ]]"),
    );

    phases.push((Instant::now(), "the package is installed again"));
    for place in [A, B, D] {
        scene.sh(
            place,
            "apt-get install --yes --reinstall /share/overlay.deb",
        );
    }
    phases.push((Instant::now(), "the service changes its network"));
    scene.sh(
        B,
        "docker network create --driver overlay-ebpf:latest front
        docker service update --quiet --no-resolve-image --label-rm overlay.vip --network-add front \
            --network-rm app_back app_web",
    );
    let record = load.stop().expect("requests");
    let failures = record.failures().map(|attempt| {
        let (began, phase) = phases
            .iter()
            .rfind(|(at, _)| *at <= attempt.ended())
            .unwrap_or(&phases[0]);
        let after = attempt.ended().saturating_duration_since(*began);
        format!("{after:?} after {phase}: {attempt:?}")
    });
    assert_eq!(failures.collect::<Vec<_>>(), [""; 0]);
    assert!(record.attempts().len() > 1000);

    scene.await_absence(B, "docker network ls", "overlay-ebpf-join");
    let networks = scene.sh(B, "docker network inspect $(docker network ls --quiet)");
    assert!(!networks.contains("SWMTKN"), "{networks}");
    a_network_that_is_made_again_works_at_once(&scene);

    scene.join_docker(C, B);
    scene.await_nodes(B, "a:Active: b:Active:Leader c:Active: d:Active:");
    scene.port(C, 8080).await_answer(AGREED).expect("an answer");
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn a_swarm_that_was_formed_by_hand_moves_from_the_plugin_to_the_package_and_follows_docker() {
    let programs = Binaries::find().expect("programs");
    move_from_plugin("OVERLAY_PLUGIN", programs, a_ban_holds);
}

mod earlier_plugin {
    use super::{Binaries, move_from_plugin};

    #[test]
    #[ignore = "`cargo xtask test package` makes the earlier release"]
    fn a_swarm_moves_from_it_to_the_package_and_follows_docker() {
        let programs = Binaries::former().expect("the earlier release");
        move_from_plugin("OVERLAY_FORMER_PLUGIN", programs, |_| {});
    }
}

/// The plugin has the agent inside, and `variable` names it. `check` runs before the move.
fn move_from_plugin(variable: &str, programs: Binaries, check: fn(&Scene)) {
    let scene = Scene::boot(&NAMES[..=B]);
    for (path, name) in [(programs.cli, "overlay"), (named(variable), "plugin")] {
        scene.0.share(&path, name).expect("a copy");
    }
    for place in [A, B] {
        scene.sh(place, docker::ENABLE_PLUGIN);
    }
    scene.0.form_docker_swarm().expect("Docker's swarm");
    scene.0.form_swarm().expect("our swarm");
    scene.sh(
        A,
        "docker network create --driver overlay-ebpf:latest front
        docker service create --quiet --no-resolve-image --name web --network front --replicas 2 \
            --publish 8080:80 --update-monitor 1ms box:1",
    );
    scene.await_success(A, "overlay service ls | grep 2/2");
    scene.port(B, 8080).await_answer(AGREED).expect("an answer");
    let nodes = scene.sh(A, "overlay node ls --quiet");
    check(&scene);

    let load = scene.port(B, 8080).load(CLIENTS, INTERVAL);
    for place in [A, B] {
        scene.sh(
            place,
            "rm /usr/bin/overlay; apt-get install --yes /share/overlay.deb",
        );
        scene.await_success(place, "overlay endpoint ls | grep web");
    }
    scene.await_success(A, "overlay service ls | grep 2/2");
    load.stop().expect("requests").assert_answered();
    scene.sh(A, "docker service scale --detach web=3");
    scene.await_success(A, "overlay service ls | grep 3/3");
    assert_eq!(scene.sh(A, "overlay node ls --quiet"), nodes);

    scene.sh(A, "docker node update --availability pause b");
    scene.await_success(A, "overlay doctor | grep 'node b has the availability'");
    scene.sh(A, "docker node update --availability active b");
    scene.sh(A, "overlay swarm update --follow-docker");
    scene.await_success(A, "overlay node inspect b | grep overlay.docker");
    scene.sh(A, "docker node update --availability pause b");
    scene.await_nodes(A, "a:Active:Leader b:Pause:");
}

fn a_ban_holds(scene: &Scene) {
    let request = format!("curl --max-time 1 {}:8080", scene.0.address(B));
    let ban = format!("DOCKER-USER --source {} --jump DROP", scene.0.address(A));
    scene.sh(B, &format!("iptables --insert {ban}"));
    scene.await_success(
        A,
        &format!("status=0; {request} || status=$?; test $status = 28"),
    );
    scene.sh(B, &format!("iptables --delete {ban}"));
    scene.await_success(A, &request);
}

fn labels_have_their_effect(scene: &Scene) {
    let allowed = scene.port(B, 8081);
    allowed.await_answer(AGREED).expect("an answer");
    scene.await_success(A, "overlay service ls | grep 8082");
    assert!(
        !scene
            .port(B, 8082)
            .request()
            .expect("a request")
            .is_answered()
    );
    for command in ["doctor", "service ls 2>&1"] {
        let named = "grep 'service app_web: invalid label overlay.drain'";
        scene.await_success(A, &format!("overlay {command} | {named}"));
    }
}

fn a_network_that_is_made_again_works_at_once(scene: &Scene) {
    scene.await_success(B, "docker network rm app_back");
    scene.await_absence(B, "docker network ls", "app_back");
    scene.sh(
        B,
        "docker network create --driver overlay-ebpf:latest --subnet 10.0.1.0/25 app_back
        timeout 60 docker service create --quiet --no-resolve-image --name once --network app_back \
            --restart-condition none --update-monitor 1ms box:1",
    );
}
