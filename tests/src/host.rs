//! A host: a machine on the underlay with a real agent process.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::{
    Binaries, Machine, Namespace, Session, StaticConfig,
    api::Api,
    interrupt,
    process::{self, Daemon, report_failure},
    swarm::text,
};

/// Only ends the wait for an agent that hangs. On a busy emulated machine, the verifier takes up to a minute for the programs, and an
/// agent with a new table of connections loads them twice.
const READY: Duration = Duration::from_mins(5);

/// Lines of the log that an error quotes.
const TAIL: usize = 30;

/// A machine with an agent. Dropping it stops the agent; if the thread panics, it prints the agent's log first.
#[derive(Debug)]
pub struct Host {
    machine: Machine,
    binaries: Binaries,
    directory: PathBuf,
    ready_within: Duration,
    agent: Option<Daemon>,
}

impl Host {
    /// Writes the configuration for `machine` and starts its agent; returns when the agent answers. `label` names its
    /// directory in the session.
    pub fn start(
        session: &Session,
        label: &str,
        machine: &Machine,
        config: &StaticConfig,
        binaries: &Binaries,
    ) -> Result<Self> {
        let mut host = Self::prepare(session, label, machine, config, binaries)?;
        host.start_agent()?;
        Ok(host)
    }

    /// [`Host::start`] with the programs under test.
    pub fn for_test(session: &Session, machine: &Machine, config: &StaticConfig) -> Result<Self> {
        Self::start(session, "host", machine, config, &Binaries::find()?)
    }

    /// [`Host::start`] without starting the agent.
    pub fn prepare(
        session: &Session,
        label: &str,
        machine: &Machine,
        config: &StaticConfig,
        binaries: &Binaries,
    ) -> Result<Self> {
        let host = Self::bare(session, label, machine, binaries)?;
        host.write_config(config)?;
        Ok(host)
    }

    /// A host whose agent is configured for swarm mode, with further lines of configuration.
    pub fn of_swarm(
        session: &Session,
        label: &str,
        machine: &Machine,
        binaries: &Binaries,
        lines: &str,
    ) -> Result<Self> {
        let host = Self::bare(session, label, machine, binaries)?;
        host.write_swarm_config(lines)?;
        Ok(host)
    }

    fn bare(
        session: &Session,
        label: &str,
        machine: &Machine,
        binaries: &Binaries,
    ) -> Result<Self> {
        let directory = session
            .directory()
            .join(format!("{label}-{}", machine.name));
        fs::create_dir_all(&directory)
            .with_context(|| format!("creating {}", directory.display()))?;
        Ok(Self {
            machine: machine.clone(),
            binaries: binaries.clone(),
            directory,
            ready_within: READY,
            agent: None,
        })
    }

    /// Allows the agent more time to its first answer, for starts with a very large cluster.
    pub fn ready_within(&mut self, limit: Duration) {
        self.ready_within = limit;
    }

    /// Replaces the configuration file; a running agent does not notice before its restart.
    pub fn write_config(&self, config: &StaticConfig) -> Result<()> {
        self.write(&config.yaml_for(&self.machine.name)?)
    }

    /// Replaces the configuration file of a host in swarm mode, with these further lines.
    pub fn write_swarm_config(&self, lines: &str) -> Result<()> {
        self.write(&format!("node: {}\n{lines}", self.name()))
    }

    fn write(&self, config: &str) -> Result<()> {
        let path = self.config_file();
        fs::write(&path, config).with_context(|| format!("writing {}", path.display()))
    }

    /// Starts the agent and waits until it answers.
    pub fn start_agent(&mut self) -> Result<()> {
        Self::start_agents([self])
    }

    fn spawn_agent(&self) -> Result<Daemon> {
        if self.agent.is_some() {
            bail!("the agent on host {} is already running", self.name());
        }
        let name = format!("agent of host {}", self.name());
        Daemon::start(&name, &mut self.agent_command(), &self.log_file())
    }

    /// `overlay-agent` with this host's files, in its namespace.
    pub fn agent_command(&self) -> Command {
        let mut command = self.machine.namespace.command(&self.binaries.agent);
        command.arg("--config").arg(self.config_file());
        command.arg("--data-dir").arg(self.data_dir());
        command.arg("--run-dir").arg(self.run_dir());
        command
    }

    fn await_agent(&mut self, mut agent: Daemon) -> Result<()> {
        let api = self.api();
        let mut ended = None;
        let answered = interrupt::poll_until(self.ready_within, || {
            ended = agent.ended().transpose();
            ended.is_some() || api.get("/status").is_ok()
        })?;
        if let Some(status) = ended {
            bail!(
                "the agent on host {} exited ({}):\n{}",
                self.name(),
                status?,
                agent.log_tail(TAIL)
            );
        }
        if !answered {
            let waited = self.ready_within.as_secs();
            bail!(
                "the agent on host {} did not respond within {waited} s:\n{}",
                self.name(),
                agent.log_tail(TAIL)
            );
        }
        self.agent = Some(agent);
        Ok(())
    }

    /// Starts the agents of several hosts at the same time.
    pub fn start_agents<'h>(hosts: impl IntoIterator<Item = &'h mut Self>) -> Result<()> {
        let mut hosts: Vec<_> = hosts.into_iter().collect();
        let agents = hosts.iter().map(|host| host.spawn_agent());
        let agents = agents.collect::<Result<Vec<_>>>()?;
        hosts
            .iter_mut()
            .zip(agents)
            .try_for_each(|(host, agent)| host.await_agent(agent))
    }

    /// Stops the agent by SIGTERM and returns when it has gone; what it made in the kernel stays.
    pub fn stop_agent(&mut self) -> Result<()> {
        let mut agent = self.take_agent()?;
        let status = agent.stop()?;
        if !status.success() {
            bail!(
                "the agent on host {} exited ({status}):\n{}",
                self.name(),
                agent.log_tail(TAIL)
            );
        }
        Ok(())
    }

    /// Kills the agent with SIGKILL.
    pub fn kill_agent(&mut self) -> Result<()> {
        self.take_agent()?.kill().map(drop)
    }

    /// Uses other programs from the agent's next start on.
    pub fn use_binaries(&mut self, binaries: &Binaries) {
        self.binaries = binaries.clone();
    }

    pub fn restart_agent(&mut self) -> Result<()> {
        self.stop_agent()?;
        self.start_agent()
    }

    /// Restarts the agent as that of another release.
    pub fn restart_with(&mut self, binaries: &Binaries) -> Result<()> {
        self.use_binaries(binaries);
        self.restart_agent()
    }

    /// Process id of the agent, while it runs.
    pub fn agent_pid(&self) -> Option<u32> {
        self.agent.as_ref().map(Daemon::pid)
    }

    /// The host's name in the cluster.
    pub fn name(&self) -> &str {
        &self.machine.name
    }

    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// The namespace that the agent manages.
    pub fn namespace(&self) -> &Namespace {
        &self.machine.namespace
    }

    /// The agent's run directory, which holds its socket and its bpffs.
    pub fn run_dir(&self) -> PathBuf {
        self.directory.join("run")
    }

    pub fn data_dir(&self) -> PathBuf {
        self.directory.join("data")
    }

    pub fn config_file(&self) -> PathBuf {
        self.directory.join("agent.yaml")
    }

    /// The agent's output, over all restarts.
    pub fn log_file(&self) -> PathBuf {
        self.directory.join("agent.log")
    }

    pub fn binaries(&self) -> &Binaries {
        &self.binaries
    }

    pub fn api(&self) -> Api {
        Api::new(&self.run_dir().join("agent.sock"))
    }

    /// `overlay --run-dir … ARGUMENTS`, in the host's namespace.
    pub fn cli(&self, arguments: &[&str]) -> Command {
        let mut command = self.machine.namespace.command(&self.binaries.cli);
        command.arg("--run-dir").arg(self.run_dir()).args(arguments);
        command
    }

    /// Runs the command line and returns what it printed; failure is an error with its message.
    pub fn overlay(&self, arguments: &[&str]) -> Result<String> {
        process::run(&mut self.cli(arguments))
    }

    /// Runs the command line with `--format json` and returns what it printed.
    pub fn overlay_json(&self, arguments: &[&str]) -> Result<Value> {
        let printed = process::run(self.cli(&["--format", "json"]).args(arguments))?;
        serde_json::from_str(&printed)
            .with_context(|| format!("reading the JSON of `overlay {}`", arguments.join(" ")))
    }

    /// What the command line prints, whether it fails or not.
    pub fn output(&self, arguments: &[&str]) -> Result<String> {
        Ok(process::capture(&mut self.cli(arguments))?.stdout)
    }

    /// The checks of `doctor` that have not passed, a line each.
    pub fn findings(&self, options: &[&str]) -> Result<Vec<String>> {
        let report = process::capture(self.cli(&["--format=json", "doctor"]).args(options))?;
        let checks: Vec<Value> = serde_json::from_str(&report.stdout).context(report.stderr)?;
        let failed = checks.iter().filter(|check| check["verdict"] != "ok");
        Ok(failed.map(Value::to_string).collect())
    }

    /// Whether a failed check of `doctor` has this text.
    pub fn doctor_fails_with(&self, text: &str) -> Result<bool> {
        let mut findings = self.findings(&[])?.into_iter();
        Ok(findings.any(|it| it.contains(r#""verdict":"fail""#) && it.contains(text)))
    }

    /// The agent's status. Tests poll it, so it comes from the API: a process for each look would take most of an emulated
    /// machine's time.
    pub fn status(&self) -> Result<Value> {
        self.api().get("/status")
    }

    /// The name of the host end of its first endpoint.
    pub fn host_end(&self) -> Result<String> {
        let endpoints = self.overlay_json(&["endpoint", "ls"])?;
        text(&endpoints[0], &["host_interface"]).map(str::to_owned)
    }

    /// Runs `overlay-agent uninstall`; the agent must not be running.
    pub fn uninstall(&self) -> Result<String> {
        process::run(self.agent_command().arg("uninstall"))
    }

    pub fn log_tail(&self) -> String {
        process::tail(&self.log_file(), TAIL)
    }

    /// Keeps the agent running after the end of this process.
    pub fn leave(mut self) {
        if let Some(agent) = self.agent.take() {
            std::mem::forget(agent);
        }
        self.machine.namespace.clone().leave();
    }

    fn take_agent(&mut self) -> Result<Daemon> {
        let name = self.machine.name.clone();
        self.agent
            .take()
            .with_context(|| format!("the agent of host {name} is not running"))
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        let Some(mut agent) = self.agent.take() else {
            return;
        };
        if std::thread::panicking() {
            let log: &Path = &self.log_file();
            report_failure(
                &format!("log of host {}", self.name()),
                &anyhow::anyhow!("{}", process::tail(log, TAIL)),
            );
        }
        if let Err(error) = agent.stop() {
            report_failure(
                &format!("stopping the agent of host {}", self.name()),
                &error,
            );
        }
    }
}
