//! `cargo xtask test`: all tests; it installs everything but Rust.

mod guests;
mod pool;
mod programs;
mod record;
mod suite;
mod tally;
mod upgrade;

use std::{env, path::Path, process::ExitCode, thread};

use anyhow::{Result, ensure};
use overlay_tests::{binaries, promtool, resolvers};

use self::{
    suite::{RunOptions, Suite},
    tally::Tally,
};
use crate::{
    build::{self, Need},
    debian,
    packages::{self, Install},
    process, workspace,
};

/// Packages with programs that the tests call.
const PACKAGES: [&str; 13] = [
    "bpftool",
    "curl",
    "ethtool",
    "iperf3",
    "iproute2",
    "iptables",
    "iputils-ping",
    "nftables",
    "nginx-light",
    "procps",
    "socat",
    "tcpdump",
    "wireguard-tools",
];

/// What `cargo xtask test` is asked to do.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Which tests to run; without it unit, program, netns, engines, and vm with Debian's 6.1 and 6.12 only.
    #[arg(value_enum)]
    which: Option<Which>,

    /// Also services, the long tests, and every kernel; not upgrade and package.
    #[arg(long, conflicts_with = "which")]
    all: bool,

    /// With `vm`, the only kernel to run: one of those that are supported, as `6.12` or `newest`. With `engines`, only
    /// tests Docker's swarm, on this kernel in a virtual machine.
    #[arg(long, value_name = "VERSION", value_parser = kernel)]
    kernel: Option<&'static str>,

    /// With `vm`, only record what each kernel makes of the programs in tests/vm/kernels.json, with which all other
    /// runs compare, and rewrite the table in docs/kernels.md.
    #[arg(long)]
    record: bool,

    /// With `engines`, the version of Docker.
    #[arg(long, value_name = "VERSION", default_value = debian::USUAL_ENGINE, value_parser = debian::engine)]
    docker: &'static str,

    /// With `upgrade` and `package`, the release that the swarm begins with; by default the first one that the test
    /// can use.
    #[arg(long, value_name = "COMMIT")]
    from: Option<String>,

    /// Run only tests whose names contain this.
    #[arg(long)]
    filter: Option<String>,

    #[command(flatten)]
    need: Need,
}

#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq)]
enum Which {
    /// Tests that need neither a kernel nor root.
    Unit,
    /// Every eBPF program, packet by packet.
    Program,
    /// Hosts in network namespaces.
    Netns,
    /// Services on such hosts; long, and asked for by name only.
    Services,
    /// A swarm of an earlier release that is upgraded node by node; asked for by name only.
    Upgrade,
    /// The Debian package on hosts with systemd; asked for by name only.
    Package,
    /// Containers of real Docker engines on hosts with systemd.
    Engines,
    /// All supported kernels of Debian's, and one that is refused, in virtual machines.
    Vm,
}

pub(crate) fn run(options: &Options) -> Result<ExitCode> {
    let suites = suites(options)?;
    let needs_root = suites.iter().any(|suite| suite.needs_root());
    ensure!(
        !needs_root || nix::unistd::geteuid().is_root(),
        "these tests make network namespaces and load eBPF programs: run them as root, \
         or run `cargo xtask test unit`"
    );
    let (built, fetched) = process::meanwhile(
        || build(&suites, &options.need),
        || {
            if needs_root {
                fetch(&suites, options.need.install())?;
            }
            anyhow::Ok(())
        },
    );
    built.and(fetched)?;

    let from = options.from.as_deref().unwrap_or(match options.which {
        Some(Which::Package) => upgrade::FIRST_PACKAGED,
        _ => upgrade::FIRST,
    });
    if options.which == Some(Which::Upgrade) {
        // Before the tests, because it takes minutes the first time.
        upgrade::programs(from)?;
    }

    let mut tally = Tally::default();
    let is_short = options.which.is_none() && !options.all;
    let run_options = RunOptions {
        filter: options.filter.as_deref(),
        from,
        need: &options.need,
        is_short,
        records: options.record,
    };
    for group in suites.chunk_by(|one, next| is_short && one.runs_beside(*next)) {
        tally.add(&side_by_side(group, &run_options));
    }
    if tally.ignored() > 0 {
        println!("{} ignored", tally.ignored());
    }
    if is_short {
        println!(
            "not run: services (`cargo xtask test services`, about 15 minutes); an upgrade from the first release \
             (`cargo xtask test upgrade`); the Debian package (`cargo xtask test package`); random steps with Docker, \
             and its swarm (`cargo xtask test engines`); other kernels, and on all of them SCTP and long tests of \
             encryption (`cargo xtask test vm`)"
        );
    }
    println!("{} passed, {} failed", tally.passed(), tally.failed());
    Ok(if tally.failed() == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Builds what the suites run. Nothing is built during the tests of several suites, as it would slow them down.
fn build(suites: &[Suite], need: &Need) -> Result<()> {
    build::ebpf(need)?;
    match suites {
        // The tests use the agent that the environment names, if any.
        [suite] if !suite.needs_agent() || env::var_os(binaries::VARIABLE).is_some() => Ok(()),
        [_] => build::tested("--test=testbed"),
        _ => build::tested("--tests"),
    }
}

/// Gets the programs, Debian systems and kernels that the suites need.
fn fetch(suites: &[Suite], install: Install) -> Result<()> {
    packages::ensure(&PACKAGES, install)?;
    unpack("prometheus", &promtool::package(), install)?;
    unpack("musl-dev", &resolvers::musl(), install)?;
    for suite in suites {
        // The suite tries again and reports it, and the other suites still run.
        if let Err(error) = suite.fetch(install) {
            eprintln!("warning: {suite}: {error:#}");
        }
    }
    Ok(())
}

fn side_by_side(suites: &[Suite], run_options: &RunOptions<'_>) -> Tally {
    let mut tally = Tally::default();
    thread::scope(|scope| {
        let start = |&suite: &Suite| scope.spawn(move || suite.run(run_options));
        for run in suites.iter().map(start).collect::<Vec<_>>() {
            match run.join() {
                Ok(counted) => tally.add(&counted),
                Err(_panic) => tally.add_failure(),
            }
        }
    });
    tally
}

/// Unpacks a package that is not installed because it would start servers or take another one's place, unless that is done.
fn unpack(package: &str, directory: &Path, install: Install) -> Result<()> {
    if directory.is_dir() {
        return Ok(());
    }
    ensure!(
        install == Install::Allowed,
        "{} is not there: run this without --no-install and --offline once",
        workspace::shown(directory)
    );
    packages::unpack(package, directory)
}

/// The suites, in their order.
fn suites(options: &Options) -> Result<Vec<Suite>> {
    ensure!(
        options.which == Some(Which::Vm) || !options.record,
        "--record is for `cargo xtask test vm`"
    );
    ensure!(
        matches!(options.which, Some(Which::Vm | Which::Engines)) || options.kernel.is_none(),
        "--kernel is for `cargo xtask test vm` and `cargo xtask test engines`"
    );
    let vms = |kernels: &[&'static str]| kernels.iter().copied().map(Suite::Vm).collect::<Vec<_>>();
    Ok(match options.which {
        Some(Which::Unit) => vec![Suite::Unit],
        Some(Which::Program) => vec![Suite::Program],
        Some(Which::Netns) => vec![Suite::Netns],
        Some(Which::Services) => vec![Suite::Services],
        Some(Which::Upgrade) => vec![Suite::Upgrade],
        Some(Which::Package) => vec![Suite::Package],
        Some(Which::Engines) => vec![match options.kernel {
            Some(kernel) => Suite::DockerSwarm(options.docker, kernel),
            None => Suite::Engines(options.docker),
        }],
        Some(Which::Vm) => match options.kernel {
            Some(kernel) => vms(&[kernel]),
            None => vms(&suite::KERNELS),
        },
        None => {
            let engines = Suite::Engines(options.docker);
            let mut suites = vec![Suite::Unit, Suite::Program, engines, Suite::Netns];
            if options.all {
                suites.push(Suite::Services);
                suites.extend(vms(&suite::KERNELS));
            } else {
                suites.extend(vms(&suite::USUAL_KERNELS));
            }
            suites
        }
    })
}

/// A kernel of [`suite::KERNELS`] by its version.
fn kernel(version: &str) -> Result<&'static str, String> {
    let known = suite::KERNELS.into_iter().find(|known| *known == version);
    known.ok_or_else(|| format!("the kernels under test are {}", suite::KERNELS.join(", ")))
}
