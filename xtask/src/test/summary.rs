//! The table at the end of a run: the time and the outcome of each phase.

use std::{
    fmt,
    ops::Range,
    time::{Duration, Instant},
};

use anyhow::Result;

use super::report::{Test, Verdict};

/// The exit status of a run in which no test has failed, but some could not run.
const INCOMPLETE: u8 = 3;

#[derive(Debug)]
pub(super) struct Summary {
    began: Instant,
    phases: Vec<Phase>,
}

/// A step of the preparation, or the tests of a suite.
#[derive(Debug)]
pub(super) struct Phase {
    name: String,
    time: Duration,
    /// `None` for a step of the preparation.
    counts: Option<Counts>,
    /// The arguments of `cargo xtask test` that run it alone.
    arguments: String,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
struct Counts {
    passed: usize,
    failed: usize,
    not_run: usize,
}

impl Phase {
    /// Does a step of the preparation, and prints its time.
    pub(super) fn prepare<T>(name: &str, step: impl FnOnce() -> Result<T>) -> Result<(T, Self)> {
        let began = Instant::now();
        let done = step()?;
        let phase = Self {
            name: name.to_owned(),
            time: began.elapsed(),
            counts: None,
            arguments: String::new(),
        };
        eprintln!("{name}: done in {}", clock(phase.time));
        Ok((done, phase))
    }

    pub(super) fn of_tests(name: String, arguments: String, tests: &[&Test]) -> Self {
        let mut counts = Counts::default();
        for test in tests {
            *match test.verdict {
                Verdict::Passed => &mut counts.passed,
                Verdict::Failed(_) => &mut counts.failed,
                Verdict::NotRun(_) => &mut counts.not_run,
            } += 1;
        }
        Self {
            name,
            time: covered(tests.iter().map(|test| test.time.clone()).collect()),
            counts: Some(counts),
            arguments,
        }
    }

    /// A whole suite that could not run. It counts as one test.
    pub(super) fn not_run(name: String, arguments: String) -> Self {
        Self::counted(
            name,
            arguments,
            Counts {
                not_run: 1,
                ..Counts::default()
            },
        )
    }

    /// The same for one whose preparation has failed.
    pub(super) fn failed(name: String, arguments: String) -> Self {
        Self::counted(
            name,
            arguments,
            Counts {
                failed: 1,
                ..Counts::default()
            },
        )
    }

    fn counted(name: String, arguments: String, counts: Counts) -> Self {
        Self {
            name,
            time: Duration::ZERO,
            counts: Some(counts),
            arguments,
        }
    }
}

impl Summary {
    pub(super) fn begin() -> Self {
        Self {
            began: Instant::now(),
            phases: Vec::new(),
        }
    }

    /// Leaves out a suite of which the filter has chosen no test.
    pub(super) fn add(&mut self, phase: Phase) {
        if phase.counts != Some(Counts::default()) {
            self.phases.push(phase);
        }
    }

    pub(super) fn status(&self) -> u8 {
        match self.total() {
            Counts { failed: 1.., .. } => 1,
            Counts { not_run: 1.., .. } => INCOMPLETE,
            Counts { .. } => 0,
        }
    }

    pub(super) fn has_tests(&self) -> bool {
        self.total() != Counts::default()
    }

    fn total(&self) -> Counts {
        let all = self.phases.iter().filter_map(|phase| phase.counts);
        all.fold(Counts::default(), |sum, counts| Counts {
            passed: sum.passed + counts.passed,
            failed: sum.failed + counts.failed,
            not_run: sum.not_run + counts.not_run,
        })
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for phase in &self.phases {
            if phase.counts.is_some_and(|it| it.failed + it.not_run > 0) {
                let Phase {
                    name, arguments, ..
                } = phase;
                writeln!(f, "to repeat {name}: cargo xtask test {arguments}")?;
            }
        }
        let names = self.phases.iter().map(|phase| phase.name.len());
        let width = names.max().unwrap_or_default().max("phase".len());
        writeln!(
            f,
            "{:width$}      time  passed  failed  could not run",
            "phase"
        )?;
        let phases = self.phases.iter().map(|it| (&*it.name, it.time, it.counts));
        let total = ("all", self.began.elapsed(), Some(self.total()));
        for (name, time, counts) in phases.chain([total]) {
            write!(f, "{name:width$}{:>10}", clock(time))?;
            if let Some(Counts {
                passed,
                failed,
                not_run,
            }) = counts
            {
                write!(f, "{passed:>8}{failed:>8}{not_run:>15}")?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

/// For how long at least one of these tests ran.
fn covered(mut times: Vec<Range<Duration>>) -> Duration {
    times.sort_by_key(|time| time.start);
    let (mut sum, mut reached) = (Duration::ZERO, Duration::ZERO);
    for time in times {
        sum += time.end.saturating_sub(time.start.max(reached));
        reached = reached.max(time.end);
    }
    sum
}

fn clock(time: Duration) -> String {
    let seconds = time.as_secs();
    format!("{}m {:02}s", seconds / 60, seconds % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn test(seconds: Range<u64>, verdict: Verdict) -> Test {
        Test {
            program: String::new(),
            name: String::new(),
            time: Duration::from_secs(seconds.start)..Duration::from_secs(seconds.end),
            verdict,
        }
    }

    fn add(summary: &mut Summary, name: &str, tests: &[Test]) -> u8 {
        let tests: Vec<&Test> = tests.iter().collect();
        summary.add(Phase::of_tests(
            name.to_owned(),
            format!("{name} --full"),
            &tests,
        ));
        summary.status()
    }

    #[test]
    fn the_worst_phase_decides_and_each_that_has_not_passed_can_be_repeated() {
        let mut summary = Summary::begin();
        let passed = [0..50, 10..20, 40..70, 100..105].map(|it| test(it, Verdict::Passed));

        assert_eq!(add(&mut summary, "unit", &passed), 0);
        assert_eq!(add(&mut summary, "apps", &[]), 0);
        let not_run = [test(0..1, Verdict::NotRun(String::new()))];
        assert_eq!(add(&mut summary, "engines", &not_run), INCOMPLETE);
        let failed = [test(5..7, Verdict::Failed(String::new()))];
        assert_eq!(add(&mut summary, "netns", &failed), 1);

        let printed = summary.to_string();
        let (phases, total) = printed.split_once("all ").expect("a total");
        assert_eq!(
            phases,
            "to repeat engines: cargo xtask test engines --full\n\
             to repeat netns: cargo xtask test netns --full\n\
             phase        time  passed  failed  could not run\n\
             unit       1m 15s       4       0              0\n\
             engines    0m 01s       0       0              1\n\
             netns      0m 02s       0       1              0\n"
        );
        assert!(
            total.ends_with("       4       1              1\n"),
            "{total}"
        );
    }
}
