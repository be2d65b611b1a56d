//! The memory, descriptors and processor time of a process.

use std::{
    fs,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use overlay_tests::{Host, interrupt};

use crate::files;

/// Clock ticks per second in /proc/PID/stat.
const TICKS_PER_SECOND: f64 = 100.0;

/// Indices of user and system time in /proc/PID/stat, counted from the state that follows the name.
const TIMES: [usize; 2] = [11, 12];

/// The same with those of the children that it has waited for.
const ALL_TIMES: [usize; 4] = [11, 12, 13, 14];

/// A process, by its directory below `/proc`.
pub(super) struct Process(PathBuf);

impl Process {
    pub(super) fn at(directory: PathBuf) -> Self {
        Self(directory)
    }

    pub(super) fn agent_of(host: &Host) -> Result<Self> {
        let pid = host.agent_pid().context("the agent is not running")?;
        Ok(Self(format!("/proc/{pid}").into()))
    }

    /// In units of 1 000 000 bytes.
    pub(super) fn resident_megabytes(&self) -> Result<f64> {
        self.megabytes("VmRSS:")
    }

    /// Without the program's file, which all its processes share.
    pub(super) fn own_megabytes(&self) -> Result<f64> {
        self.megabytes("RssAnon:")
    }

    fn megabytes(&self, key: &str) -> Result<f64> {
        let kibibytes = files::read(&self.0.join("status"))?
            .lines()
            .find_map(|line| line.strip_prefix(key))
            .and_then(|rest| rest.trim().strip_suffix(" kB"))
            .and_then(|number| number.trim().parse::<f64>().ok())
            .context("could not parse the memory usage in /proc")?;
        Ok(kibibytes * 1024.0 / 1e6)
    }

    pub(super) fn descriptors(&self) -> Result<u32> {
        let listed = fs::read_dir(self.0.join("fd")).context("could not list open files")?;
        Ok(listed.count().try_into()?)
    }

    pub(super) fn processor_seconds(&self) -> Result<f64> {
        let stat = files::read(&self.0.join("stat"))?;
        parse(&stat, &TIMES).context("could not parse the CPU time in /proc")
    }

    /// Includes the children that have ended.
    pub(super) fn total_seconds(&self) -> Result<f64> {
        let stat = files::read(&self.0.join("stat"))?;
        parse(&stat, &ALL_TIMES).context("could not parse the CPU time in /proc")
    }

    /// Waits, and returns the percentage of a core that each process has taken meanwhile.
    pub(super) fn idle_shares(processes: &[Self], time: Duration) -> Result<Vec<f64>> {
        let times = || processes.iter().map(Self::processor_seconds);
        let (before, begun) = (times().collect::<Result<Vec<f64>>>()?, Instant::now());
        interrupt::pause(time)?;
        let elapsed = begun.elapsed().as_secs_f64();
        let both = times().zip(before);
        both.map(|(after, before)| Ok((after? - before) / elapsed * 100.0))
            .collect()
    }
}

fn parse(stat: &str, times: &[usize]) -> Option<f64> {
    // The name may contain spaces and parentheses.
    let (_, rest) = stat.rsplit_once(')')?;
    let fields: Vec<&str> = rest.split_whitespace().collect();
    let ticks = times
        .iter()
        .map(|index| fields.get(*index)?.parse::<f64>().ok());
    Some(ticks.sum::<Option<f64>>()? / TICKS_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_and_system_time_are_added() {
        let stat = "17 (a (b) c) S 1 17 17 0 -1 4194560 900 0 3 0 150 50 0 0 20 0 5 0 100 1000 200";

        assert_eq!(parse(stat, &TIMES), Some(2.0));
        assert_eq!(parse("17", &TIMES), None);
    }
}
