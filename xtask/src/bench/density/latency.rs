//! Latency with few and with many endpoints, measured alternately.

use anyhow::Result;
use overlay_load::Protocol;

use super::Run;
use crate::bench::{
    machine::{self, Placement},
    measure::Route,
    progress::Progress,
    report::Report,
    sampling::Sampling,
};

/// One side of the comparison.
pub(super) struct Side<'a> {
    pub(super) subject: &'a str,
    /// The names of the cases, and their routes. Both sides have the same cases in the same order.
    pub(super) routes: Vec<(&'static str, Route)>,
}

/// Adds the latencies of both sides to `report`, and prints it.
pub(super) fn compare(run: &Run<'_>, few: &Side, many: &Side, mut report: Report) -> Result<()> {
    let Sampling {
        rounds,
        seconds,
        idle_timeout,
    } = run.sampling;
    let sides = [few, many];
    let mut progress = Progress::new(u64::from(rounds) * (few.routes.len() * sides.len()) as u64);
    for round in 0..rounds as usize {
        for index in 0..few.routes.len() {
            for side in sides.iter().cycle().skip(round).take(sides.len()) {
                let (subject, (case, route)) = (side.subject, &side.routes[index]);
                progress.step(&format!(
                    "round {} of {rounds}: {case} for {subject}",
                    round + 1
                ));
                report.busy_runs += u32::from(!machine::wait_until_idle(idle_timeout)?);
                let outcome = Placement::for_this_machine().of(route).load(
                    Protocol::Udp,
                    1,
                    seconds,
                    run.session.directory(),
                )?;
                report.add(subject, case, "p50", "us", outcome.p50_us);
                report.add(subject, case, "p99", "us", outcome.p99_us);
            }
        }
    }
    drop(progress);
    report.print(&[(many.subject, few.subject)]);
    Ok(())
}
