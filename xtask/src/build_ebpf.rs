//! `cargo xtask build-ebpf`: builds the eBPF object.

use anyhow::Result;

use crate::build::{self, ToolOptions};

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Instead, build an object that logs the verdict on each packet, for a debug build of the agent
    #[arg(long)]
    log: bool,

    /// Change nothing, and fail unless the project's compiler reproduces the committed object, as a release requires
    #[arg(long, conflicts_with = "log")]
    verify: bool,

    #[command(flatten)]
    tooling: ToolOptions,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    if options.verify {
        return build::verify_ebpf(&options.tooling);
    }
    if options.log {
        let path = build::logging_ebpf(&options.tooling)?;
        println!(
            "start target/debug/overlay-agent with OVERLAY_LOGGING_OBJECT={}",
            path.display()
        );
        return Ok(());
    }
    build::make_ebpf(&options.tooling)
}
