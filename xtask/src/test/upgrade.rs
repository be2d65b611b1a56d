//! Builds an earlier release for the upgrade tests.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};
use overlay_tests::{Binaries, binaries};

use crate::{
    build::ToolOptions,
    docker_plugin, files,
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
    // The releases share the builds of their dependencies.
    let shared = workspace::target_dir(RELEASES).join("build");
    let cargo = |arguments: &[&str]| {
        let mut cargo = workspace::cargo();
        cargo
            .current_dir(&source)
            .args(arguments)
            .args(["--release", "--locked"])
            // The tests need its behaviour and its formats, and not its speed. Optimised, it takes three times as long to build.
            .env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "0")
            .env("CARGO_PROFILE_RELEASE_CODEGEN_UNITS", "16")
            .env("CARGO_PROFILE_RELEASE_LTO", "off")
            .env("CARGO_TARGET_DIR", &shared);
        cargo
    };
    // Cargo could not tell two commits of one version apart.
    process::output(cargo(&["clean", "--workspace"]))?;
    let building = cargo(&["build", "--package=overlay-agent"]);
    process::step(&format!("building release {commit}"), building)?;
    let Binaries { agent, cli } = Binaries::within(&shared.join("release"))?;
    files::make_once(&built, |fresh| {
        files::copy(&agent, &fresh.join("overlay-agent"))?;
        files::copy(&cli, &fresh.join("overlay"))
    })?;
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
