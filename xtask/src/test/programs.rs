//! The test programs of overlay-tests, for virtual machines to run.

use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result};
use serde_json::Value;

use crate::{process, workspace};

/// Builds the test program `name` of overlay-tests and returns its path.
pub(super) fn built(name: &str) -> Result<PathBuf> {
    built_by(workspace::cargo_for_all("test"), name)
}

/// The same, with this `cargo test`.
pub(super) fn built_by(mut cargo: Command, name: &str) -> Result<PathBuf> {
    cargo
        .args(["--quiet", "--no-run", "--test", name])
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

/// The names of all tests of a test program.
pub(super) fn listed(program: &Path) -> Result<Vec<String>> {
    let mut list = Command::new(program);
    list.args(["--list", "--format=terse"]);
    let listed = process::output(list)?;
    let names = listed
        .lines()
        .filter_map(|line| line.strip_suffix(": test"));
    Ok(names.map(str::to_owned).collect())
}
