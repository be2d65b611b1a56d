//! Runs tests side by side, each in a process of its own.
//!
//! Threads would share their files: a command that one test starts holds the sockets of all others until it is
//! executed, so that a port stays in use after its test has closed it.

use std::{
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    sync::{
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
    thread,
};

use anyhow::{Context as _, Result};

use super::{
    programs::{built, listed},
    tally::Tally,
};
use crate::workspace;

/// In the names of tests with a time limit that other tests on the same processors could make them miss.
const TIMED: &str = "::timed_";

/// Runs the tests of these test programs of overlay-tests, in their order and `width` at a time; then the
/// timed ones alone.
pub(super) fn run(
    programs: &[String],
    width: usize,
    filter: Option<&str>,
    tally: &mut Tally,
) -> Result<()> {
    let mut tests: Vec<(PathBuf, String)> = Vec::new();
    for name in programs {
        let program = built(name)?;
        let names = listed(&program, filter)?.into_iter();
        tests.extend(names.map(|name| (program.clone(), name)));
    }
    println!("running {} tests", tests.len());
    let (timed, others): (Vec<_>, Vec<_>) = tests
        .into_iter()
        .partition(|(_, name)| name.contains(TIMED));
    in_parallel(&others, width, tally)?;
    in_parallel(&timed, 1, tally)
}

fn in_parallel(tests: &[(PathBuf, String)], width: usize, tally: &mut Tally) -> Result<()> {
    let next = AtomicUsize::new(0);
    let take = || tests.get(next.fetch_add(1, Ordering::Relaxed));
    let (sender, outcomes) = mpsc::channel();
    thread::scope(|scope| {
        for sender in vec![sender; width] {
            scope.spawn(move || {
                while let Some((program, name)) = take()
                    && sender.send((name, run_one(program, name))).is_ok()
                {}
            });
        }
        for (name, output) in outcomes {
            tally.add(&report(name, &output?));
        }
        Ok(())
    })
}

fn run_one(program: &Path, name: &str) -> Result<Output> {
    Command::new(program)
        .args(["--exact", name])
        .current_dir(workspace::root().join("tests"))
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("could not start {}", program.display()))
}

/// Prints the result of a test, and all its output if it has failed.
fn report(name: &str, output: &Output) -> Tally {
    let mut tally = Tally::default();
    let stdout = String::from_utf8_lossy(&output.stdout);
    eprint!("{}", String::from_utf8_lossy(&output.stderr));
    if output.status.success() {
        stdout.lines().for_each(|line| tally.add_line(line));
        let word = if tally.passed() == 0 { "ignored" } else { "ok" };
        println!("test {name} ... {word}");
    } else {
        tally.add_failure();
        println!("{stdout}{name} failed ({})", output.status);
    }
    tally
}
