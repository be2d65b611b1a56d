//! `cargo xtask fuzz`: runs the fuzz tests with a given number of inputs.

use anyhow::{Result, ensure};

use crate::{
    build::{self, ToolOptions},
    process, workspace,
};

/// Environment variable: the number of attempts.
const TRIES: &str = "OVERLAY_FUZZ_TRIES";

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Total number of forged datagrams, streams and messages to send
    #[arg(long, default_value_t = 10_000_000)]
    tries: u64,

    /// Skip the tests against running agents, which require root
    #[arg(long)]
    no_agents: bool,

    #[command(flatten)]
    tooling: ToolOptions,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    ensure!(
        options.no_agents || nix::unistd::geteuid().is_root(),
        "the agents need network namespaces: run this command as root, or add --no-agents"
    );
    build::ebpf(&options.tooling)?;
    if !options.no_agents {
        build::agent()?;
    }
    let tries = options.tries.to_string();
    let test = |what: &[&str], to_tests: &[&str]| {
        let mut cargo = workspace::cargo();
        cargo
            .args(["test", "--release", "--no-fail-fast"])
            .args(what);
        cargo.args(["--", "fuzz"]).args(to_tests).env(TRIES, &tries);
        process::run("running fuzz tests", cargo)
    };
    let decoders = test(
        &[
            "--package=overlay-gossip",
            "--package=overlay-cluster",
            "--lib",
        ],
        &[],
    );
    if options.no_agents {
        return decoders;
    }
    let agents = ["--package=overlay-tests", "--test", "cluster"];
    decoders.and(test(&agents, &["--test-threads=1"]))
}
