//! Builds an earlier release for the upgrade tests.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};
use overlay_tests::{Binaries, binaries};

use crate::{
    build::ToolOptions,
    docker_plugin,
    package::{self, Packages},
    process, workspace,
};

/// The latest release, 0.7.0.
pub(super) const LATEST: &str = "bf5fd903";

/// A release from which no running node can be upgraded, 0.6.0.
pub(super) const OUTDATED: &str = "a55b46cd";

/// The test of an upgrade that needs Docker.
pub(super) const WITH_DOCKER: &str = "release::udp_services";

const RELEASES: &str = "releases";

/// The linker for eBPF programs, below `target`. All releases share it, because it takes long to build.
const LINKER: &str = "tools/bin/bpf-linker";

/// The directory with the programs of `commit`. They are built once; programs that the environment names are used
/// directly.
pub(super) fn programs(commit: &str) -> Result<PathBuf> {
    let variable = if commit == OUTDATED {
        binaries::OUTDATED
    } else {
        binaries::FORMER
    };
    if let Some(named) = env::var_os(variable) {
        return Ok(named.into());
    }
    let source = source(commit)?;
    let _lock = workspace::lock(RELEASES)?;
    let built = source.join("target/release");
    if Binaries::within(&built).is_ok() {
        return Ok(built);
    }
    share_linker(&source)?;
    let mut cargo = workspace::cargo();
    cargo
        .current_dir(&source)
        .args(["xtask", "build"])
        // The tests need its behaviour and its formats, and not its speed. Optimised, it takes three times as long to build.
        .env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "0")
        .env("CARGO_PROFILE_RELEASE_CODEGEN_UNITS", "16")
        .env("CARGO_PROFILE_RELEASE_LTO", "off")
        .env_remove("CARGO_TARGET_DIR");
    process::step(&format!("building release {commit}"), cargo)?;
    Binaries::within(&built)?;
    Ok(built)
}

/// The packages of `commit`: its [`programs`], scripts and units.
pub(super) fn packages(commit: &str, tooling: &ToolOptions) -> Result<Packages> {
    let source = source(commit)?;
    let binaries = Binaries::within(&programs(commit)?)?;
    package::of_programs("former", &source, &binaries, tooling)
}

/// The managed plugin of `commit`.
pub(super) fn plugin(commit: &str, tooling: &ToolOptions) -> Result<PathBuf> {
    let binaries = Binaries::within(&programs(commit)?)?;
    docker_plugin::of_release("former", &source(commit)?, &binaries, tooling)
}

/// The directory with the files of `commit`.
fn source(commit: &str) -> Result<PathBuf> {
    let _lock = workspace::lock(RELEASES)?;
    let name = full_name(commit)?;
    let source = workspace::target_dir(RELEASES).join(&name);
    if !source.exists() {
        check_out(&name, &source)?;
    }
    Ok(source)
}

fn git() -> Command {
    let mut git = Command::new("git");
    git.current_dir(workspace::root());
    git
}

fn full_name(commit: &str) -> Result<String> {
    let mut git = git();
    git.args(["rev-parse", "--verify", "--end-of-options"])
        .arg(format!("{commit}^{{commit}}"));
    let name = process::output(git).context("could not find the earlier release")?;
    Ok(name.trim().to_owned())
}

fn check_out(name: &str, directory: &Path) -> Result<()> {
    let mut git = git();
    // Forced, as a removed `target` may have had a worktree of this name.
    git.args(["worktree", "add", "--force", "--detach"])
        .arg(directory)
        .arg(name);
    process::step("checking out the earlier release", git)
}

fn share_linker(source: &Path) -> Result<()> {
    let ours = workspace::target_dir(LINKER);
    let theirs = source.join("target").join(LINKER);
    if theirs.exists() || !ours.exists() {
        return Ok(());
    }
    let directory = theirs
        .parent()
        .context("the linker's path has no parent directory")?;
    fs::create_dir_all(directory)
        .with_context(|| format!("could not create {}", directory.display()))?;
    fs::copy(&ours, &theirs).with_context(|| format!("could not write {}", theirs.display()))?;
    Ok(())
}
