//! Starts Docker and the agents on Debian hosts.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use super::{Hosts, imported::Imported};
use crate::{Binaries, process};

/// The image of every container.
pub const IMAGE: &str = "box:1";

/// The package's units.
const UNITS: [&str; 4] = [
    "overlay-agent.service",
    "overlay-docker.socket",
    "overlay-standby.service",
    "run-overlay-bpf.mount",
];

/// Installs and starts the agent as its package does. It audits only on request, so that a test finds what is wrong.
const INSTALL_AGENT: &str = "ln -s /share/overlay /share/overlay-agent /usr/bin
    mkdir -p /etc/overlay; echo 'audit_interval: 1h' >/etc/overlay/agent.yaml
    cp /share/*.service /share/*.socket /share/*.mount /etc/systemd/system
    systemctl enable --now overlay-agent";

/// The installation without the waiting and the checks of `overlay setup`, so that it also works before a host joins a swarm.
pub const INSTALL_PACKAGE: &str =
    "apt-get install --yes /share/overlay.deb && overlay-agent enable-plugin";

/// Installs `/share/plugin`, which has the agent inside, and the command line.
pub const ENABLE_PLUGIN: &str = "ln -s /share/overlay /usr/bin
    docker plugin create overlay-ebpf /share/plugin
    docker plugin enable overlay-ebpf";

/// Sets up a Docker that may be restarted often. Nobody answers its questions for names.
const SET_UP_DOCKER: &str = "mkdir -p /etc/systemd/system/docker.service.d
    printf '[Unit]\\nStartLimitIntervalSec=0\\n' >/etc/systemd/system/docker.service.d/often.conf
    echo nameserver 127.0.0.1 >/etc/resolv.conf
    systemctl enable --now docker";

/// Prints dockerd's panics, the stack of the first one, and its failed binds, except for the ports of [`Hosts::expect_port_conflict`].
const DOCKERS_FAULTS: &str = "touch /share/port-conflicts; log=$(journalctl --no-pager --output=cat --unit=docker)
    grep -E '^panic|http: panic|^fatal error:|address already in use|failed to create proxy for port' <<<$log |
        grep --invert-match --word-regexp --file=/share/port-conflicts || true
    grep -E --max-count=1 --after-context=24 '^panic[(:]' <<<$log || true";

/// Where Docker keeps images.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImageStore {
    /// Its own, the default up to Docker 28.
    Classic,
    /// That of containerd, the default from Docker 29 on. Docker 20 lacks it, and ignores the setting.
    Containerd,
}

/// The files below `/share` that such hosts need: the archive of the image, and our programs with their units, if there
/// are to be agents.
pub fn files(archive: PathBuf, binaries: Option<Binaries>) -> Vec<(PathBuf, &'static str)> {
    let mut files = vec![(archive, "box.tar")];
    if let Some(binaries) = binaries {
        files.push((binaries.cli, "overlay"));
        files.push((binaries.agent, "overlay-agent"));
        let package = Path::new(env!("CARGO_MANIFEST_DIR")).join("../overlay-agent/package");
        files.extend(UNITS.map(|unit| (package.join(unit), unit)));
    }
    files
}

impl Hosts {
    /// Starts the agents, and makes a swarm of them.
    pub fn start_agents(&self) -> Result<()> {
        self.on_each(|place| self.sh(place, INSTALL_AGENT).map(drop))?;
        self.form_swarm()
    }

    /// Starts Docker on every host, with an image whose containers run `program`.
    pub fn start_docker(&self, store: ImageStore, program: &[&str]) -> Result<()> {
        self.on_each(|place| self.start_docker_on(place, store, program))
    }

    /// The same on one host.
    pub fn start_docker_on(&self, place: usize, store: ImageStore, program: &[&str]) -> Result<()> {
        // containerd keeps images outside the host's own file system, since that is an overlay itself.
        let move_containerd = format!(
            "systemctl stop containerd; mkdir -p /share/containerd-{place} /var/lib/containerd
            mount --bind /share/containerd-{place} /var/lib/containerd; systemctl start containerd"
        );
        if store == ImageStore::Containerd {
            self.sh(place, &move_containerd)?;
        }
        self.configure_docker(place, store, false)?;
        let program = format!("CMD {}", serde_json::json!(program));
        let [_, data] = self.disks(place);
        let imported = Imported::of(&self.shared("box.tar"), &program)?;
        let is_classic = store == ImageStore::Classic;
        let has_image = is_classic && imported.restore(&data)?;
        self.sh(place, SET_UP_DOCKER)?;
        if has_image {
            return Ok(());
        }
        let mut import = self[place].command(&["docker", "import", "--change", &program]);
        process::run(import.args(["/share/box.tar", IMAGE]))?;
        if is_classic {
            imported.keep(&data)?;
        }
        Ok(())
    }

    /// Fails if a host's dockerd has panicked, or could not bind a port.
    pub fn check_dockers_log(&self, place: usize) -> Result<()> {
        let faults = self[place].sh(DOCKERS_FAULTS)?;
        ensure!(
            faults.is_empty(),
            "dockerd on {} has logged:\n{faults}",
            self[place].name
        );
        Ok(())
    }

    /// The same for all hosts.
    pub fn check_dockers_logs(&self) -> Result<()> {
        self.on_each(|place| self.check_dockers_log(place))
    }

    /// For a port that the test itself keeps from dockerd.
    pub fn expect_port_conflict(&self, port: u16) -> Result<()> {
        self.sh(0, &format!("echo {port} >>/share/port-conflicts"))
            .map(drop)
    }

    /// The version of the first host's Docker and its storage driver, as Docker reports them.
    pub fn describe_docker(&self) -> Result<String> {
        let format = "Docker {{.ServerVersion}} with the storage driver {{.Driver}}";
        Ok(self
            .sh(0, &format!("docker info --format '{format}'"))?
            .trim()
            .to_owned())
    }

    /// Makes a swarm of Docker's of the hosts. The first is its manager.
    pub fn form_docker_swarm(&self) -> Result<()> {
        let manager = self.address(0);
        self.sh(0, &format!("docker swarm init --advertise-addr {manager}"))?;
        let token = self.sh(0, "docker swarm join-token --quiet worker")?;
        let token = token.trim();
        for place in 1..self.count() {
            let own = self.address(place);
            let join =
                format!("docker swarm join --advertise-addr {own} --token {token} {manager}");
            self.sh(place, &join)?;
        }
        Ok(())
    }

    /// Makes an attachable network of the swarm, and waits until every Docker has it.
    pub fn create_network(&self, name: &str, options: &str) -> Result<()> {
        let create = format!("overlay network create --attachable {options} {name}");
        self.sh(0, &create)?;
        let mut places = 0..self.count();
        let is_there = format!("docker network inspect {name}");
        places.try_for_each(|place| self.await_success(place, &is_there))
    }

    /// The directories with the files of a host, and with those of its Docker.
    pub fn disks(&self, place: usize) -> [PathBuf; 2] {
        [self[place].disk(), self[place].directory.join("docker")]
    }

    /// Writes Docker's configuration, which it reads when it starts.
    pub fn configure_docker(
        &self,
        place: usize,
        store: ImageStore,
        live_restore: bool,
    ) -> Result<()> {
        let settings = serde_json::json!({
            "features": {"containerd-snapshotter": store == ImageStore::Containerd},
            "live-restore": live_restore,
            "log-level": "warn",
        });
        let write = format!("mkdir -p /etc/docker && echo '{settings}' >/etc/docker/daemon.json");
        self.sh(place, &write).map(drop)
    }
}
