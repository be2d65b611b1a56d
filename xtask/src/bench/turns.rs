//! Named routes take turns, for benchmarks that build their own hosts.

use std::{path::Path, slice};

use anyhow::Result;
use overlay_load::Traffic;

use super::{
    case::Metric,
    machine::{self, Placement},
    measure::Route,
    progress::Progress,
    report::Report,
    slices::Slices,
    statistics::MIN_RUNS,
};

/// Seconds to wait for an idle machine.
const IDLE_TIMEOUT: u32 = 60;

pub(super) struct Turns<'a> {
    pub(super) slices: Slices,
    pub(super) traffic: &'a [Traffic],
    /// For the output of processes.
    pub(super) directory: &'a Path,
}

impl Turns<'_> {
    /// Adds the figures of each subject's route to `report`, under cases with this prefix.
    pub(super) fn compare(
        &self,
        prefix: &str,
        subjects: &[(&str, Route)],
        report: &mut Report,
    ) -> Result<()> {
        let routes: Vec<_> = subjects.iter().map(|it| slice::from_ref(&it.1)).collect();
        let mut progress = Progress::new(MIN_RUNS as u64);
        for round in 1..=MIN_RUNS {
            progress.step(&format!("round {round} of {MIN_RUNS}"));
            report.busy_runs += u32::from(!machine::wait_until_idle(IDLE_TIMEOUT)?);
            let _loops = machine::keep_awake(self.directory)?;
            for &traffic in self.traffic {
                let values =
                    self.slices
                        .measure(traffic, &routes, Placement::for_this_machine())?;
                let (case, metric) = (format!("{prefix}{}", traffic.name()), Metric::of(traffic));
                for ((subject, _), value) in subjects.iter().zip(values) {
                    report.add(subject, &case, metric.name(), metric.unit(), value);
                }
            }
        }
        Ok(())
    }
}
