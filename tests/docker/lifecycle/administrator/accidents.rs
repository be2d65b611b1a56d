//! Steps after which every host has its former role. Each has checks of its own while it lasts.

use std::{fs, thread, time::Duration};

use overlay_tests::interrupt;

use super::{
    Administrator, copy,
    history::{Data, Fault, Role},
    judge::{REACHES, RULE, deploy, each_pair, judge, only_running_tasks_answer, tasks},
};
use crate::{AGREED, NAMES, secrets::STOP_AGENT};

/// Keeps systemd from starting dockerd again while `/run/hold` exists.
const HOLD_DOCKER: &str = r"mkdir -p /run/systemd/system/docker.service.d; touch /run/hold
    printf '[Service]\nExecStartPre=/bin/sh -c \047while [ -e /run/hold ]; do sleep 0.2; done\047\n' \
        >/run/systemd/system/docker.service.d/hold.conf
    systemctl daemon-reload";

const SIGNAL_DOCKER: &str = "systemctl kill --kill-who=main docker --signal";

/// Longer than our nodes take to give a host up, and shorter than Docker's.
const CUT: Duration = Duration::from_secs(4);

const PORT_CUT: Duration = Duration::from_secs(35);

/// Opens connections to the virtual IP, and uses them when `/tmp/back` exists.
const HOLD_CONNECTIONS: &str = "rm -f /tmp/back; open=()
    for _ in {1..12}; do exec {fd}<>/dev/tcp/ours/80; open+=($fd); done
    touch /tmp/open; until [ -e /tmp/back ]; do sleep 0.2; done; rm /tmp/open
    for fd in ${open[@]}; do echo GET / >&$fd; done
    for fd in ${open[@]}; do timeout 30 cat <&$fd | grep 200; done";

impl Administrator {
    fn others(&self, host: usize) -> Vec<usize> {
        let mut members = self.roles.members();
        members.retain(|other| *other != host);
        members
    }

    pub(super) fn lose_docker(&mut self, host: usize, fault: Fault) {
        let (node, others) = (self.node(host), self.others(host));
        let (cause, cure) = match fault {
            Fault::Crash => (
                format!("{HOLD_DOCKER}; {SIGNAL_DOCKER} KILL"),
                "rm /run/hold".to_owned(),
            ),
            Fault::Freeze => (
                format!("{SIGNAL_DOCKER} STOP"),
                format!("{SIGNAL_DOCKER} CONT"),
            ),
        };
        self.scene.sh(host, &cause);
        let manager = self.manager(&others);
        let is_down =
            format!("docker node inspect --format {{{{.Status.State}}}} {node} | grep down");
        self.scene.await_success(manager, &is_down);
        only_running_tasks_answer(&self.scene, manager, &others);
        self.check(&others);
        // The next stack gets the subnet of one that was removed meanwhile, and still has a task on that host.
        self.check(&others);
        let finding = format!("overlay doctor | grep 'node {} is not ready'", NAMES[host]);
        self.scene.await_success(manager, &finding);
        self.scene.sh(host, &cure);
    }

    pub(super) fn set_back(&mut self, host: usize) {
        let disks = self.scene.0.disks(host);
        let snapshots = ["system", "docker"].map(|it| {
            self.scene
                .0
                .session()
                .directory()
                .join(format!("snapshot-{it}"))
        });
        self.power_off(host);
        for (disk, snapshot) in disks.iter().zip(&snapshots) {
            copy(disk, snapshot);
        }
        self.power_on(&[host]);
        self.on_manager(&deploy("lost", &format!("allow-from: '{RULE}'"), ""));
        judge(&self.scene, &self.roles.members(), &["lost".to_owned()])
            .expect("a conclusive result");
        // More entries than the manager writes when it starts.
        self.on_manager(
            "for step in {1..50}; do overlay node update --label-add step=$step $(hostname); done",
        );
        self.on_manager("docker stack rm lost");
        self.power_off(host);
        self.scene.erase(host);
        for (disk, snapshot) in disks.iter().zip(&snapshots) {
            fs::rename(snapshot, disk).expect("the snapshot");
        }
        self.power_on(&[host]);
    }

    pub(super) fn try_out(&mut self, from: usize, to: usize, data: Data) {
        let members = self.roles.members();
        let list = "overlay node ls --quiet | sort";
        let nodes = self.scene.sh(from, list);
        match data {
            Data::Backup => {
                self.scene.back_up(from);
                self.scene.restore_here(to);
            }
            Data::Disk => {
                self.copy_disks(from, to);
                self.power_on(&[from]);
                self.scene.await_success(from, list);
                self.power_on(&[to]);
                self.scene.await_success(to, "docker info");
                self.scene.force(to);
            }
        }
        // The copy works, with what only our swarm knew.
        self.scene.await_success(
            to,
            &format!("overlay network inspect old_ours | grep '{RULE}'"),
        );
        self.check(&members);
        let left = self.scene.sh(from, list);
        assert!(
            left.lines().all(|node| nodes.contains(node)),
            "the copy has joined: {nodes} became {left}"
        );
        assert_eq!(left.lines().count(), members.len(), "{nodes} became {left}");
        self.scene.await_success(
            to,
            "docker swarm leave --force || docker info | grep 'Swarm: inactive'",
        );
    }

    /// Open connections to a service survive.
    pub(super) fn cut_link(&self, host: usize) {
        let (scene, client) = (&self.scene, self.others(host)[0]);
        let task = tasks(scene, &[client], "old_ours")
            .expect("a task")
            .remove(0);
        let inside = |script: &str| format!("docker exec {} bash -ec '{script}'", task.container);
        let plug = |how: &str| {
            let port = format!("link set to-{} {how}", NAMES[host]);
            scene.client().ip(&[port]).expect("a port of the switch");
        };
        thread::scope(|scope| {
            scope.spawn(|| scene.sh(client, &inside(HOLD_CONNECTIONS)));
            scene.await_success(client, &inside("test -e /tmp/open"));
            plug("nomaster");
            interrupt::pause(CUT).expect("no interruption");
            plug("master switch");
            scene.sh(client, &inside("touch /tmp/back"));
        });
    }

    pub(super) fn cut_port(&self, host: usize, port: u16) {
        let nft = |script: &str| self.scene.client().exec("nft", &[script]).expect("rules");
        let address = self.scene.0.address(host);
        let rules = ["saddr", "daddr"].map(|side| {
            ["sport", "dport"]
                .map(|end| {
                    format!("ip {side} {address} meta l4proto {{ tcp, udp }} th {end} {port} drop;")
                })
                .concat()
        });
        for name in self.roles.members().into_iter().map(|it| NAMES[it]) {
            nft(&format!(
                "table netdev cut {{ chain {name} {{ type filter hook ingress device to-{name} priority 0; {} }}; }}",
                rules.concat()
            ));
        }
        interrupt::pause(PORT_CUT).expect("no interruption");
        nft("delete table netdev cut");
    }

    /// The other workers reach the new task.
    pub(super) fn replace_task(&self, host: usize) {
        let (scene, managers) = (&self.scene, self.roles.with(&[Role::Manager]));
        for &manager in &managers {
            scene.sh(manager, STOP_AGENT);
        }
        let old = tasks(scene, &[host], "old_ours").expect("a task").remove(0);
        scene.sh(host, &format!("docker kill {}", old.container));
        let workers = self.roles.with(&[Role::Worker]);
        let reach = || each_pair(scene, &tasks(scene, &workers, "old_ours")?, REACHES);
        interrupt::wait_until(AGREED, || reach().is_ok()).expect("no interruption");
        reach().expect("answers");
        for &manager in &managers {
            scene.sh(
                manager,
                "systemctl start overlay-docker.socket overlay-agent",
            );
        }
    }
}
