//! Builds the agent and its command line.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use overlay_tests::{Binaries, binaries};

use super::{Musl, ToolOptions, ebpf};
use crate::{architecture::Architecture, process, workspace};

/// The agent and its command line, and their requirements: those that `OVERLAY_BINARIES` names, else those that
/// `build` builds.
pub(crate) fn prebuilt_or(
    tooling: &ToolOptions,
    build: impl FnOnce() -> Result<Binaries>,
) -> Result<Binaries> {
    if std::env::var_os(binaries::VARIABLE).is_some() {
        return Binaries::find();
    }
    ebpf(tooling)?;
    build()
}

/// Builds the agent and the command line; the eBPF object must exist.
pub(crate) fn agent() -> Result<Binaries> {
    let mut cargo = workspace::cargo();
    cargo.args(["build", "--release", "--package", "overlay-agent"]);
    process::run("building overlay and overlay-agent", cargo)?;
    Binaries::within(&workspace::cargo_target().join("release"))
}

/// The programs of the packages, or those that `OVERLAY_BINARIES` names.
pub(crate) fn packaged(tooling: &ToolOptions) -> Result<Binaries> {
    prebuilt_or(tooling, || musl(tooling)?.agent())
}

fn musl(tooling: &ToolOptions) -> Result<Musl> {
    Musl::ready(Architecture::of_this_machine()?, tooling)
}

/// Builds the agent and the command line for tests: in half the time, and with debug assertions. The eBPF object,
/// which processes the packets, must exist.
pub(crate) fn debug() -> Result<Binaries> {
    with_tests(&["--test=testbed"])?;
    Binaries::within(&workspace::cargo_target().join("debug"))
}

/// As [`debug`], with `tests`: `--tests`, or `--test=NAME` for each.
pub(crate) fn with_tests(tests: &[&str]) -> Result<()> {
    let mut cargo = workspace::cargo_for_all("build");
    cargo
        .args(["--bin=overlay", "--bin=overlay-agent"])
        .args(tests);
    process::run("building overlay, overlay-agent and their tests", cargo)
}

/// A program of `xtask/crowd`: built like those of the packages, or beside those that `OVERLAY_BINARIES` names.
pub(crate) fn helper(name: &str, tooling: &ToolOptions) -> Result<PathBuf> {
    let directory = if let Some(directory) = std::env::var_os(binaries::VARIABLE) {
        directory.into()
    } else {
        ebpf(tooling)?;
        musl(tooling)?.build("overlay-crowd")?
    };
    let program = directory.join(name);
    ensure!(
        program.is_file(),
        "{} not found; build the package overlay-crowd",
        program.display()
    );
    Ok(program)
}
