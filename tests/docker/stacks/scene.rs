//! Two hosts in Docker's swarm with the package, and a client outside.

use std::{
    env, fmt,
    fs::{self, File},
    io::{Read as _, Write as _},
    net::Shutdown,
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use overlay_tests::{
    Namespace,
    debian::{
        Booted, DOCKER_TREE, Hosts,
        docker::{self, ImageStore},
    },
    esp, interrupt,
    process::{self, Daemon},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub(crate) const NODES: [&str; 2] = ["a", "b"];

/// The place of Docker's manager.
pub(crate) const MANAGER: usize = 0;

/// The client on the switch between the hosts: its `TASK` and its address, at which it is also the hosts' resolver.
pub(crate) const OUTSIDE: &str = "outside";
pub(crate) const OUTSIDE_ADDRESS: &str = "192.0.2.200";

/// Its other address, a resolver for services with the key `dns`.
pub(crate) const OTHER_RESOLVER: &str = "192.0.2.201";

/// How long Docker may take to start or remove something, on an emulated machine.
pub(crate) const LIMIT: Duration = Duration::from_mins(4);

/// The time between two looks at the hosts.
pub(crate) const PAUSE: Duration = Duration::from_millis(700);

pub(crate) const PROGRAM: [&str; 4] = ["python3", "-S", "-c", include_str!("task.py")];

/// It forms our swarm.
const CREATE_FIRST_NETWORK: &str = "docker network create --driver overlay-ebpf:latest first";

const HAVE_JOINED: &str = "test $(overlay node ls | grep --count Ready) = 2";

/// What the kernel has of the features that Docker's own driver needs.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct Kernel {
    pub(crate) has_ipvs: bool,
    pub(crate) has_esp: bool,
}

impl Kernel {
    fn examine(namespace: &Namespace) -> Self {
        let is_loaded = Path::new("/proc/net/ip_vs").exists();
        Self {
            has_ipvs: is_loaded || process::run(Command::new("modprobe").arg("ip_vs")).is_ok(),
            has_esp: esp::is_supported(namespace),
        }
    }
}

impl fmt::Display for Kernel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.has_ipvs {
            "note: this kernel has IPVS: virtual IPs and ingress ports are compared with Docker's own\n"
        } else {
            "note: this kernel has no IPVS, so Docker's virtual IPs and ingress ports do not answer: ours are compared \
             with what Docker's tasks imply; add `--kernel 6.12` to compare them directly\n"
        })?;
        if !self.has_esp {
            f.write_str("note: this kernel has no ESP: stacks are deployed without the option `encrypted`\n")?;
        }
        Ok(())
    }
}

#[derive(Deserialize, Serialize)]
pub(crate) struct Scene {
    pub(crate) hosts: Hosts,
    pub(crate) kernel: Kernel,
    /// The version of the engines.
    pub(crate) docker: String,
}

impl Scene {
    pub(crate) fn boot() -> Result<(Self, (Daemon, Booted))> {
        let image = env::var_os("OVERLAY_IMAGE").context("OVERLAY_IMAGE is not set")?;
        let package = env::var_os("OVERLAY_PACKAGE").context("OVERLAY_PACKAGE is not set")?;
        let mut files = docker::files(image.into(), None);
        files.push((package.into(), "overlay.deb"));
        let hosts = Booted::for_test(DOCKER_TREE, &NODES, &files)?;
        let kernel = Kernel::examine(&hosts.session().namespace("trial")?);
        let outside = start_outside(&hosts)?;
        hosts.start_docker(ImageStore::Containerd, &PROGRAM)?;
        hosts.on_each(|place| {
            let resolver = format!("echo nameserver {OUTSIDE_ADDRESS} >/etc/resolv.conf");
            hosts.sh(place, &resolver)?;
            hosts.sh(place, docker::INSTALL_PACKAGE).map(drop)
        })?;
        hosts.form_docker_swarm()?;
        hosts.sh(MANAGER, CREATE_FIRST_NETWORK)?;
        eventually(|| hosts.sh(MANAGER, HAVE_JOINED))?;
        let scene = Self {
            hosts: Hosts::clone(&hosts),
            kernel,
            docker: hosts.describe_docker()?,
        };
        Ok((scene, (outside, hosts)))
    }

    /// Takes the lock on the swarm's subnets with `File::lock` or `File::lock_shared`. Removals share it, and creating
    /// networks needs it alone. Docker gives a subnet away again while nodes still have its old network, and then
    /// rejects tasks, with any driver.
    pub(crate) fn lock_subnets(&self, lock: fn(&File) -> std::io::Result<()>) -> Result<File> {
        let file = File::create(self.hosts.shared("subnets.lock"))?;
        lock(&file)?;
        Ok(file)
    }

    /// Runs a script on the manager.
    pub(crate) fn manage(&self, script: &str) -> Result<String> {
        self.hosts[MANAGER].sh(script)
    }

    /// Why tasks of the services that exist have failed.
    pub(crate) fn task_errors(&self) -> String {
        let list = "docker service ps --no-trunc --format '{{if .Error}}{{.Name}} on {{.Node}}: {{.Error}}{{end}}' \
            $(docker service ls --quiet) | grep . | sort --unique";
        self.manage(list).unwrap_or_default()
    }

    /// The latest lines of each agent's log.
    pub(crate) fn agent_logs(&self) -> String {
        let journal = "journalctl --no-pager --lines=100 --unit=overlay-agent";
        let logs = (0..NODES.len()).map(|place| self.hosts[place].sh(journal).unwrap_or_default());
        logs.collect::<Vec<_>>().join("\n")
    }

    /// Runs a script outside the swarm.
    pub(crate) fn outside(&self, script: &str) -> Result<String> {
        self.hosts.switch()?.exec("sh", &["-c", script])
    }

    pub(crate) fn create_network(&self, arguments: &str) -> Result<()> {
        let _alone = self.lock_subnets(File::lock)?;
        self.manage(&format!("docker network create {arguments}"))
            .map(drop)
    }

    /// Runs `docker stack deploy` with this file, and these assignments of variables.
    pub(crate) fn deploy(&self, name: &str, file: &str, variables: &str) -> Result<()> {
        let deploy = format!(
            "{variables} docker stack deploy --prune --resolve-image never --compose-file - {name}"
        );
        let _alone = self.lock_subnets(File::lock)?;
        process::feed(
            &mut self.hosts[MANAGER].command(&["sh", "-c", &deploy]),
            file,
        )
        .map(drop)
    }

    /// Removes a stack, and waits until no host has a container or a network of it.
    pub(crate) fn remove_stack(&self, name: &str) -> Result<()> {
        let _shared = self.lock_subnets(File::lock_shared)?;
        // It fails for networks that are still in use.
        let remove = format!("docker stack rm {name} || true");
        self.manage(&remove)?;
        let filter = json!({"label": [format!("com.docker.stack.namespace={name}")]});
        self.await_none(&format!("containers/json?all=1&filters={filter}"))?;
        let networks = format!("networks?filters={filter}");
        if self.get(MANAGER, &networks)? != json!([]) {
            self.manage(&remove)?;
        }
        self.await_none(&networks)
    }

    /// Waits until a list of Docker's API is empty on every host.
    pub(crate) fn await_none(&self, path: &str) -> Result<()> {
        NODES.iter().enumerate().try_for_each(|(place, node)| {
            eventually(|| {
                let left = self.get(place, path)?;
                ensure!(left == json!([]), "{path} on {node} still has {left}");
                Ok(())
            })
        })
    }

    /// Asks the API of a host's Docker.
    pub(crate) fn get(&self, place: usize, path: &str) -> Result<Value> {
        self.hosts[place].ask_docker(path)
    }

    /// Puts questions to the program of a task, and returns its findings for each.
    pub(crate) fn probe(&self, task: &str, questions: &[&str]) -> Result<Vec<Vec<String>>> {
        let socket = probes(&self.hosts).join(task);
        let mut stream = UnixStream::connect(socket).context("could not connect to its probe")?;
        stream.set_read_timeout(Some(LIMIT))?;
        stream.write_all(questions.join("\n").as_bytes())?;
        stream.shutdown(Shutdown::Write)?;
        let mut lines = String::new();
        stream.read_to_string(&mut lines)?;
        let findings = |line: &str| line.split_terminator(',').map(str::to_owned).collect();
        let findings: Vec<_> = lines.lines().map(findings).collect();
        ensure!(findings.len() == questions.len(), "its probe has failed");
        Ok(findings)
    }
}

/// Tries until it succeeds, or returns the last error after [`LIMIT`].
pub(crate) fn eventually<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    loop {
        let outcome = attempt();
        if outcome.is_ok() || started.elapsed() > LIMIT {
            return outcome;
        }
        interrupt::pause(PAUSE)?;
    }
}

/// The directory that is `/share/probes` on the hosts.
fn probes(hosts: &Hosts) -> PathBuf {
    hosts.shared("probes")
}

fn start_outside(hosts: &Booted) -> Result<Daemon> {
    let switch = hosts.switch()?;
    let addresses = [OUTSIDE_ADDRESS, OTHER_RESOLVER];
    switch.ip(&addresses.map(|address| format!("address add {address}/24 dev switch")))?;
    fs::create_dir(probes(hosts))?;
    let mut command = switch.command(PROGRAM[0]);
    command.args(&PROGRAM[1..]).env("TASK", OUTSIDE);
    command.env("PROBES", probes(hosts));
    command.env("RESOLVERS", addresses.join(" "));
    let log = hosts.session().directory().join("outside.log");
    Daemon::start("the client outside", &mut command, &log)
}
