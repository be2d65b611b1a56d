//! The cost of the VIP compared with its task's own address, and the cost of unused services. One process alternates
//! between two addresses of the same container, so that nothing else affects the comparison.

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

/// Large transfers over one connection, new connections, and requests and responses.
const RUNS: [(&str, Protocol); 4] = [
    ("tcp-1", Protocol::Bulk),
    ("connections", Protocol::Connect),
    ("rr-tcp", Protocol::Tcp),
    ("rr-udp", Protocol::Udp),
];

/// Two addresses of one container.
pub(super) struct AddressPair {
    pub(super) name: &'static str,
    pub(super) one: Route,
    /// The other one, with its name.
    pub(super) other: (IpAddr, &'static str),
}

/// Prints the rate through the first address of each pair, divided by the rate through the second.
pub(super) fn compare(
    subjects: &[AddressPair],
    case: &str,
    sampling: Sampling,
    directory: &Path,
) -> Result<()> {
    let mut progress =
        Progress::new(u64::from(sampling.rounds) * (RUNS.len() * subjects.len()) as u64);
    let mut report = Report::default();
    for round in 1..=sampling.rounds {
        for (name, protocol) in RUNS {
            for subject in subjects {
                interrupt::check()?;
                progress.step(&format!(
                    "{case}, round {round}: {name} for {}",
                    subject.name
                ));
                report.busy_runs += u32::from(!machine::wait_until_idle(sampling.idle_timeout)?);
                let route = Placement::for_this_machine().of(&subject.one);
                let (address, baseline) = subject.other;
                let [one, other] =
                    route.load_alternately(address, protocol, sampling.seconds, directory)?;
                report.add(
                    &format!("{} / {baseline}", subject.name),
                    case,
                    name,
                    "",
                    one / other,
                );
            }
        }
    }
    drop(progress);
    report.print(&[]);
    Ok(())
}
