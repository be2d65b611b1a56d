//! The runs: one TCP stream, new connections, requests and responses over TCP and UDP.

use std::{net::IpAddr, path::Path};

use anyhow::Result;
use overlay_load::Protocol;
use overlay_tests::interrupt;

use crate::bench::{
    machine::{self, Placement},
    measure::Route,
    progress::Progress,
    report::Report,
    sampling::Sampling,
};

/// A way to reach the server, with its name.
pub(super) struct Subject {
    name: &'static str,
    route: Route,
    /// The server's own address, on which it listens.
    listens: IpAddr,
}

/// One kind of traffic.
#[derive(Clone, Copy)]
pub(super) enum Run {
    Stream,
    Connections,
    /// Requests and responses on one TCP connection.
    RrTcp,
    /// The same by datagrams.
    RrUdp,
}

/// All kinds. Those after the first show the cost of each packet.
pub(super) const RUNS: [Run; 4] = [Run::Stream, Run::Connections, Run::RrTcp, Run::RrUdp];

/// Pairs of subjects to compare: the VIP with the direct address of the same hosts or with one of the kernel's load
/// balancers, and netkit pairs with veth pairs.
const RATIOS: [(&str, &str); 6] = [
    ("vip-packets", "kernel-nftables"),
    ("vip-sockets", "kernel-nftables"),
    ("vip-packets", "kernel-ipvs"),
    ("vip-sockets", "kernel-ipvs"),
    ("netkit", "direct"),
    ("netkit-vip", "vip-packets"),
];

impl Subject {
    /// The server's own address.
    pub(super) fn direct(name: &'static str, route: Route) -> Self {
        Self {
            name,
            listens: route.address,
            route,
        }
    }

    /// An address that is balanced to the server.
    pub(super) fn behind(name: &'static str, route: Route, server: Route) -> Self {
        Self {
            name,
            listens: server.address,
            route: Route {
                server: server.server,
                ..route
            },
        }
    }

    fn measure(&self, run: Run, seconds: u32, directory: &Path) -> Result<f64> {
        let route = Placement::for_this_machine().of(&self.route);
        let ask = |protocol| route.load_through(self.listens, protocol, 1, seconds, directory);
        Ok(match run {
            Run::Stream => route.iperf(seconds, directory).tcp(1)?.bits_per_second / 1e9,
            Run::Connections => ask(Protocol::Connect)?.rt_per_s,
            Run::RrTcp => ask(Protocol::Tcp)?.rt_per_s,
            Run::RrUdp => ask(Protocol::Udp)?.rt_per_s,
        })
    }
}

impl Run {
    fn metric(self) -> (&'static str, &'static str) {
        match self {
            Self::Stream => ("tcp-1", "Gbit/s"),
            Self::Connections => ("connections", "1/s"),
            Self::RrTcp => ("rr-tcp", "1/s"),
            Self::RrUdp => ("rr-udp", "1/s"),
        }
    }
}

/// Measures the subjects in turn, and prints the table with the ratios in [`RATIOS`].
pub(super) fn compare(
    subjects: &[Subject],
    runs: &[Run],
    case: &str,
    sampling: Sampling,
    directory: &Path,
) -> Result<()> {
    let mut progress =
        Progress::new(u64::from(sampling.rounds) * (runs.len() * subjects.len()) as u64);
    let mut report = Report::default();
    for round in 0..sampling.rounds as usize {
        for &run in runs {
            let (metric, unit) = run.metric();
            for subject in subjects.iter().cycle().skip(round).take(subjects.len()) {
                interrupt::check()?;
                progress.step(&format!(
                    "{case}, round {}: {metric} for {}",
                    round + 1,
                    subject.name
                ));
                report.busy_runs += u32::from(!machine::wait_until_idle(sampling.idle_timeout)?);
                let value = subject.measure(run, sampling.seconds, directory)?;
                report.add(subject.name, case, metric, unit, value);
            }
        }
    }
    drop(progress);
    report.print(&RATIOS);
    Ok(())
}
