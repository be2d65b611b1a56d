//! `cargo xtask bench encryption`: compares an encrypted network with plain hosts and with the kernel's overlay, both
//! with ESP. It runs in a virtual machine, because not every kernel has ESP.
//!
//! All three use the same cipher and send packets of at most 1500 bytes. The overlays also encrypt their own headers,
//! so less of each packet is payload. An emulated CPU has different bottlenecks from a real one.

use anyhow::Result;

use super::{PACKAGES, guest, sampling::Sampling, slices::Slices};
use crate::{build::ToolOptions, packages};

/// As `bench --subjects` takes them.
const SUBJECTS: &str = "host-esp,kernel-esp,encrypted";

/// The cipher that the processor has, which any machine with udev loads.
const CIPHER: &str = "aesni_intel";

#[derive(clap::Args)]
#[group(skip)]
pub(super) struct Options {
    /// Debian kernel version: 6.1, 6.12, 6.18, … or `newest`
    #[arg(long, value_name = "VERSION", default_value = "6.12")]
    kernel: String,

    /// Cases to measure (see `cargo xtask bench --help`)
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "stream128k,packets,round-trip"
    )]
    cases: Vec<super::Case>,

    /// Use GRO for ESP: load `esp4_offload` and merge packets on the underlay, as network cards do
    #[arg(long)]
    gro: bool,

    #[command(flatten)]
    slices: Slices,

    #[command(flatten)]
    sampling: Sampling,

    #[command(flatten)]
    tooling: ToolOptions,
}

pub(super) fn run(options: &Options) -> Result<()> {
    packages::ensure(&PACKAGES, options.tooling.install())?;
    let binaries = super::build(&options.tooling)?;
    let cases: Vec<String> = options.cases.iter().map(ToString::to_string).collect();
    let cases = cases.join(",");
    let [count, length] = options.slices.emulated();
    let mut arguments = vec!["--subjects", SUBJECTS, "--cases", &cases, &count, &length];
    let mut modules = vec![CIPHER];
    if options.gro {
        arguments.push("--gro");
        modules.push("esp4_offload");
    }
    guest::measure(
        (&options.kernel, &modules),
        &binaries,
        &arguments,
        options.sampling,
    )
}
