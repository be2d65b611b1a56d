//! Runs tests with cargo-nextest. `.config/nextest.toml` has their order and their time limits.

use std::{
    env,
    num::NonZero,
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use anyhow::{Context as _, Result, ensure};

use super::report::Report;
use crate::{files, packages::Install, process, vm, workspace};

/// The oldest version that knows all of our configuration, and the one that is installed.
const OLDEST: &str = "0.9.100";
const VERSION: &str = "0.9.143";

/// Most tests wait more than they compute.
const TESTS_PER_PROCESSOR: usize = 3;

/// Returns the program: this machine's if it is new enough, else one in `target/tools`, which is built if necessary.
pub(super) fn find(install: Install) -> Result<PathBuf> {
    let tools = workspace::target_dir("tools");
    let own = tools.join("bin/cargo-nextest");
    let mut candidates = [PathBuf::from("cargo-nextest"), own.clone()].into_iter();
    if let Some(found) = candidates.find(|program| is_usable(program)) {
        return Ok(found);
    }
    ensure!(
        install == Install::Allowed,
        "cargo-nextest {OLDEST} or newer not found: run `cargo install cargo-nextest --locked`"
    );
    crate::build::install_tool("cargo-nextest", VERSION, |_cargo| {})?;
    Ok(own)
}

fn is_usable(program: &Path) -> bool {
    let mut command = Command::new(program);
    command.args(["nextest", "--version"]);
    process::output(command).is_ok_and(|printed| {
        let version = printed.split_whitespace().nth(1);
        version.is_some_and(|version| vm::version_pieces(version) >= vm::version_pieces(OLDEST))
    })
}

/// The command that runs the tests of cargo's `targets` that match the filterset.
pub(super) fn command(
    program: &Path,
    targets: &[&str],
    filterset: &str,
    is_privileged: bool,
) -> Command {
    let mut nextest = workspace::like_cargo(program);
    nextest
        .args(["nextest", "run", "--workspace", "--cargo-quiet"])
        .args(targets)
        .args(["--no-tests=pass", "--filterset", filterset]);
    if is_privileged {
        let runner = format!(
            "CARGO_TARGET_{}_UNKNOWN_LINUX_GNU_RUNNER",
            env::consts::ARCH.to_uppercase()
        );
        // A plain `cargo test` ignores the tests that need root or files of this program.
        nextest
            .arg("--run-ignored=all")
            .env(runner, ".config/as-nobody");
    }
    if env::var_os("NEXTEST_TEST_THREADS").is_none() {
        let processors = thread::available_parallelism().map_or(1, NonZero::get);
        nextest.arg(format!(
            "--test-threads={}",
            processors * TESTS_PER_PROCESSOR
        ));
    }
    nextest
}

/// Where nextest writes its report, whatever cargo's target directory is.
pub(super) fn junit() -> PathBuf {
    workspace::target_dir("nextest").join("default/junit.xml")
}

/// Runs a [`command`]. Failed tests are in the report; it is an error if nextest fails for another reason.
pub(super) fn run(mut nextest: Command) -> Result<Report> {
    files::remove_directory(&workspace::target_dir("nextest").join("default"))?;
    let status = nextest.status().context("could not start cargo-nextest")?;
    ensure!(junit().exists(), "cargo-nextest failed ({status})");
    let report = Report::parse(&files::read(&junit())?)
        .with_context(|| format!("could not parse {}", junit().display()))?;
    ensure!(
        status.success() || !report.is_success(),
        "cargo-nextest failed ({status})"
    );
    Ok(report)
}
