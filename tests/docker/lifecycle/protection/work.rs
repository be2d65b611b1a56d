//! What the administrator does with Docker. During a fault, a container may start late or not at all.

use std::time::Duration;

use overlay_tests::{debian::docker::IMAGE, interrupt};

use super::{
    cast::{HOSTS, MANAGER, Member, Net, Party, Rules, TARGET_PORT},
    faults::halt,
    history::Fault,
    record::{Time, now},
    stage::{DIRECT, Stage},
};
use crate::{CLIENT, NAMES, SERVICE};

/// How long a history waits for a container before it goes on.
const START: Duration = Duration::from_secs(8);

/// Docker gives up a call to a frozen agent after 30 s, and then starts the container.
const FROZEN_START: Duration = Duration::from_secs(40);

/// The options that all containers have, and the arguments after the image.
fn arguments(party: Party, image: &str) -> String {
    let (name, mut options, mut subnets) = (party.name(), Vec::new(), Vec::new());
    for net in party.networks() {
        options.push(format!("--network {}", net.name()));
        subnets.push(net.subnet().to_string());
    }
    for (key, value) in party.rules().labels() {
        let value = value.filter(|_| party != Party::Inmate);
        options.extend(value.map(|value| format!("--label {key}={value}")));
    }
    format!(
        "{} --mount type=bind,src=/share/probes,dst=/probes {image} bash /probes/start.sh {name} {CLIENT} {}",
        options.join(" "),
        subnets.join(" ")
    )
}

/// The command that replaces a container.
fn run(Member { party, host }: Member, options: &str) -> String {
    let (name, node) = (party.name(), NAMES[host]);
    let is_copy = matches!(party, Party::Committed | Party::Impostor);
    let arguments = arguments(party, if is_copy { &name } else { IMAGE });
    format!(
        "{{ docker rm --force {name}-{node} 2>/dev/null || true
        docker run --detach --name {name}-{node} --label visitor --env NODE={node} --stop-signal KILL {options} {arguments}; }}"
    )
}

/// Expands to the container of a service's task.
fn task(service: Party) -> String {
    format!("$(docker ps --quiet --filter name=^{})", service.name())
}

/// The script, with a Docker that answers at once.
fn direct(script: &str) -> String {
    format!("export DOCKER_HOST=unix:///run/{DIRECT}; {script}")
}

impl Stage {
    pub(super) fn create_residents(&self) {
        for (net, options) in Net::OURS {
            let (name, subnet) = (net.name(), net.subnet());
            self.scene.sh(MANAGER, &format!(
                "docker network create --driver overlay-ebpf:latest --attachable --subnet {subnet} {options} {name}"
            ));
        }
        for service in Party::RESIDENTS {
            self.create(service);
        }
    }

    /// Needs a task of `Friend` on each host.
    pub(super) fn make_images(&self) {
        let labels = Party::Committed.rules().labels();
        let labels = labels.map(|(key, value)| format!("{key}={}", value.unwrap_or_default()));
        let script = format!(
            "docker commit --pause=false {} impostor
            docker commit --change 'LABEL {}' $(docker create --label visitor {IMAGE}) committed",
            task(Party::Friend),
            labels.join(" ")
        );
        let made = (self.scene.0).on_each(|host| self.scene.0.sh(host, &script).map(drop));
        made.expect("images");
    }

    fn create(&self, service: Party) {
        let (name, arguments) = (service.name(), arguments(service, IMAGE));
        let port = service.published_port();
        let port = port.map(|it| format!("--publish {it}:{TARGET_PORT}/udp"));
        // Each start that is refused takes processor time.
        let is_refused = service == Party::Courier && !self.has_esp;
        let delay = if is_refused {
            "--restart-delay 20s"
        } else {
            ""
        };
        self.scene.await_success(MANAGER, &direct(&format!(
            "docker service rm {name} || true
            {SERVICE} --name {name} --mode global {delay} --env 'NODE={{{{.Node.Hostname}}}}' {} {arguments}",
            port.unwrap_or_default()
        )));
    }

    pub(super) fn deploy(&mut self, service: Party) {
        self.create(service);
        // The tasks of a service that this one replaces may still write.
        self.await_start(&HOSTS.map(|host| service.on(host)), now() + 1.0, START);
    }

    pub(super) fn change(&self, rules: Rules) {
        let options = rules.labels().map(|(key, value)| match value {
            Some(value) => format!("--label-add {key}={value}"),
            None => format!("--label-rm {key}"),
        });
        let update = format!(
            "docker service update --detach --no-resolve-image {} changing",
            options.join(" ")
        );
        self.scene.await_success(MANAGER, &direct(&update));
    }

    pub(super) fn run(&mut self, member: Member) {
        self.launch(member.host, &run(member, ""));
        self.await_start(&[member], now() + 1.0, START);
    }

    /// Runs a container on a host that has no fault.
    pub(super) fn run_surely(&self, member: Member) {
        self.scene.await_success(member.host, &run(member, ""));
    }

    /// Halts the agent as soon as Docker has added the container to its gateway, and so before Docker's last call.
    pub(super) fn ambush(&mut self, member: Member, fault: Fault) {
        let (run, halt) = (run(member, ""), halt(fault));
        self.scene.sh(member.host, &direct(&format!(
            "exec 3< <(timeout 6 ip -oneline monitor link 2>&1); {run} >/dev/null 2>&1 3<&- &
            while read -ru 3 line && [[ $line != [0-9]*'state DOWN'* || $line != *'master docker_gwbridge'* ]]; do :; done
            {halt}"
        )));
        let limit = if fault == Fault::Frozen {
            FROZEN_START
        } else {
            START
        };
        self.await_start(&[member], now() + 1.0, limit);
    }

    pub(super) fn replace(&mut self, member: Member) {
        self.launch(member.host, &format!("docker kill {}", task(member.party)));
        // Docker starts the next task after two seconds.
        self.await_start(&[member], now() + 2.0, START);
    }

    /// `--ip` only spares the wait until Docker's allocation comes round.
    pub(super) fn inherit(&mut self, heir: Member) {
        let (friend, run) = (task(Party::Friend), run(heir, "--ip $address"));
        self.launch(heir.host, &format!(
            "friend={friend}; address=$(docker inspect --format '{{{{.NetworkSettings.Networks.plain.IPAddress}}}}' $friend)
            docker kill $friend; until {run} || ((SECONDS > 10)); do sleep 1; done"
        ));
        self.await_start(&[heir], now() + 2.0, START);
    }

    pub(super) fn remove_visitors(&self) {
        let services = Party::LATE_SERVICES.map(Party::name).join(" ");
        self.launch(MANAGER, &format!("docker service rm {services}"));
        for host in HOSTS {
            let remove = "docker ps --all --quiet --filter label=visitor | xargs --no-run-if-empty docker rm --force";
            self.scene.await_success(host, remove);
        }
    }

    /// The first task that does not find the service `Stranger` and its tasks by name.
    pub(super) fn lacks_names(&self) -> Option<Member> {
        let script = format!(
            "docker exec {} sh -ec 'getent hosts stranger; test $(getent hosts tasks.stranger | wc -l) = {}'",
            task(Party::Friend),
            HOSTS.len()
        );
        let mut hosts = HOSTS.into_iter();
        let host = hosts.find(|host| self.scene.0[*host].sh(&script).is_err());
        host.map(|host| Party::Friend.on(host))
    }

    /// Starts a script that may hang or fail.
    fn launch(&self, host: usize, script: &str) {
        let script = format!("({}) >/dev/null 2>&1 &", direct(script));
        self.scene.sh(host, &script);
    }

    fn await_start(&mut self, members: &[Member], since: Time, limit: Duration) {
        let have_started = interrupt::wait_until(limit, || {
            self.log.read();
            let runs = |member: &Member| self.log.alive_since(since).any(|it| it == *member);
            members.iter().all(runs)
        });
        if !have_started.expect("no interruption") {
            println!("          not all of {members:?} run yet");
        }
    }
}
