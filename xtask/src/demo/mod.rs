//! `cargo xtask demo`: overlay on a few hosts made of network namespaces, each with a real agent.

mod checks;
mod cluster;
mod comparison;
mod service;

use anyhow::{Result, ensure};
use overlay_tests::{Binaries, Session, nginx, session};

use self::{checks::Checks, cluster::Cluster};
use crate::{
    bench::{PACKAGES, interruption},
    build::{self, ToolOptions},
    packages, privileges, process, workspace,
};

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
        let existed = session::remove(SESSION)? | session::remove(service::SESSION)?;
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
    let mut wanted = PACKAGES.to_vec();
    wanted.push(nginx::PACKAGE);
    privileges::check()?;
    packages::check(&wanted, options.tooling.install())?;
    let (binaries, installed) = process::join(
        || build::prebuilt_or(&options.tooling, build::debug),
        || packages::ensure(&wanted, options.tooling.install()),
    );
    let binaries = installed.and(binaries)?;
    let failed = interruption::interruptible(|| show(options, &binaries))?;
    ensure!(
        failed == 0,
        "{failed} of the demo's checks failed; see the lines marked ✗"
    );
    Ok(())
}

/// Returns the number of failed checks.
fn show(options: &Options, binaries: &Binaries) -> Result<u32> {
    if session::is_kept(SESSION) {
        println!("removing the demo left running by an earlier --keep");
    }
    let mut session = Session::open(SESSION)?;
    let cluster = Cluster::start(&session, options.hosts, binaries)?;
    let mut checks = Checks::default();
    checks.everyone_answers(&cluster)?;
    checks.networks_are_isolated(&session, &cluster)?;
    checks.bulk_data_flows(&session, &cluster)?;
    println!();
    comparison::show(&session, &cluster)?;
    service::show(binaries, &mut checks)?;
    if options.keep {
        session.keep()?;
        println!("{}", usage_hints(&cluster));
        // Its drop would stop the agents and remove the namespaces.
        std::mem::forget(cluster);
    }
    Ok(checks.failed())
}

fn usage_hints(cluster: &Cluster) -> String {
    let mut text = "\nThe demo is still running. Try these commands as root:\n".to_owned();
    let mut add = |line: String| text = format!("{text}  {line}\n");
    if let [one, .., other] = cluster.members(cluster::BLUE).collect::<Vec<_>>()[..] {
        add(format!(
            "nsenter --net={} ping {}    # from {} to {}",
            one.container.namespace().path().display(),
            other.v4,
            one.container.name(),
            other.container.name(),
        ));
    }
    for host in cluster.hosts() {
        add(format!(
            "{} --run-dir {} status    # host {}; also try doctor, stats, endpoint ls, explain A B",
            workspace::relative(&host.binaries().cli),
            host.run_dir().display(),
            host.name(),
        ));
    }
    add("ip netns list    # list all hosts and containers".to_owned());
    add("cargo xtask demo --clean    # remove the demo".to_owned());
    text
}
