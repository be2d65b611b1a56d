//! Nanoseconds per packet of eBPF programs, with and without a service.

use std::{net::Ipv4Addr, path::Path};

use anyhow::Result;
use overlay_load::Protocol;

use super::ours::Ours;
use crate::bench::{machine::Placement, programs, report::Report};

/// Records the nanoseconds per packet to the server itself and to the VIP.
pub(super) fn show(ours: &Ours, case: &str, seconds: u32, directory: &Path) -> Result<()> {
    let mut report = Report::default();
    for (subject, route) in [("direct", ours.direct()), ("vip-packets", ours.vip())] {
        let route = Placement::for_this_machine().of(&route);
        let any = Ipv4Addr::UNSPECIFIED.into();
        let ask = || route.load_through(any, Protocol::Udp, 1, seconds, directory);
        for (metric, each) in programs::times_during(ask)? {
            report.add(subject, case, metric.name(), metric.unit(), each);
        }
    }
    report.print(&[]);
    Ok(())
}
