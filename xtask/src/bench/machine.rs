//! The load of the machine's processors, which all subjects share.

use std::{
    fs,
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use nix::sys::{
    resource::{UsageWho, getrusage},
    time::TimeValLike as _,
};
use overlay_tests::{interrupt, process::Daemon};

use super::{guest, measure::Route};

/// /proc/stat counts processor time in hundredths of a second.
const TICKS_PER_SECOND: f64 = 100.0;

/// Share of idle time that counts as an idle machine.
const IDLE: f64 = 0.9;

/// How long the machine must have been idle.
const IDLE_PERIOD: Duration = Duration::from_millis(250);

/// Processor time since boot, of all processors together, in ticks.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct CpuTime {
    busy: f64,
    idle: f64,
    stolen: f64,
}

impl CpuTime {
    pub(crate) fn now() -> Result<Self> {
        let text = fs::read_to_string("/proc/stat").context("could not read /proc/stat")?;
        Self::parse(&text).context("could not parse /proc/stat")
    }

    fn parse(text: &str) -> Option<Self> {
        let mut ticks = text
            .lines()
            .next()?
            .strip_prefix("cpu ")?
            .split_whitespace();
        let mut next = || ticks.next()?.parse::<f64>().ok();
        let (user, nice, system, idle) = (next()?, next()?, next()?, next()?);
        let (waiting, interrupts, soft_interrupts, stolen) = (next()?, next()?, next()?, next()?);
        Some(Self {
            busy: user + nice + system + interrupts + soft_interrupts,
            idle: idle + waiting,
            stolen,
        })
    }

    /// Seconds of processor work between `earlier` and this.
    fn busy_seconds_since(self, earlier: Self) -> f64 {
        (self.busy - earlier.busy) / TICKS_PER_SECOND
    }

    fn idle_share_since(self, earlier: Self) -> f64 {
        let idle = self.idle - earlier.idle;
        let all = idle + (self.busy - earlier.busy) + (self.stolen - earlier.stolen);
        if all > 0.0 { idle / all } else { 1.0 }
    }
}

/// Runs `work`, and returns with its result the seconds for which all processors were busy meanwhile. The kernel samples
/// that at its ticks, so it is only right for work at full speed.
pub(crate) fn busy_during<T>(work: impl FnOnce() -> Result<T>) -> Result<(T, f64)> {
    let before = CpuTime::now()?;
    let result = work()?;
    Ok((result, CpuTime::now()?.busy_seconds_since(before)))
}

/// Runs `work`, and returns with its result the processor seconds of the processes that it starts and ends. The scheduler
/// measures that exactly, also for paced work. It includes their packets' soft interrupts, unless the kernel counts these
/// apart (`CONFIG_IRQ_TIME_ACCOUNTING`).
pub(crate) fn used_by<T>(work: impl FnOnce() -> Result<T>) -> Result<(T, f64)> {
    let used = || {
        let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
        let both = (usage.user_time() + usage.system_time()).num_microseconds();
        anyhow::Ok(Duration::from_micros(both.unsigned_abs()).as_secs_f64())
    };
    let before = used()?;
    let result = work()?;
    Ok((result, used()? - before))
}

/// Keeps every processor from going idle, by processes that yield to all others, until these are dropped. Waking a
/// virtual processor costs more than a packet.
pub(crate) fn keep_awake(directory: &Path) -> Result<Vec<Daemon>> {
    let spin = |processor: usize| {
        let mut command = Command::new("setpriv");
        command.args([
            "--pdeathsig",
            "KILL",
            "chrt",
            "--idle",
            "0",
            "taskset",
            "--cpu-list",
        ]);
        command.args([&processor.to_string(), "sh", "-c", "while :; do :; done"]);
        Daemon::start("an idle loop", &mut command, &directory.join("awake.log"))
    };
    // Where instructions are counted, waking costs nothing.
    let count = if guest::is_inside() { 0 } else { processors() };
    (0..count).map(spin).collect()
}

/// The processors for the two ends of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Placement {
    /// Each end on its own processor, like two machines; otherwise the scheduler's choice affects the results.
    Apart,
    /// Both on the only processor, ahead of all other processes.
    Together,
    Anywhere,
}

impl Placement {
    /// `Apart` if there are two processors.
    pub(crate) fn for_this_machine() -> Self {
        if processors() > 1 {
            Self::Apart
        } else {
            Self::Together
        }
    }

    /// Pins the two ends accordingly.
    pub(crate) fn of(self, route: &Route) -> Route {
        match self {
            Self::Apart => route.pinned(),
            Self::Together | Self::Anywhere => route.clone(),
        }
    }
}

pub(crate) fn processors() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

/// Waits until the machine was idle for a moment, for `idle_timeout` seconds at most. Returns false if it never was.
pub(crate) fn wait_until_idle(idle_timeout: u32) -> Result<bool> {
    let began = Instant::now();
    while began.elapsed().as_secs() < idle_timeout.into() {
        let before = CpuTime::now()?;
        interrupt::pause(IDLE_PERIOD)?;
        if CpuTime::now()?.idle_share_since(before) > IDLE {
            return Ok(true);
        }
    }
    Ok(false)
}

/// One line about the machine, for the figures.
pub(crate) fn description(placement: Placement) -> String {
    let read = |path| {
        fs::read_to_string(path)
            .unwrap_or_default()
            .trim()
            .to_owned()
    };
    let placed = match placement {
        Placement::Apart => "sender pinned to CPU 0 and receiver to CPU 1",
        Placement::Together | Placement::Anywhere => "no CPU pinning",
    };
    let clock = if guest::is_inside() {
        "; the clock counts instructions, so a nanosecond is one instruction"
    } else {
        ""
    };
    format!(
        "Linux {}, {} CPUs (which also handle softirqs), {placed}, default TCP congestion control {}{clock}",
        read("/proc/sys/kernel/osrelease"),
        processors(),
        read("/proc/sys/net/ipv4/tcp_congestion_control"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_of_the_time_between_two_looks() {
        let before = CpuTime::parse("cpu  100 0 100 1000 0 0 0 0 0 0\ncpu0 …").expect("times");
        let after = CpuTime::parse("cpu  110 0 110 1070 10 0 0 0 0 0\n").expect("times");

        assert!((after.idle_share_since(before) - 0.8).abs() < 1e-9);
        assert!((after.busy_seconds_since(before) - 0.2).abs() < 1e-9);
    }
}
