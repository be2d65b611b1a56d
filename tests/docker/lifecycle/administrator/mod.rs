//! An administrator has a bad day, and uses only Docker's and apt's commands.
//!
//! `OVERLAY_SEED` is the seed of the first generated history, `OVERLAY_STEPS` the length of each.

mod accidents;
mod history;
mod judge;
mod steady;

use std::{fs, mem, path::Path, process::Command, time::Instant};

use overlay_tests::{debian::docker::INSTALL_PACKAGE, interrupt, process, setting::number};

use self::{
    history::{Data, Fault, HOSTS, PORTS, Role, Roles, Secret, Step, generate},
    judge::{RULE, deploy, judge, only_running_tasks_answer, open_tasks, state},
};
use crate::{A, AGREED, B, C, NAMES, Scene};

struct Administrator {
    scene: Scene,
    roles: Roles,
    /// How many stacks were deployed after `old`. The last of them is kept for the next step.
    stacks: usize,
    /// Whether the stacks were not judged since `--force-new-cluster`.
    is_just_forced: bool,
}

impl Administrator {
    fn begin() -> Self {
        let scene = Scene::installed(&NAMES[..HOSTS]);
        scene.0.form_docker_swarm().expect("Docker's swarm");
        scene.sh(A, "docker node promote b");
        scene.sh(A, &deploy("old", "", "'8080:80'"));
        let roles = Roles::FIRST;
        let is_open = || open_tasks(&scene, &roles.members(), "old").map(|it| !it.is_empty());
        assert!(
            interrupt::wait_until(AGREED, || is_open().unwrap_or(false)).expect("no interruption")
        );
        steady::start(&scene);
        // Docker does not know this rule.
        scene.sh(
            A,
            &format!("overlay network update --opt allow-from={RULE} old_ours"),
        );
        assert!(
            interrupt::wait_until(AGREED, || is_open().is_ok_and(|it| !it))
                .expect("no interruption")
        );
        Self {
            scene,
            roles,
            stacks: 0,
            is_just_forced: false,
        }
    }

    fn play(mut self, history: &[Step]) {
        for &step in history {
            let began = Instant::now();
            println!("{:?}: {step:?}", self.roles.0);
            self.take(step);
            self.roles = self.roles.after(step);
            self.remove_former_nodes();
            println!("  took {:.0?}", began.elapsed());
            let (members, managers) = (self.roles.members(), self.roles.with(&[Role::Manager]));
            self.is_just_forced = matches!(step, Step::Force(_) | Step::Restore(_));
            self.check(&members);
            steady::judge(&self.scene, step, &members, &managers);
        }
    }

    /// Judges the old stack, the last one and a new one, on these hosts.
    fn check(&mut self, hosts: &[usize]) {
        let last = (self.stacks > 0).then(|| format!("new{}", self.stacks));
        self.stacks += 1;
        let new = format!("new{}", self.stacks);
        let manager = self.manager(hosts);
        let command = deploy(&new, &format!("allow-from: '{RULE}'"), "");
        // After a forced cluster, Docker 28 sometimes takes itself for no member, and makes no network of its own.
        let first = self.scene.0[manager].sh(&command);
        if first.is_err() {
            let probe = "docker network create --driver overlay probe && docker network rm probe";
            let own = self.scene.0[manager].sh(probe);
            if own.is_err_and(|error| format!("{error:#}").contains("no VNI provided")) {
                println!("note: Docker needs a restart to create its own networks");
                self.scene.sh(manager, "systemctl restart docker");
            }
            self.scene.await_success(manager, &command);
        }
        let stacks: Vec<String> = ["old".to_owned(), new]
            .into_iter()
            .chain(last.clone())
            .collect();
        let began = Instant::now();
        let mut verdict = judge(&self.scene, hosts, &stacks);
        if let (true, Err(error)) = (mem::take(&mut self.is_just_forced), &verdict) {
            println!("note: only our driver works until the workers' dockerd restarts: {error:#}");
            self.restart_workers();
            verdict = judge(&self.scene, hosts, &stacks);
        }
        let delay = verdict.unwrap_or_else(|error| {
            overlay_tests::blame_docker(&format!("{error:#}\n{}", state(&self.scene, hosts)))
        });
        println!(
            "  works after {:.0?}, up to {delay:.0?} after Docker's driver",
            began.elapsed()
        );
        only_running_tasks_answer(&self.scene, manager, hosts);
        if let Some(last) = last {
            self.scene
                .await_success(manager, &format!("docker stack rm {last}"));
        }
    }

    /// After a forced cluster, the gossip of Docker's workers may only look for the lost manager through which they have joined
    /// ("Failed to join memberlist").
    fn restart_workers(&self) {
        for worker in self.roles.with(&[Role::Worker]) {
            // A node that registers just as its heartbeat expires can stay down.
            self.scene.sh(
                worker,
                "systemctl stop docker.socket docker; sleep 20; systemctl start docker",
            );
        }
    }

    fn manager(&self, hosts: &[usize]) -> usize {
        let mut managers = self.roles.with(&[Role::Manager]).into_iter();
        managers.find(|it| hosts.contains(it)).expect("a manager")
    }

    fn node(&self, host: usize) -> String {
        self.scene
            .sh(host, "docker info --format {{.Swarm.NodeID}}")
    }

    fn on_manager(&self, command: &str) {
        self.scene
            .await_success(self.manager(&self.roles.members()), command);
    }

    fn remove_former_nodes(&self) {
        let members = self.roles.members().into_iter();
        let members: Vec<String> = members.map(|host| self.node(host)).collect();
        self.on_manager(&format!(
            "nodes=$(docker node ls --quiet)
            for node in $(grep -vE '{}' <<<$nodes); do
                docker node demote $node || true; docker node rm --force $node
            done",
            members.join("|")
        ));
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Join(host, role) => self.join(host, role),
            Step::Leave(host) => drop(self.scene.sh(host, "docker swarm leave")),
            Step::Remove(host) => {
                self.on_manager(&format!("docker node rm --force {}", self.node(host)));
                self.scene.sh(host, "docker swarm leave --force");
            }
            Step::Promote(host) => {
                self.on_manager(&format!("docker node promote {}", self.node(host)));
                self.scene.await_success(host, "docker node ls");
            }
            Step::Demote(host) => {
                self.on_manager(&format!("docker node demote {}", self.node(host)));
                self.scene
                    .await_success(host, "docker info | grep 'Is Manager: false'");
            }
            Step::PowerCut(hit) => self.cut_power(hit),
            Step::Force(host) => {
                self.lose_managers_but(host);
                self.scene.force(host);
            }
            Step::Restore(host) => self.restore(host),
            Step::Return(host) => {
                self.power_on(&[host]);
                self.scene.await_success(
                    host,
                    "docker swarm leave --force || docker info | grep 'Swarm: inactive'",
                );
            }
            Step::Clone(from, to) => self.clone_disk(from, to),
            Step::Reinstall(host) => {
                self.scene
                    .sh(host, "apt-get purge --yes overlay; rm -rf /var/lib/overlay");
                self.scene.sh(host, INSTALL_PACKAGE);
            }
            Step::LoseDocker(host, fault) => self.lose_docker(host, fault),
            Step::SetBack(host) => self.set_back(host),
            Step::Trial(from, to, data) => self.try_out(from, to, data),
            Step::Rotate(Secret::Tokens) => self.on_manager(
                "docker swarm join-token --rotate worker; docker swarm join-token --rotate manager",
            ),
            Step::Rotate(Secret::Authority) => self.on_manager("docker swarm ca --rotate --quiet"),
            Step::CutLink(host) => self.cut_link(host),
            Step::CutPort(host, port) => self.cut_port(host, port),
            Step::ReplaceTask(host) => self.replace_task(host),
        }
    }

    fn join(&self, host: usize, role: Role) {
        let manager = self.manager(&self.roles.members());
        self.scene.await_success(manager, "docker node ls");
        let role = if role == Role::Manager {
            "manager"
        } else {
            "worker"
        };
        self.scene.join_docker_as(role, host, manager);
    }

    fn power_off(&mut self, host: usize) {
        self.scene.0.power_off(host).expect("a power cut");
    }

    fn power_on(&mut self, hosts: &[usize]) {
        self.scene.0.power_on(hosts).expect("a boot");
    }

    fn cut_power(&mut self, hit: [bool; HOSTS]) {
        let (off, on): (Vec<usize>, Vec<usize>) =
            self.roles.members().iter().partition(|host| hit[**host]);
        for &host in &off {
            self.power_off(host);
        }
        let managers = self.roles.with(&[Role::Manager]);
        if 2 * managers.iter().filter(|it| on.contains(it)).count() > managers.len() {
            self.check(&on);
        }
        self.power_on(&off);
    }

    fn lose_managers_but(&mut self, host: usize) {
        for manager in self.roles.with(&[Role::Manager]) {
            if manager != host {
                self.power_off(manager);
            }
        }
    }

    /// The backup has a stack that the swarm has removed since.
    fn restore(&mut self, host: usize) {
        self.scene.back_up(host);
        self.on_manager(&format!("docker stack rm new{}", self.stacks));
        self.lose_managers_but(host);
        self.scene.restore(host);
    }

    /// Leaves both hosts off.
    fn copy_disks(&mut self, from: usize, to: usize) {
        self.power_off(from);
        self.power_off(to);
        self.scene.erase(to);
        let (disks, copies) = (self.scene.0.disks(from), self.scene.0.disks(to));
        for (disk, target) in disks.iter().zip(&copies) {
            copy(disk, target);
        }
    }

    fn clone_disk(&mut self, from: usize, to: usize) {
        self.copy_disks(from, to);
        let [_, docker] = self.scene.0.disks(to);
        fs::remove_dir_all(docker.join("swarm")).expect("no swarm");
        self.power_on(&[from, to]);
        self.join(to, Role::Worker);
        let log = self.scene.sh(to, "journalctl --unit=overlay-agent --since=\"$(systemctl show --value -p UserspaceTimestamp)\"");
        let (before, _) = log.split_once("joining the cluster").unwrap_or((&log, ""));
        assert!(
            !before.contains("running as a cluster member"),
            "the clone speaks as the original:\n{log}"
        );
    }
}

fn copy(disk: &Path, target: &Path) {
    process::run(Command::new("cp").arg("-a").arg(disk).arg(target)).expect("a copy");
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn stacks_work_after_a_forced_cluster_a_clone_a_purge_and_a_restore() {
    Administrator::begin().play(&[
        Step::Force(A),
        Step::Clone(C, B),
        Step::Reinstall(A),
        Step::Restore(A),
    ]);
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn stacks_outlast_a_frozen_dockerd_a_snapshot_and_a_trial_restore() {
    Administrator::begin().play(&[
        Step::LoseDocker(C, Fault::Freeze),
        Step::Demote(B),
        Step::ReplaceTask(C),
        Step::Leave(B),
        Step::SetBack(A),
        Step::Trial(A, B, Data::Backup),
    ]);
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn stacks_outlast_a_cut_link_a_crashed_dockerd_and_a_copy_of_the_managers_disk() {
    Administrator::begin().play(&[
        Step::CutLink(C),
        Step::LoseDocker(C, Fault::Crash),
        Step::Demote(B),
        Step::Leave(B),
        Step::Trial(A, B, Data::Disk),
    ]);
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn a_bound_task_answers_while_single_ports_are_cut() {
    Administrator::begin().play(&PORTS.map(|port| Step::CutPort(C, port)));
}

macro_rules! generated {
    ($($name:ident: $offset:literal,)+) => {$(
        #[test]
        #[ignore = "`cargo xtask test engines` makes the package"]
        fn $name() {
            let seed = number("OVERLAY_SEED", 1_u64) + $offset;
            println!("seed {seed}");
            Administrator::begin().play(&generate(seed, number("OVERLAY_STEPS", 15)));
        }
    )+};
}

generated! {
    generated_day_1: 0,
    generated_day_2: 1,
    generated_day_3: 2,
    generated_day_4: 3,
}
