//! `cargo xtask check`: all static checks.

use std::process::Command;

use anyhow::{Result, ensure};

use crate::{
    build::{self, ToolOptions},
    links, packages, process, workspace,
};

#[derive(clap::Args)]
pub(crate) struct Options {
    #[command(flatten)]
    tooling: ToolOptions,
}

/// Programs for this machine, without those of overlay-ebpf.
const PROGRAMS: [&str; 4] = ["overlay", "overlay-agent", "overlay-crowd", "xtask"];

pub(crate) fn run(options: &Options) -> Result<()> {
    let of_host = || {
        [
            ("format", format()),
            ("lints", lints()),
            ("documentation", documentation()),
            ("links", links::check(workspace::root())),
            ("dependencies", dependencies()),
        ]
    };
    let of_ebpf = || {
        [
            ("eBPF object", build::check_ebpf(&options.tooling)),
            ("eBPF lints", build::lint_ebpf(&options.tooling)),
        ]
    };
    let (of_host, of_ebpf) = process::join(of_host, of_ebpf);
    let mut failed = Vec::new();
    for (name, outcome) in of_host.into_iter().chain(of_ebpf) {
        if let Err(error) = outcome {
            eprintln!("error: {name}: {error:#}");
            failed.push(name);
        }
    }
    ensure!(failed.is_empty(), "failed checks: {}", failed.join(", "));
    println!("all checks passed");
    Ok(())
}

/// Options in rustfmt.toml need a nightly rustfmt; a release keeps their results unchanged.
fn format() -> Result<()> {
    let mut nightly = Command::new("rustup");
    nightly.args(["which", "--toolchain", "nightly", "rustfmt"]);
    let mut cargo = workspace::cargo();
    if let Ok(rustfmt) = process::output(nightly) {
        cargo.env("RUSTFMT", rustfmt.trim());
    }
    cargo.args(["fmt", "--all", "--check"]);
    process::run("checking formatting", cargo)
}

fn lints() -> Result<()> {
    let mut cargo = workspace::cargo_for_all("clippy");
    cargo
        .args(["--lib", "--tests", "--examples"])
        .args(PROGRAMS.map(|program| format!("--bin={program}")))
        .args(["--", "--deny=warnings"]);
    process::run("running clippy", cargo)
}

fn documentation() -> Result<()> {
    let mut cargo = workspace::cargo_for_all("doc");
    // Examples enable the features of tests, as the lints do.
    cargo
        .args(["--no-deps", "--lib", "--examples", "--bin=xtask"])
        .env("RUSTDOCFLAGS", "--deny=warnings");
    process::run("checking the documentation", cargo)
}

/// Checks licences and sources according to deny.toml, if cargo-deny is installed.
fn dependencies() -> Result<()> {
    if !packages::is_on_path("cargo-deny") {
        eprintln!(
            "skipping the licence check: cargo-deny is not installed (run `cargo install cargo-deny --locked`)"
        );
        return Ok(());
    }
    let mut cargo = workspace::cargo();
    cargo.args(["deny", "check", "bans", "licenses", "sources"]);
    process::run("checking dependency licences and sources", cargo)
}
