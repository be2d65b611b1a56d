//! Comparisons that need a stock kernel, in a virtual machine: the same service with IPVS, and with netkit
//! interfaces.

use anyhow::Result;
use overlay_tests::{Binaries, Session, Wiring};

use super::{
    Options,
    ipvs::Ipvs,
    ours::Ours,
    runs::{RUNS, Subject, compare},
};
use crate::{
    bench::{
        self, guest,
        machine::{self, Placement},
        sampling::Sampling,
    },
    packages,
};

/// Packages with the programs of the comparison, for the virtual machine too.
pub(super) const PACKAGES: [&str; 5] = ["ipvsadm", "iproute2", "iputils-ping", "kmod", "nftables"];

const CASE: &str = "services-1";

/// Runs the comparison under Debian's kernel of this version.
pub(super) fn boot(kernel: &str, options: &Options) -> Result<()> {
    let tooling = &options.tooling;
    packages::ensure(&PACKAGES, tooling.install())?;
    let binaries = bench::build(tooling)?;
    let arguments = ["service", "--in-guest"];
    guest::measure(
        (kernel, &["ip_vs"]),
        &binaries,
        &arguments,
        options.sampling,
    )
}

pub(super) fn show(sampling: Sampling, binaries: &Binaries) -> Result<()> {
    println!("{}", machine::description(Placement::for_this_machine()));
    let session = Session::open("service")?;
    let packets = Ours::start("packets", "services: {socket_lb: false}\n", binaries)?;
    let sockets = Ours::start("sockets", "services: {socket_lb: true}\n", binaries)?;
    let lines = "services: {socket_lb: false}\ndatapath: {interfaces: netkit}\n";
    let netkit = Ours::start("netkit", lines, binaries)?;
    let ipvs = Ipvs::start(&session, Wiring::direct().at_full_speed())?;
    let subjects = [
        Subject::direct("direct", sockets.direct()),
        Subject::behind("vip-packets", packets.vip(), packets.direct()),
        Subject::behind("vip-sockets", sockets.vip(), sockets.direct()),
        Subject::direct("netkit", netkit.direct()),
        Subject::behind("netkit-vip", netkit.vip(), netkit.direct()),
        Subject::direct("kernel-direct", ipvs.direct()),
        Subject::behind("kernel-ipvs", ipvs.vip(), ipvs.direct()),
    ];
    let directory = session.directory();
    compare(&subjects, &RUNS[1..], CASE, sampling, directory)
}
