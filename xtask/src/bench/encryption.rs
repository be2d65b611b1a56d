//! `cargo xtask bench encryption`: an encrypted network beside plain hosts with ESP between them, and beside the kernel's
//! overlay with ESP, in a virtual machine: not every kernel has ESP.
//!
//! All three encrypt by the same cipher and send packets of at most 1500 bytes. The overlays' headers are part of what
//! they encrypt, so that less of each packet is payload. An emulated processor is slow at other things than a real one.

use anyhow::Result;

use super::{PACKAGES, guest, sampling::Sampling};
use crate::{build::Need, packages};

/// As `bench --subjects` takes them.
const SUBJECTS: &str = "host-esp,kernel-esp,encrypted";

/// The cipher that the processor has, which any machine with udev loads.
const CIPHER: &str = "aesni_intel";

/// What is measured, where, and how thoroughly.
#[derive(clap::Args)]
#[group(skip)]
pub(super) struct Options {
    /// The kernel's version, of those Debian has: 6.1, 6.12, 6.18, … or `newest`.
    #[arg(long, value_name = "VERSION", default_value = "6.12")]
    kernel: String,

    /// Cases to measure, as `bench` knows them.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "tcp-1,tcp-8,udp-64,rr-udp"
    )]
    cases: Vec<super::Case>,

    /// Let GRO decrypt, for all subjects: load `esp4_offload`, and let the underlay merge packets as network cards do.
    #[arg(long)]
    gro: bool,

    #[command(flatten)]
    sampling: Sampling,

    #[command(flatten)]
    need: Need,
}

pub(super) fn run(options: &Options) -> Result<()> {
    packages::ensure(&PACKAGES, options.need.install())?;
    let binaries = super::build(&options.need)?;
    let cases: Vec<String> = options.cases.iter().map(ToString::to_string).collect();
    let cases = cases.join(",");
    let mut arguments = vec!["--subjects", SUBJECTS, "--cases", &cases];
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
