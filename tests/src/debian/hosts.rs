//! Hosts with Debian on one underlay.

use std::{
    env, fs,
    ops::Index,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow};

use super::Debian;
use crate::{Session, Underlay, Wiring, interrupt, process};

/// Environment variable: the directory with the hosts' files.
pub const TREE: &str = "OVERLAY_TREE";

/// How long agents may take to agree, on an emulated machine.
const AGREED: Duration = Duration::from_mins(2);

#[derive(Debug)]
pub struct Hosts {
    debians: Vec<Debian>,
    addresses: Vec<String>,
    // After the processes that run in it.
    underlay: Underlay,
    session: Session,
}

impl Index<usize> for Hosts {
    type Output = Debian;

    fn index(&self, place: usize) -> &Debian {
        &self.debians[place]
    }
}

impl Hosts {
    /// Boots hosts from the directory that the environment names, for a test.
    pub fn for_test(names: &[&str], files: &[(PathBuf, &str)]) -> Result<Self> {
        let tree = env::var_os(TREE).with_context(|| format!("{TREE} names no directory"))?;
        let session = Session::for_test()?;
        Self::boot(session, Wiring::default(), tree.as_ref(), names, files)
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
        let machines = underlay.machines().iter();
        let boot = |machine| Debian::boot(&session, machine, tree);
        let debians = machines.clone().map(boot).collect::<Result<_>>()?;
        let addresses = machines.map(|machine| machine.address().to_string());
        Ok(Self {
            debians,
            addresses: addresses.collect(),
            underlay,
            session,
        })
    }

    /// Copies a file or a directory to `/share`.
    pub fn share(&self, path: &Path, name: &str) -> Result<()> {
        let copy = self.session.directory().join("share").join(name);
        process::run(Command::new("cp").arg("-a").arg(path).arg(copy)).map(drop)
    }

    pub fn session(&self) -> &Session {
        &self.session
    }

    pub fn underlay(&self) -> &Underlay {
        &self.underlay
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
        host.sh(script).map_err(|error| {
            let journal =
                host.sh("journalctl --no-pager --lines=30 --unit=overlay-agent --unit=docker");
            anyhow!("{error:#}\n{}", journal.unwrap_or_default())
        })
    }

    /// Runs a script until it succeeds.
    pub fn await_success(&self, place: usize, script: &str) -> Result<()> {
        let is_done = || self.debians[place].sh(script).is_ok();
        if interrupt::wait_until(AGREED, is_done)? {
            return Ok(());
        }
        self.sh(place, script).map(drop)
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
