//! `cargo xtask build`, and the builds that other commands need: the eBPF object, the agent and its command line.

mod agent;
mod compiler;
mod ebpf;
mod linker;
mod musl;
mod stack;
mod symbols;
mod tool;

use anyhow::Result;

pub(crate) use self::{
    agent::{agent, debug, helper, packaged, prebuilt_or, with_tests},
    ebpf::{check_ebpf, compare_ebpf, ebpf, lint_ebpf, logging_ebpf, make_ebpf, verify_ebpf},
    musl::Musl,
    tool::install_tool,
};
use crate::{packages::Install, workspace};

#[derive(clap::Args)]
pub(crate) struct Options {
    #[command(flatten)]
    tooling: ToolOptions,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    ebpf(&options.tooling)?;
    let binaries = agent()?;
    for program in [&binaries.agent, &binaries.cli] {
        eprintln!("built {}", workspace::relative(program));
    }
    Ok(())
}

/// What may be done about tools that a build needs and the machine lacks.
#[derive(clap::Args, Clone, Debug, Default)]
pub(crate) struct ToolOptions {
    /// Report missing tools instead of installing them
    #[arg(long)]
    no_install: bool,

    /// Like --no-install, and also run cargo without network access
    #[arg(long)]
    offline: bool,
}

impl ToolOptions {
    /// Whether missing tools may be installed.
    pub(crate) fn install(&self) -> Install {
        if self.no_install || self.offline {
            Install::Forbidden
        } else {
            Install::Allowed
        }
    }
}
