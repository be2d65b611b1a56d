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

    /// Length of a slice
    #[arg(long = "slice-length", value_name = "MILLISECONDS", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=500))]
    length: u32,
}

impl Slices {
    /// Enough for a rough comparison.
    pub(crate) const FEW: Self = Self {
        count: 5,
        length: 20,
    };

    /// Returns a figure for each network, which has one route, or several if it is dense.
    pub(crate) fn measure(
        self,
        traffic: Traffic,
        networks: &[&[Route]],
        placement: Placement,
    ) -> Result<Vec<f64>> {
        // A real-time receiver that never sleeps needs a processor of its own.
        let (class, pinned) = match placement {
            Placement::Apart => (["--fifo", "10"], Some("--pinned")),
            Placement::Together => (["--fifo", "10"], None),
            Placement::Anywhere => (["--other", "0"], None),
        };
        let mut command = Command::new("chrt");
        command.args(class).arg(this_program()?);
        command.args(["bench", "load", traffic.name()]).args(pinned);
        command.arg(format!("--slices={}", self.count));
        command.arg(format!("--milliseconds={}", self.length));
        for (place, routes) in networks.iter().enumerate() {
            // Networks that share a server need ports of their own.
            let is_shared = |other: &&&[Route]| other[0].server.path() == routes[0].server.path();
            let port = usize::from(PORT) + networks[..place].iter().filter(is_shared).count();
            let way = |route: &Route| {
                let (client, server) = (route.client.path(), route.server.path());
                format!(
                    "{},{},{}:{port}",
                    client.display(),
                    server.display(),
                    route.address
                )
            };
            command.arg(routes.iter().map(way).collect::<Vec<_>>().join("+"));
        }
        let printed = process::run(&mut command)?;
        serde_json::from_str(&printed)
            .with_context(|| format!("could not parse the figures {printed:?}"))
    }
}
