//! Two hosts with Docker and an agent, in one swarm, and their containers.

use std::{env, time::Duration};

use anyhow::{Context as _, Result};
use overlay_tests::{
    Binaries,
    debian::{
        Booted, DOCKER_TREE, Hosts,
        docker::{self, ImageStore},
    },
    process,
};
use serde::{Deserialize, Serialize};

/// The manager's host, and the other one.
pub(crate) const A: usize = 0;
pub(crate) const B: usize = 1;

const NAMES: [&str; 2] = ["a", "b"];

/// The tests of Docker's swarm have the other one.
const STORE: ImageStore = ImageStore::Classic;

/// How long a container may take to start its program and to be found: less than the periodic exchange of tables, which
/// would make up for a lost announcement.
const FOUND: Duration = Duration::from_secs(10);

/// The program of every container.
const ANSWER: &str = include_str!("answer.py");

/// Removes all containers, and what networks are only Docker's.
const CLEAR: &str = "docker ps --all --quiet | xargs --no-run-if-empty docker rm --force
    docker network prune --force";

/// Succeeds if no container has left anything: no interface, endpoint or entry of a map.
const NOTHING_LEFT: &str =
    "links=$(ip -brief link show type veth); endpoints=$(overlay endpoint ls --quiet)
    if grep -E '^o[cv][0-9a-f]{9}' <<<$links; then false; fi
    test -z \"$endpoints\"; overlay doctor";

/// The hosts that all tests share.
#[derive(Deserialize, Serialize)]
pub(crate) struct Scene {
    pub(crate) hosts: Hosts,
    /// The version of the engines.
    pub(crate) docker: String,
}

impl Scene {
    pub(crate) fn boot() -> Result<(Self, Booted)> {
        let image = env::var_os("OVERLAY_IMAGE").context("OVERLAY_IMAGE is not set")?;
        let files = docker::files(image.into(), Some(Binaries::find()?));
        let booted = Booted::for_test(DOCKER_TREE, &NAMES, &files)?;
        booted.start_agents()?;
        booted.start_docker(STORE, &["python3", "-S", "-c", ANSWER])?;
        let scene = Self {
            hosts: Hosts::clone(&booted),
            docker: booted.describe_docker()?,
        };
        Ok((scene, booted))
    }

    /// Changes Docker's configuration, which it reads when it starts.
    pub(crate) fn configure_docker(&self, place: usize, live_restore: bool) {
        let changed = self.hosts.configure_docker(place, STORE, live_restore);
        changed.expect("a configuration");
    }

    /// Sets the link between the hosts `up` or `down`.
    pub(crate) fn set_link(&self, state: &str) {
        let switch = self.hosts.switch().expect("a switch");
        let port = format!("to-{}", NAMES[B]);
        switch
            .exec("ip", &["link", "set", &port, state])
            .expect("a link");
    }

    /// The address of a host for other hosts.
    pub(crate) fn address(&self, place: usize) -> &str {
        self.hosts.address(place)
    }

    /// Runs a script on a host, and returns what it prints.
    pub(crate) fn sh(&self, place: usize, script: &str) -> String {
        let printed = self.hosts.sh(place, script).expect("success");
        printed.trim_end().to_owned()
    }

    /// Runs a script until it succeeds.
    pub(crate) fn await_success(&self, place: usize, script: &str) {
        self.hosts
            .await_success(place, script)
            .expect("success in time");
    }

    /// Waits until an engine no longer lists a network.
    pub(crate) fn await_removal(&self, place: usize, network: &str) {
        let list = "docker network ls --format '<{{.Name}}>'";
        let is_gone = self
            .hosts
            .await_absence(place, list, &format!("<{network}>"));
        is_gone.expect("its removal");
    }

    /// Waits until `doctor` no longer reports this.
    pub(crate) fn await_no_finding(&self, place: usize, text: &str) {
        self.hosts
            .await_no_finding(place, text)
            .expect("no such finding");
    }

    /// What a command says that must fail.
    pub(crate) fn refusal(&self, place: usize, command: &str) -> String {
        let finished = process::capture(&mut self.hosts[place].command(&["sh", "-c", command]));
        let finished = finished.expect("an end");
        assert!(!finished.status.success(), "{command} succeeds");
        finished.stderr
    }

    /// Makes an attachable network of the swarm, and waits until both engines have it.
    pub(crate) fn network(&self, name: &str, options: &str) {
        let created = self.hosts.create_network(name, options);
        created.expect("a network");
    }

    /// Starts a container that answers requests.
    pub(crate) fn run(&self, place: usize, name: &str, options: &str) -> Container<'_> {
        let run = format!("docker run --detach --name {name} {options} box:1");
        let id = self.sh(place, &run);
        Container {
            scene: self,
            place,
            name: name.to_owned(),
            id: id[..12].to_owned(),
        }
    }

    /// Removes what a test has made, and fails if anything else is left of it.
    pub(crate) fn clear(&self) {
        let cleared = self
            .hosts
            .on_each(|place| self.hosts.sh(place, CLEAR).map(drop));
        cleared.expect("no containers");
        self.sh(A, "overlay network prune --force");
        for place in [A, B] {
            self.await_success(place, NOTHING_LEFT);
            let audit = self.sh(place, "overlay audit");
            assert!(audit.contains(" 0 repaired"), "{audit}");
        }
    }
}

/// A running container.
pub(crate) struct Container<'s> {
    scene: &'s Scene,
    place: usize,
    pub(crate) name: String,
    /// The short identifier, which is also its host name.
    pub(crate) id: String,
}

impl Container<'_> {
    /// Runs a script in the container, and returns what it prints.
    pub(crate) fn sh(&self, script: &str) -> String {
        self.scene.sh(self.place, &self.exec(script))
    }

    /// Its IPv4 address on a network.
    pub(crate) fn address(&self, network: &str) -> String {
        let format = format!("{{{{.NetworkSettings.Networks.{network}.IPAddress}}}}");
        let inspect = format!("docker inspect --format '{format}' {}", self.name);
        self.scene.sh(self.place, &inspect)
    }

    /// Runs a script in the container until it succeeds.
    pub(crate) fn await_success(&self, script: &str) {
        self.scene.await_success(self.place, &self.exec(script));
    }

    fn exec(&self, script: &str) -> String {
        format!("docker exec {} sh -ec '{script}'", self.name)
    }

    /// Waits until the other container answers under its name.
    pub(crate) fn reaches(&self, other: &Self) {
        self.finds(&other.name, other);
    }

    /// Waits until the other container answers under this name or address.
    pub(crate) fn finds(&self, name: &str, other: &Self) {
        let ask = format!(
            "ping -c1 -W2 {name}; curl --silent --max-time 5 http://{name} | grep {}",
            other.id
        );
        let found = self
            .scene
            .hosts
            .await_success_within(FOUND, self.place, &self.exec(&ask));
        found.expect("an answer in time");
    }
}
