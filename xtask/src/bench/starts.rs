//! `cargo xtask bench starts`: how long `docker start` takes on our driver and on Docker's, in turns.

use anyhow::{Context as _, Result};
use overlay_tests::debian::{Booted, docker::IMAGE};

use super::{
    PACKAGES,
    machine::{self, Placement},
    progress::Progress,
    report::Report,
    tasks::{DOCKERS, OURS, boot_host},
};
use crate::{build::ToolOptions, package, workspace};

/// Each with its options of `docker create`.
const CASES: [(&str, &str); 3] = [
    ("plain", ""),
    ("published", "--publish 8080:80"),
    ("policy", "--label overlay.allow-to=internet"),
];

#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Options {
    /// Number of starts for each case and driver
    #[arg(long, default_value_t = 21, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,

    #[command(flatten)]
    tooling: ToolOptions,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let tooling = &options.tooling;
    super::with_agent(tooling, &PACKAGES, |binaries| {
        let packages = package::of_programs("bench", workspace::root(), binaries, tooling)?;
        println!("{}", machine::description(Placement::Anywhere));
        let mut hosts = Vec::new();
        for (subject, driver) in [("docker", DOCKERS), ("driver", OURS)] {
            let host = boot_host(driver, &packages.deb, tooling)?;
            // The first container keeps the network on the host.
            host.sh(0, &format!(
                "docker network create --driver {driver} --attachable blue; docker run --detach --network blue {IMAGE} sleep infinity"
            ))?;
            hosts.push((subject, host));
        }
        let (mut report, mut progress) = (Report::default(), Progress::new(options.rounds.into()));
        for _ in 0..options.rounds {
            progress.step("starting containers");
            for (case, arguments) in CASES {
                for (subject, host) in &hosts {
                    report.add(subject, case, "start", "ms", start(host, arguments)?);
                }
            }
        }
        drop(progress);
        report.print(&[("driver", "docker")]);
        Ok(())
    })
}

/// Milliseconds. The pauses keep what follows a start or a removal out of the next measurement.
fn start(host: &Booted, arguments: &str) -> Result<f64> {
    let script = format!(
        "id=$(docker create --network blue {arguments} {IMAGE} sleep infinity); begun=$(date +%s%6N)
        docker start $id >/dev/null; echo $(($(date +%s%6N) - begun))
        sleep 0.3; docker rm --force $id >/dev/null; sleep 0.5"
    );
    let printed = host.sh(0, &script)?;
    let microseconds = printed.trim().parse::<f64>();
    Ok(microseconds.with_context(|| format!("expected a duration, got {printed:?}"))? / 1000.0)
}
