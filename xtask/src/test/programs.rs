//! The test programs of overlay-tests: cargo builds and runs them, and their results are added up.

use std::{
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::tally::Tally;
use crate::{process, workspace};

/// `cargo test` of `what`.
pub(super) fn tests(what: &[&str], to_tests: &[&str], filter: Option<&str>) -> Command {
    let mut cargo = workspace::cargo_for_all("test");
    cargo
        .arg("--no-fail-fast")
        .args(what)
        .arg("--")
        .args(to_tests)
        .args(filter);
    cargo
}

/// Runs `command`, prints its output, and adds up the results in it.
pub(super) fn tallied(mut command: Command, tally: &mut Tally) -> Result<()> {
    let shown = process::command_line(&command);
    let mut child = command
        .stdout(Stdio::piped())
        .spawn()
        .with_context(|| format!("could not start `{shown}`"))?;
    let stdout = child
        .stdout
        .take()
        .context("could not read the command's output")?;
    for line in BufReader::new(stdout).split(b'\n') {
        let line = line.with_context(|| format!("could not read the output of `{shown}`"))?;
        let line = String::from_utf8_lossy(&line);
        println!("{line}");
        tally.add_line(&line);
    }
    let status = child
        .wait()
        .with_context(|| format!("could not wait for `{shown}`"))?;
    ensure!(status.success(), "`{shown}` failed ({status})");
    Ok(())
}

/// Checks that overlay-tests has the test program `name`.
pub(super) fn must_exist(name: &str) -> Result<()> {
    ensure!(
        test_programs()?.iter().any(|program| program == name),
        "test target `{name}` not found in tests/Cargo.toml"
    );
    Ok(())
}

/// The names of all test programs of overlay-tests.
pub(super) fn test_programs() -> Result<Vec<String>> {
    let mut cargo = workspace::cargo();
    cargo.args(["metadata", "--no-deps", "--format-version=1"]);
    let metadata: Value = serde_json::from_str(&process::output(cargo)?)
        .context("could not parse the output of `cargo metadata`")?;
    let targets = list(&metadata["packages"])
        .filter(|package| package["name"] == "overlay-tests")
        .flat_map(|package| list(&package["targets"]));
    let tests = targets.filter(|target| list(&target["kind"]).any(|kind| kind == "test"));
    let names = tests.filter_map(|target| target["name"].as_str());
    Ok(names.map(str::to_owned).collect())
}

/// Builds the test program `name` of overlay-tests and returns its path.
pub(super) fn built(name: &str) -> Result<PathBuf> {
    built_by(workspace::cargo_for_all("test"), name)
}

/// The same, with this `cargo test`.
pub(super) fn built_by(mut cargo: Command, name: &str) -> Result<PathBuf> {
    cargo
        .args(["--no-run", "--test", name])
        .arg("--message-format=json-render-diagnostics")
        .stderr(Stdio::inherit());
    let messages = process::output(cargo)?;
    let mut programs = messages
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .filter(|message| message["target"]["name"] == name)
        .filter_map(|message| message["executable"].as_str().map(PathBuf::from));
    programs
        .next_back()
        .with_context(|| format!("cargo did not build the test target `{name}`"))
}

/// The names of the tests that a test program would run with these arguments.
pub(super) fn listed<'a>(
    program: &Path,
    arguments: impl IntoIterator<Item = &'a str>,
) -> Result<Vec<String>> {
    let mut list = Command::new(program);
    list.args(["--list", "--format=terse"]).args(arguments);
    let listed = process::output(list)?;
    let names = listed
        .lines()
        .filter_map(|line| line.strip_suffix(": test"));
    Ok(names.map(str::to_owned).collect())
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
