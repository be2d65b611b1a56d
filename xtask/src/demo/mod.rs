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
    build::{self, Need},
    packages, process, workspace,
};

/// Name of the session, and so of every namespace: `ovl-demo-…`.
const SESSION: &str = "demo";

/// What `cargo xtask demo` is asked to do.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Leave everything up, and say how to enter and how to remove it.
    #[arg(long)]
    keep: bool,

    /// Remove what --keep left up, and do nothing else.
    #[arg(long, conflicts_with_all = ["keep", "hosts"])]
    clean: bool,

    /// How many hosts.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(2..=8))]
    hosts: u8,

    #[command(flatten)]
    need: Need,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    if options.clean {
        let there = session::remove(SESSION)? | session::remove(service::SESSION)?;
        println!(
            "{}",
            if there {
                "the demo is removed"
            } else {
                "no demo is up"
            }
        );
        return Ok(());
    }
    let mut wanted = PACKAGES.to_vec();
    wanted.push(nginx::PACKAGE);
    let (binaries, installed) = process::meanwhile(
        || build::named_or(&options.need, build::quick),
        || packages::ensure(&wanted, options.need.install()),
    );
    let binaries = installed.and(binaries)?;
    let broken = interruption::interruptible(|| show(options, &binaries))?;
    ensure!(
        broken == 0,
        "{broken} of the things shown are not as promised; see the lines that begin with ✗"
    );
    Ok(())
}

/// Returns the number of failed checks.
fn show(options: &Options, binaries: &Binaries) -> Result<u32> {
    if session::is_kept(SESSION) {
        println!("removing the demo that an earlier --keep left up");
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
        println!("{}", how_to_enter(&cluster));
        // Its drop would stop the agents and remove the namespaces.
        std::mem::forget(cluster);
    }
    Ok(checks.failed())
}

fn how_to_enter(cluster: &Cluster) -> String {
    let mut text = "\nEverything stays up. Try, as root:\n".to_owned();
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
            "{} --run-dir {} status    # host {}: or doctor, stats, endpoint ls, explain A B, …",
            workspace::shown(&host.binaries().cli),
            host.run_dir().display(),
            host.name(),
        ));
    }
    add("ip netns list    # every host and container".to_owned());
    add("cargo xtask demo --clean    # remove all of it".to_owned());
    text
}
