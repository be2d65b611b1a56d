//! One run in which all subjects take turns.

use std::process::Command;

use anyhow::{Context as _, Result};
use overlay_load::Traffic;
use overlay_tests::process;

use super::{
    machine::Placement,
    measure::{PORT, Route, this_program},
};

#[derive(clap::Args, Clone, Copy, Debug)]
#[group(skip)]
pub(crate) struct Slices {
    /// Number of slices that each subject gets in a run
    #[arg(long = "slices", default_value_t = 15, value_parser = clap::value_parser!(u32).range(1..))]
    count: u32,

    /// Length of a slice (default: 20, or 200 in a virtual machine)
    #[arg(long = "slice-length", value_name = "MILLISECONDS", value_parser = clap::value_parser!(u32).range(1..=500))]
    length: Option<u32>,
}

impl Slices {
    /// For a run that only has whole cases.
    pub(crate) const NONE: Self = Self {
        count: 0,
        length: None,
    };

    /// The options for the same run on an emulated machine.
    pub(super) fn emulated(self) -> [String; 2] {
        [
            format!("--slices={}", self.count),
            format!("--slice-length={}", self.length.unwrap_or(200)),
        ]
    }

    /// Returns a figure for each route.
    pub(super) fn measure(
        self,
        traffic: Traffic,
        routes: &[&Route],
        placement: Placement,
    ) -> Result<Vec<f64>> {
        // A real-time receiver that never sleeps needs a processor of its own.
        let (class, pinned) = match placement {
            Placement::Apart => (["--fifo", "10"], Some("--pinned")),
            Placement::Anywhere => (["--other", "0"], None),
        };
        let mut command = Command::new("chrt");
        command.args(class).arg(this_program()?);
        command
            .args(["bench", "load", "slices", traffic.name()])
            .args(pinned);
        command.arg(format!("--slices={}", self.count));
        command.arg(format!("--milliseconds={}", self.length.unwrap_or(20)));
        for route in routes {
            let (client, server) = (route.client.path().display(), route.server.path().display());
            command.arg(format!("{client},{server},{}:{PORT}", route.address));
        }
        let printed = process::run(&mut command)?;
        serde_json::from_str(&printed)
            .with_context(|| format!("could not parse the figures {printed:?}"))
    }
}
