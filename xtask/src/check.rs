//! `cargo xtask check`: all static checks.

use std::{cell::Cell, path::PathBuf, process::Command, time::Instant};

use anyhow::{Context as _, Result, ensure};

use crate::{
    build::{self, ToolOptions},
    links,
    packages::{self, Install},
    process, workspace,
};

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Also build the eBPF object and compare it with the committed one. This installs its compiler, its linker and cargo-deny
    #[arg(long)]
    all: bool,

    #[command(flatten)]
    tooling: ToolOptions,
}

const PROGRAMS: [&str; 6] = [
    "overlay",
    "overlay-agent",
    "overlay-crowd",
    "overlay-nodes",
    "overlay-ebpf",
    "xtask",
];

const DEPENDENCIES: &str = "dependencies";

type Check<'c> = (&'static str, &'c dyn Fn() -> Result<()>);

pub(crate) fn run(options: &Options) -> Result<()> {
    // The quickest first.
    let usual: [Check<'_>; 6] = [
        ("eBPF object", &build::check_ebpf),
        ("links", &|| links::check(workspace::root())),
        ("format", &format),
        (DEPENDENCIES, &|| dependencies(options.tooling.install())),
        ("lints", &lints),
        ("documentation", &documentation),
    ];
    let is_compared = Cell::new(false);
    let with_tools: [Check<'_>; 2] = [
        ("eBPF build", &|| {
            build::compare_ebpf(&options.tooling).map(|it| is_compared.set(it))
        }),
        ("eBPF lints", &|| build::lint_ebpf(&options.tooling)),
    ];
    let (mut failed, mut skipped) = (Vec::new(), "");
    for (name, check) in usual
        .into_iter()
        .chain(with_tools.into_iter().filter(|_| options.all))
    {
        if name == DEPENDENCIES && !options.all && cargo_deny().is_none() {
            eprintln!("{name}: not checked; add --all, which builds cargo-deny");
            skipped = "; the licences of dependencies were not checked";
            continue;
        }
        let started = Instant::now();
        match check() {
            Ok(()) => eprintln!("{name}: passed in {:.1} s", started.elapsed().as_secs_f64()),
            Err(error) => {
                eprintln!("error: {name}: {error:#}");
                failed.push(name);
            }
        }
    }
    ensure!(failed.is_empty(), "failed checks: {}", failed.join(", "));
    let object = if is_compared.get() {
        ""
    } else {
        "; the eBPF object was not compared with a fresh build"
    };
    println!("no check failed{skipped}{object}");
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

/// Checks licences and sources according to deny.toml.
fn dependencies(install: Install) -> Result<()> {
    if cargo_deny().is_none() && install == Install::Allowed {
        build::install_tool("cargo-deny", "0.19.0", |_cargo| {})?;
    }
    let program =
        cargo_deny().context("cargo-deny not found: run `cargo install cargo-deny --locked`")?;
    let mut cargo = workspace::like_cargo(program);
    cargo.args(["check", "bans", "licenses", "sources"]);
    process::run("checking dependency licences and sources", cargo)
}

fn cargo_deny() -> Option<PathBuf> {
    let places = [
        "cargo-deny".into(),
        workspace::target_dir("tools").join("bin/cargo-deny"),
    ];
    places
        .into_iter()
        .find(|it: &PathBuf| packages::is_on_path(it))
}
