//! The steps of Docker's manual for a disaster.

use std::fs;

use overlay_tests::debian::docker::{INSTALL_PACKAGE, ImageStore};

use crate::{PROGRAM, Scene};

const STOP_DOCKER: &str = "systemctl stop docker.socket docker";
const BACK_UP: &str = "tar cf /share/swarm.tar -C /var/lib/docker swarm";

impl Scene {
    pub(crate) fn force(&self, host: usize) {
        let address = self.0.address(host);
        self.sh(
            host,
            &format!("docker swarm init --force-new-cluster --advertise-addr {address}"),
        );
        if self.has_lost_its_swarm(host) {
            println!("note: dockerd refuses swarm networks of every driver until it restarts");
            self.sh(host, "systemctl restart docker");
        }
    }

    /// `--force-new-cluster` stops dockerd's node and starts another. If libnetwork handles the stop after the start, it forgets
    /// the swarm for good. That also happens on hosts without the package.
    fn has_lost_its_swarm(&self, host: usize) -> bool {
        // A healthy manager refuses the name, so nothing is created.
        let create = "! docker network create --driver bridge --scope swarm 'no name' 2>&1";
        self.sh(host, create).contains("when swarm is not active")
    }

    pub(crate) fn back_up(&self, host: usize) {
        self.sh(
            host,
            &format!("{STOP_DOCKER}; {BACK_UP}; systemctl start docker"),
        );
    }

    /// Only pauses Docker, so that its tasks go on.
    pub(crate) fn back_up_running(&self, host: usize) {
        // Docker's files only call a change committed when the next one is written, and a forced cluster drops the rest.
        self.sh(host, "docker config create last - <<<change");
        let signal = "systemctl kill --kill-who=main docker --signal";
        self.sh(host, &format!("{signal} STOP; {BACK_UP}; {signal} CONT"));
    }

    /// Replaces the host by a new one with the last backup.
    pub(crate) fn restore(&mut self, host: usize) {
        self.0.power_off(host).expect("a power cut");
        self.erase(host);
        self.0.power_on(&[host]).expect("a boot");
        let started = self.0.start_docker_on(host, ImageStore::Classic, PROGRAM);
        started.expect("an engine");
        self.sh(host, INSTALL_PACKAGE);
        self.restore_here(host);
    }

    pub(crate) fn restore_here(&self, host: usize) {
        self.unpack_backup(host);
        self.force(host);
    }

    pub(crate) fn unpack_backup(&self, host: usize) {
        let restore = format!(
            "{STOP_DOCKER}; rm -rf /var/lib/docker/swarm; tar xf /share/swarm.tar -C /var/lib/docker; systemctl start docker"
        );
        self.sh(host, &restore);
    }

    pub(crate) fn erase(&self, host: usize) {
        for disk in self.0.disks(host) {
            fs::remove_dir_all(disk).expect("an empty disk");
        }
    }
}
