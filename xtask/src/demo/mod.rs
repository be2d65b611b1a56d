//! `cargo xtask demo`: overlay on a few hosts made of network namespaces, each with a real agent.

mod checks;
mod cluster;
mod density;
mod failures;
mod networks;
mod security;
mod service;
mod speed;

use std::time::Instant;

use anyhow::{Result, ensure};
use overlay_tests::{Binaries, Session, nginx, session};

use self::{
    checks::{Checks, heading},
    cluster::Cluster,
    service::Web,
};
use crate::{
    bench::interruption,
    build::{self, ToolOptions},
    packages, privileges, process, workspace,
};

const PACKAGES: [&str; 4] = ["iproute2", "iputils-ping", "nftables", nginx::PACKAGE];

/// Name of the session, and so of every namespace: `ovl-demo-…`.
const SESSION: &str = "demo";

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Leave the demo running and print commands to explore and remove it
    #[arg(long)]
    keep: bool,

    /// Remove a demo left running by --keep, then exit
    #[arg(long, conflicts_with_all = ["keep", "hosts"])]
    clean: bool,

    /// Number of hosts
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(2..=8))]
    hosts: u8,

    #[command(flatten)]
    tooling: ToolOptions,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    if options.clean {
        let existed = session::remove(SESSION)?;
        println!(
            "{}",
            if existed {
                "removed the demo"
            } else {
                "no demo is running"
            }
        );
        return Ok(());
    }
    privileges::check()?;
    packages::check(&PACKAGES, options.tooling.install())?;
    let (binaries, installed) = process::join(
        || build::prebuilt_or(&options.tooling, build::debug),
        || packages::ensure(&PACKAGES, options.tooling.install()),
    );
    let binaries = installed.and(binaries)?;
    interruption::interruptible(|| show(options, &binaries))
}

fn show(options: &Options, binaries: &Binaries) -> Result<()> {
    if session::is_kept(SESSION) {
        println!("removing the demo left running by an earlier --keep");
    }
    let begun = Instant::now();
    heading(&format!(
        "A cluster of {} hosts on this machine. Hosts and containers are network namespaces; agents and packets are real.",
        options.hosts
    ));
    let mut cluster = Cluster::start(Session::open(SESSION)?, options.hosts, binaries)?;
    let mut checks = Checks::default();
    heading("Networks");
    networks::show(&cluster, &mut checks)?;
    heading("Services");
    let web = Web::start(&cluster)?;
    web.show(&cluster, &mut checks)?;
    heading("Security");
    security::show(&cluster, &web, &mut checks)?;
    heading("Speed between containers on two hosts");
    speed::show(&cluster)?;
    heading("Density");
    let dense = density::show(&cluster, &mut checks)?;
    heading("Failures");
    failures::show(&mut cluster, &web, &mut checks)?;

    let Checks { passed, failed } = checks;
    let seconds = begun.elapsed().as_secs();
    heading(&format!(
        "{passed} of {} checks passed, in {seconds} s.",
        passed + failed
    ));
    if options.keep {
        cluster.swarm.session_mut().keep()?;
        print_commands(&cluster);
        // Their drop would stop the agents and tasks, and remove the namespaces.
        std::mem::forget((cluster, web, dense));
    } else {
        println!(
            "Next, try it with Docker Swarm: docs/tutorial.md. To explore this cluster, run `cargo xtask demo --keep`."
        );
    }
    ensure!(
        failed == 0,
        "{failed} of the demo's checks failed; see the lines marked ✗"
    );
    Ok(())
}

fn print_commands(cluster: &Cluster) {
    let (manager, from, to) = (&cluster.hosts()[0], &cluster.blue[0], &cluster.blue[1]);
    println!(
        "The cluster is still running. Try these commands as root:
  alias overlay='{} --run-dir {}'
  overlay top
  overlay explain {to} {}:80    # why the policy refuses this connection
  nsenter --net={} ping {}    # from {from} to {to}
  cargo xtask demo --clean    # remove the cluster",
        workspace::relative(&manager.binaries().cli),
        manager.run_dir().display(),
        service::NAME,
        from.container.namespace().path().display(),
        to.v4,
        from = from.name(),
        to = to.name(),
    );
}
