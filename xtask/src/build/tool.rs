//! Programs from crates.io that builds and tests need.

use std::process::Command;

use anyhow::{Context as _, Result};

use crate::{files, process, workspace};

/// Builds a crate's program into `target/tools/bin`. `adjust` may add to the command.
pub(crate) fn install_tool(
    name: &str,
    version: &str,
    adjust: impl FnOnce(&mut Command),
) -> Result<()> {
    let tools = workspace::target_dir("tools");
    let scratch = tools.join(format!("build-{name}"));
    let mut cargo = workspace::cargo();
    cargo
        .args(["install", name, "--version", version, "--locked"])
        // Libraries and other programs do their work, so optimising these only takes time.
        .args(["--debug", "--config=profile.dev.debug=false", "--force"])
        .arg("--root")
        .arg(tools)
        .arg("--target-dir")
        .arg(&scratch);
    for variable in [
        "CARGO_BUILD_TARGET",
        "CARGO_ENCODED_RUSTFLAGS",
        "LD_LIBRARY_PATH",
        "RUSTFLAGS",
    ] {
        cargo.env_remove(variable);
    }
    adjust(&mut cargo);
    process::step(&format!("building {name} {version}"), cargo)
        .with_context(|| format!("could not build {name}"))?;
    files::remove_directory(&scratch)
}
