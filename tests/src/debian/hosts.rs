//! Hosts with Debian on one underlay.

use std::{
    env, fs,
    ops::{Deref, Index},
    panic::resume_unwind,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, ensure};
use serde::{Deserialize, Serialize};

use super::{Debian, Processes};
use crate::{
    Namespace, Session, Underlay, Wiring, interrupt,
    process::{self, report_failure},
};

/// Environment variables: the directory with the files of hosts without Docker, with it, and with a Docker before version 28.
pub const TREE: &str = "OVERLAY_TREE";
pub const DOCKER_TREE: &str = "OVERLAY_DOCKER_TREE";
pub const OLD_DOCKER_TREE: &str = "OVERLAY_OLD_DOCKER_TREE";
pub const NEW_DOCKER_TREE: &str = "OVERLAY_NEW_DOCKER_TREE";

/// How long agents may take to agree, on an emulated machine.
const AGREED: Duration = Duration::from_mins(2);

/// Prints the findings of `doctor`, whatever they are, and fails if the agent has not made its checks.
const DOCTOR: &str =
    "report=$(overlay doctor) || true; echo \"$report\"; [[ $report == *' programs '* ]]";

/// The way to hosts that run. Other processes can use it, too.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Hosts {
    debians: Vec<Debian>,
    addresses: Vec<String>,
    share: PathBuf,
    switch: Option<String>,
}

/// Hosts that end when this is dropped.
#[derive(Debug)]
pub struct Booted {
    hosts: Hosts,
    /// `None` for a host that is off.
    processes: Vec<Option<Processes>>,
    // After the processes that run in it.
    underlay: Underlay,
    session: Session,
    tree: PathBuf,
    power_cuts: u32,
    /// Whether a fault in dockerd's log fails a test at the end of a host.
    checks_docker: bool,
}

impl Deref for Booted {
    type Target = Hosts;

    fn deref(&self) -> &Hosts {
        &self.hosts
    }
}

/// A test that fails shows what the agents and Docker logged.
impl Drop for Booted {
    fn drop(&mut self) {
        if !thread::panicking() {
            let checked = (0..self.count()).try_for_each(|place| self.check_before_end(place));
            assert!(checked.is_ok(), "{checked:?}");
            return;
        }
        for host in &self.hosts.debians {
            let what = format!("journal of host {}", host.name);
            report_failure(&what, &anyhow!(journal(host)));
        }
    }
}

/// The last lines that the agent and Docker have logged. Empty if the host is off.
fn journal(host: &Debian) -> String {
    let lines = ["overlay-agent", "docker"].map(|unit| {
        let command =
            format!("journalctl --no-pager --output=short-precise --lines=30 --unit={unit}");
        host.sh(&command).unwrap_or_default()
    });
    lines.concat()
}

impl Index<usize> for Hosts {
    type Output = Debian;

    fn index(&self, place: usize) -> &Debian {
        &self.debians[place]
    }
}

impl Booted {
    /// Boots hosts for a test, from the directory in the environment variable `tree`.
    pub fn for_test(tree: &str, names: &[&str], files: &[(PathBuf, &str)]) -> Result<Self> {
        let checks_docker = tree != TREE;
        let tree = env::var_os(tree).with_context(|| format!("{tree} names no directory"))?;
        let session = Session::for_test()?;
        let mut booted = Self::boot(session, Wiring::default(), tree.as_ref(), names, files)?;
        booted.checks_docker = checks_docker;
        Ok(booted)
    }

    /// Boots hosts with these names from the files of `tree`. Each sees copies of the files below `/share`, under the
    /// given names.
    pub fn boot(
        session: Session,
        wiring: Wiring,
        tree: &Path,
        names: &[&str],
        files: &[(PathBuf, &str)],
    ) -> Result<Self> {
        let share = session.directory().join("share");
        fs::create_dir(&share).with_context(|| format!("make {}", share.display()))?;
        for (file, name) in files {
            fs::copy(file, share.join(name)).with_context(|| format!("copy {}", file.display()))?;
        }
        let underlay = Underlay::build(&session, "host", names, wiring)?;
        let machines = underlay.machines();
        let boot = |place: usize| Debian::boot(&session, &machines[place], tree);
        let (debians, processes): (_, Vec<_>) = in_parallel(names.len(), boot)?.into_iter().unzip();
        let addresses = machines.iter().map(|machine| machine.address().to_string());
        let hosts = Hosts {
            debians,
            addresses: addresses.collect(),
            share,
            switch: underlay.switch().ok().map(|it| it.name().to_owned()),
        };
        Ok(Self {
            hosts,
            processes: processes.into_iter().map(Some).collect(),
            underlay,
            session,
            tree: tree.to_owned(),
            power_cuts: 0,
            checks_docker: false,
        })
    }

    fn check_before_end(&self, place: usize) -> Result<()> {
        if self.checks_docker && self.processes[place].is_some() {
            self.check_dockers_log(place)?;
        }
        Ok(())
    }

    /// Ends a host without a last packet. Its files stay.
    pub fn power_off(&mut self, place: usize) -> Result<()> {
        self.check_before_end(place)?;
        self.power_cuts += 1;
        let label = format!("host-{}-{}", self[place].name, self.power_cuts);
        self.underlay.unplug(&self.session, place, &label)?;
        self.processes[place] = None;
        Ok(())
    }

    /// Boots hosts that are off, all at the same time.
    pub fn power_on(&mut self, places: &[usize]) -> Result<()> {
        let (underlay, session, tree) = (&self.underlay, &self.session, &self.tree);
        let booted = in_parallel(places.len(), |index| {
            underlay.plug(places[index])?;
            Debian::boot(session, &underlay.machines()[places[index]], tree)
        })?;
        for (&place, (debian, processes)) in places.iter().zip(booted) {
            self.hosts.debians[place] = debian;
            self.processes[place] = Some(processes);
        }
        Ok(())
    }

    /// The network namespace of a host. One that is off has a new one, in which it will boot.
    pub fn namespace(&self, place: usize) -> &Namespace {
        &self.underlay.machines()[place].namespace
    }

    pub fn session(&self) -> &Session {
        &self.session
    }
}

fn in_parallel<T: Send>(
    count: usize,
    action: impl Fn(usize) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    let action = &action;
    thread::scope(|scope| {
        let threads: Vec<_> = (0..count)
            .map(|place| scope.spawn(move || action(place)))
            .collect();
        let results = threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)));
        results.collect()
    })
}

impl Hosts {
    /// Copies a file or a directory to `/share`.
    pub fn share(&self, path: &Path, name: &str) -> Result<()> {
        process::run(
            Command::new("cp")
                .arg("-a")
                .arg(path)
                .arg(self.shared(name)),
        )
        .map(drop)
    }

    /// The path by which this process finds a file below `/share`.
    pub fn shared(&self, name: &str) -> PathBuf {
        self.share.join(name)
    }

    /// The namespace of the switch between the hosts.
    pub fn switch(&self) -> Result<Namespace> {
        let name = self.switch.as_ref().context("the underlay has no switch")?;
        Ok(Namespace::borrowed(name))
    }

    /// Calls `action` with the place of each host, for all at the same time.
    pub fn on_each(&self, action: impl Fn(usize) -> Result<()> + Sync) -> Result<()> {
        in_parallel(self.count(), action).map(drop)
    }

    pub fn count(&self) -> usize {
        self.debians.len()
    }

    pub fn address(&self, place: usize) -> &str {
        &self.addresses[place]
    }

    /// Runs a script on the host at `place`. An error quotes the host's journal.
    pub fn sh(&self, place: usize, script: &str) -> Result<String> {
        let host = &self.debians[place];
        host.sh(script)
            .map_err(|error| anyhow!("{error:#}\n{}", journal(host)))
    }

    /// Runs a script until it succeeds.
    pub fn await_success(&self, place: usize, script: &str) -> Result<()> {
        self.await_success_within(AGREED, place, script)
    }

    /// The same with another time limit.
    pub fn await_success_within(&self, limit: Duration, place: usize, script: &str) -> Result<()> {
        let is_done = || self.debians[place].sh(script).is_ok();
        if interrupt::wait_until(limit, is_done)? {
            return Ok(());
        }
        self.sh(place, script).map(drop)
    }

    /// Runs a script until it succeeds without printing `text`. A script that fails has shown nothing.
    pub fn await_absence(&self, place: usize, script: &str, text: &str) -> Result<()> {
        let is_absent = || {
            self.debians[place]
                .sh(script)
                .is_ok_and(|printed| !printed.contains(text))
        };
        if !interrupt::wait_until(AGREED, is_absent)? {
            let printed = self.sh(place, script)?;
            ensure!(
                !printed.contains(text),
                "`{script}` still prints `{text}`:\n{printed}"
            );
        }
        Ok(())
    }

    /// What `doctor` reports. It is an error if `doctor` cannot ask the agent.
    pub fn doctor(&self, place: usize) -> Result<String> {
        self.sh(place, DOCTOR)
    }

    /// Waits until `doctor` runs and does not report `text`.
    pub fn await_no_finding(&self, place: usize, text: &str) -> Result<()> {
        self.await_absence(place, DOCTOR, text)
    }

    /// Makes a swarm of the hosts, whose agents run. The first is its manager.
    pub fn form_swarm(&self) -> Result<()> {
        let manager = self.address(0);
        self.sh(0, &format!("overlay swarm init --advertise-addr {manager}"))?;
        // Beside Docker's swarm, the manager has another port.
        let printed = self.sh(0, "overlay swarm join-token worker")?;
        let join = join_command(&printed)?;
        for place in 1..self.count() {
            self.sh(place, join)?;
        }
        Ok(())
    }
}

/// The command that joins a node, in the output of `swarm init` or `swarm join-token`.
pub fn join_command(printed: &str) -> Result<&str> {
    let mut lines = printed.lines().map(str::trim);
    let join = lines.find(|line| line.starts_with("overlay swarm join "));
    join.with_context(|| format!("no command to join in {printed}"))
}
