//! Builds statically linked binaries.

use std::{path::Path, process::Command};

use anyhow::{Result, bail};
use overlay_tests::Binaries;

use super::archives::Target;
use crate::{packages::Install, process, workspace};

/// Builds the agent and the command line without dynamic libraries.
pub(super) fn build(target: Target, install: Install) -> Result<Binaries> {
    let triple = target.triple;
    ensure_library(triple, install)?;
    let mut cargo = workspace::cargo();
    cargo
        .args(["build", "--release", "--package=overlay-agent", "--target"])
        .arg(triple)
        .env("CARGO_PROFILE_RELEASE_STRIP", "symbols");
    process::run("building static binaries", cargo)?;
    Binaries::within(&workspace::cargo_target().join(triple).join("release"))
}

/// Finds or installs Rust's standard library for static programs.
fn ensure_library(triple: &str, install: Install) -> Result<()> {
    let mut rustc = Command::new("rustc");
    rustc
        .current_dir(workspace::root())
        .args(["--print=target-libdir", "--target", triple]);
    let directory = process::output(rustc)?;
    if Path::new(directory.trim()).exists() {
        return Ok(());
    }
    if install == Install::Forbidden {
        bail!(
            "Rust's standard library for {triple} is missing; install it with `rustup target add {triple}`"
        );
    }
    let mut rustup = Command::new("rustup");
    rustup
        .current_dir(workspace::root())
        .args(["target", "add", triple]);
    process::step(
        "installing Rust's standard library for static binaries",
        rustup,
    )
}
