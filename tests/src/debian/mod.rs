//! Hosts that run Debian with systemd, from a shared root file system.

pub mod docker;
mod hosts;
mod imported;
pub mod machine;
pub mod shared;
pub mod wear;

use std::{
    fs,
    io::{Read as _, Write as _},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::hosts::{
    Booted, DOCKER_TREE, Hosts, NEW_DOCKER_TREE, OLD_DOCKER_TREE, TREE, join_command,
};
use crate::{
    Machine, Namespace, Session, interrupt,
    process::{self, Daemon},
};

/// How long systemd may take to start everything, on an emulated machine.
const BOOT: Duration = Duration::from_mins(5);

/// Only ends the wait for a dockerd that hangs.
const DOCKER_REPLY: Duration = Duration::from_mins(4);

/// Runs its arguments as a script in a control group of its own, named after `$0`, and in new namespaces.
const ENTER: &str = "mount -t cgroup2 cgroup2 /mnt && mkdir /mnt/$0 && echo $$ >/mnt/$0/cgroup.procs && umount /mnt && \
    exec unshare --mount --pid --fork --uts --ipc --cgroup --kill-child bash -c \"$@\"";

/// Makes a host of these namespaces.
const START: &str = include_str!("start.sh");

/// Runs its arguments in a control group of the host, whose programs for sockets then apply, and in its namespace.
const JOIN: &str =
    "echo 0 >/sys/fs/cgroup/init.scope/cgroup.procs && exec nsenter --target 1 --cgroup \"$@\"";

/// Removes the control group `$0` when its last process has ended.
const REMOVE: &str = "mount -t cgroup2 cgroup2 /mnt && \
    timeout 10 sh -c 'until find /mnt/$0 -depth -type d -exec rmdir {} + 2>/dev/null; do sleep 0.1; done' $0";

/// A host that runs.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Debian {
    name: String,
    directory: PathBuf,
    init: u32,
}

/// The processes of a host. Dropping it kills them.
#[derive(Debug)]
struct Processes {
    group: String,
    first: Daemon,
}

impl Debian {
    /// Boots the tree in the network namespace of a machine. `share` below the session's directory is `/share` there.
    fn boot(session: &Session, machine: &Machine, tree: &Path) -> Result<(Self, Processes)> {
        let name = machine.name.clone();
        let directory = session.directory().join(&name);
        fs::create_dir_all(&directory).with_context(|| format!("make {}", directory.display()))?;
        let group = machine.namespace.name().to_owned();
        let mut command = machine.namespace.command("unshare");
        command.args(["--mount", "bash", "-c", ENTER, &group, START, "start"]);
        command.arg(tree).arg(&directory).arg(&name);
        let log = directory.join("boot.log");
        let first = Daemon::start(&format!("host {name}"), &mut command, &log)?;
        let processes = Processes { group, first };
        let mut host = Self {
            name,
            directory,
            init: 0,
        };
        let is_up = interrupt::wait_until(BOOT, || {
            let children = process::children(processes.first.pid());
            host.init = children.first().copied().unwrap_or_default();
            host.init != 0 && host.sh("systemctl is-system-running").is_ok()
        })?;
        if !is_up {
            let units = host.sh("systemctl list-units --failed --plain --no-legend");
            let units = units.unwrap_or_else(|error| format!("{error:#}"));
            let log = process::tail(&log, 20);
            bail!("{} does not boot: {units}{log}", host.name);
        }
        Ok((host, processes))
    }

    /// Runs a shell script on the host, as root, until its first failure; returns its standard output.
    pub fn sh(&self, script: &str) -> Result<String> {
        process::run(&mut self.command(&["bash", "-ec", script])).with_context(|| self.name.clone())
    }

    /// A command that runs on the host.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.init.to_string()]);
        command.args(["--net", "--mount", "--pid", "--uts", "--ipc"]);
        command.args([
            "env",
            "-i",
            "PATH=/usr/sbin:/usr/bin:/sbin:/bin",
            "HOME=/root",
            "DEBIAN_FRONTEND=noninteractive",
        ]);
        command.args(["sh", "-c", JOIN, "sh"]).args(arguments);
        command
    }

    /// A network namespace that was made on the host, by its file below `/run`. It gets the name `label`.
    pub fn namespace(&self, session: &Session, label: &str, file: &str) -> Result<Namespace> {
        session.adopt(&format!("{}-{label}", self.name), &self.below_run(file))
    }

    /// The path by which this process finds a file below the host's `/run`.
    pub fn below_run(&self, file: &str) -> PathBuf {
        self.path("run").join(file)
    }

    /// The same for any file, relative to the host's root.
    pub fn path(&self, file: &str) -> PathBuf {
        format!("/proc/{}/root/{file}", self.init).into()
    }

    /// Gets `path` from the API of this host's Docker. Its command line would take most of a test's CPU time. An error of the API
    /// is returned as the object that Docker sends.
    pub fn ask_docker(&self, path: &str) -> Result<Value> {
        let mut stream = UnixStream::connect(self.below_run("docker.sock"))?;
        stream.set_read_timeout(Some(DOCKER_REPLY))?;
        stream.write_all(format!("GET /{path} HTTP/1.0\r\n\r\n").as_bytes())?;
        let mut reply = String::new();
        stream.read_to_string(&mut reply)?;
        let (_head, body) = reply
            .split_once("\r\n\r\n")
            .context("no reply from Docker")?;
        Ok(serde_json::from_str(body)?)
    }

    /// The directory with the files that differ from the tree.
    pub fn disk(&self) -> PathBuf {
        self.directory.join("upper")
    }

    /// Every file that differs from the tree, without logs, caches and what dpkg writes for itself.
    pub fn changed_files(&self) -> Result<Vec<String>> {
        let mut find = Command::new("find");
        find.current_dir(self.disk())
            .args([".", "-not", "-type", "d", "-printf", "%P\\n"]);
        let found = process::run(&mut find)?;
        let passing = [
            "var/cache/",
            "var/lib/dpkg/",
            "var/lib/systemd/",
            "var/log/",
        ];
        let lasting = found
            .lines()
            .filter(|file| !passing.iter().any(|prefix| file.starts_with(prefix)));
        let mut files: Vec<String> = lasting.map(str::to_owned).collect();
        files.sort_unstable();
        Ok(files)
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        let removed = self.first.kill().and_then(|_status| {
            let mut remove = Command::new("unshare");
            process::run(remove.args(["--mount", "bash", "-c", REMOVE, &self.group]))
        });
        if let Err(error) = removed {
            process::report_failure(&format!("removing host {}", self.group), &error);
        }
    }
}
