//! `cargo xtask build-ebpf`: builds the eBPF object.

use anyhow::Result;

use crate::build::{self, ToolOptions};

#[derive(clap::Args)]
pub(crate) struct Options {
    #[command(flatten)]
    tooling: ToolOptions,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    build::make_ebpf(&options.tooling)
}
