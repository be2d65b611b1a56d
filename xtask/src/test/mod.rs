//! `cargo xtask test`: runs the test suites, and installs everything they need except Rust.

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
    suite::{RunOptions, Stacks, Suite},
    tally::Tally,
};
use crate::{
    build::{self, ToolOptions},
    debian,
    packages::{self, Install},
    process, workspace,
};

/// Packages with programs that the tests call.
const PACKAGES: [&str; 19] = [
    "bpftool",
    "curl",
    "cyclonedds-tools",
    "dnsmasq-base",
    "ethtool",
    "iperf3",
    "iproute2",
    "iptables",
    "iputils-ping",
    "keepalived",
    "nftables",
    "nginx-light",
    "procps",
    "python3-minimal",
    "rpm",
    "socat",
    "tcpdump",
    "wireguard-go",
    "wireguard-tools",
];

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Test suite to run (default: unit, program, netns, engines, and vm on Linux 6.1 and 6.12)
    #[arg(value_enum)]
    which: Option<Which>,

    /// Also run services, the long tests and all kernels (but not upgrade, package, arm64 or stacks)
    #[arg(long, conflicts_with = "which")]
    all: bool,

    /// For `vm` and `arm64`: test only this kernel, such as `6.12` or `newest`. For `engines` and `stacks`: test only Docker's
    /// swarm, in a virtual machine with this kernel
    #[arg(long, value_name = "VERSION", value_parser = kernel)]
    kernel: Option<&'static str>,

    /// For `vm`: instead of testing, update the verifier's results in tests/vm/kernels.json and the table in
    /// docs/kernels.md
    #[arg(long)]
    record: bool,

    /// For `engines` and `stacks`: the Docker version to test
    #[arg(long, value_name = "VERSION", default_value = debian::DEFAULT_ENGINE, value_parser = debian::engine)]
    docker: &'static str,

    /// For `upgrade` and `package`: the release to upgrade from (default: the oldest that the test supports)
    #[arg(long, value_name = "COMMIT")]
    from: Option<String>,

    /// Run only tests whose names contain this string
    #[arg(long)]
    filter: Option<String>,

    #[command(flatten)]
    tooling: ToolOptions,
}

#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq)]
enum Which {
    /// Unit tests, which do not require root
    Unit,
    /// Every eBPF program, with single packets
    Program,
    /// Agents on hosts in network namespaces
    Netns,
    /// Services on hosts in network namespaces (slow; not run by default)
    Services,
    /// A rolling upgrade of a swarm from an earlier release (not run by default)
    Upgrade,
    /// The Debian package and the rpm on hosts with systemd (not run by default)
    Package,
    /// The package for arm64 in virtual machines with Linux 6.1 and 6.12 (not run by default)
    Arm64,
    /// Containers of real Docker engines on hosts with systemd
    Engines,
    /// Written and generated stacks with Docker's overlay driver and with ours, compared (hours; not run by default)
    Stacks,
    /// All supported Debian kernels and an unsupported one, in virtual machines
    Vm,
}

pub(crate) fn run(options: &Options) -> Result<ExitCode> {
    let suites = suites(options)?;
    let needs_root = suites.iter().any(|suite| suite.needs_root());
    ensure!(
        !needs_root || nix::unistd::geteuid().is_root(),
        "these tests create network namespaces and load eBPF programs: run them as root, or run `cargo xtask test \
         unit`"
    );
    let (built, fetched) = process::join(
        || build(&suites, &options.tooling),
        || {
            if needs_root {
                fetch(&suites, options.tooling.install())?;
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
        tooling: &options.tooling,
        is_short,
        records: options.record,
    };
    for group in suites.chunk_by(|one, next| is_short && one.runs_with(*next)) {
        tally.add(&in_parallel(group, &run_options));
    }
    if tally.ignored() > 0 {
        println!("{} ignored", tally.ignored());
    }
    if is_short {
        println!(
            "skipped in this run:\n  \
             cargo xtask test services    services with real tasks (about 15 minutes)\n  \
             cargo xtask test upgrade     an upgrade from 0.1.0\n  \
             cargo xtask test package     the Debian package and the rpm\n  \
             cargo xtask test arm64       the package for arm64\n  \
             cargo xtask test engines     random sequences of Docker operations\n  \
             cargo xtask test stacks      many more stacks, compared with Docker's own driver\n  \
             cargo xtask test vm          more kernels; SCTP and long encryption tests on all kernels"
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
fn build(suites: &[Suite], tooling: &ToolOptions) -> Result<()> {
    build::ebpf(tooling)?;
    match suites {
        _ if !suites.iter().any(|suite| suite.needs_agent()) => Ok(()),
        // The tests use the agent that the environment names, if any.
        [_] if env::var_os(binaries::VARIABLE).is_some() => Ok(()),
        [_] => build::with_tests("--test=testbed"),
        _ => build::with_tests("--tests"),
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

fn in_parallel(suites: &[Suite], run_options: &RunOptions<'_>) -> Tally {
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
        "{} not found: run this command once without --no-install and --offline",
        workspace::relative(directory)
    );
    packages::unpack(package, directory)
}

/// The suites, in their order.
fn suites(options: &Options) -> Result<Vec<Suite>> {
    ensure!(
        options.which == Some(Which::Vm) || !options.record,
        "--record can only be used with `cargo xtask test vm`"
    );
    ensure!(
        matches!(
            options.which,
            Some(Which::Vm | Which::Arm64 | Which::Engines | Which::Stacks)
        ) || options.kernel.is_none(),
        "--kernel can only be used with the suites `vm`, `arm64`, `engines` and `stacks`"
    );
    let vms = |kernels: &[&'static str]| kernels.iter().copied().map(Suite::Vm).collect::<Vec<_>>();
    Ok(match options.which {
        Some(Which::Unit) => vec![Suite::Unit],
        Some(Which::Program) => vec![Suite::Program],
        Some(Which::Netns) => vec![Suite::Netns],
        Some(Which::Services) => vec![Suite::Services],
        Some(Which::Upgrade) => vec![Suite::Upgrade],
        Some(Which::Package) => vec![Suite::Package],
        Some(Which::Arm64) => match options.kernel {
            Some(kernel) => vec![Suite::Arm64(kernel)],
            None => suite::DEFAULT_KERNELS.map(Suite::Arm64).to_vec(),
        },
        Some(Which::Engines) => vec![match options.kernel {
            Some(kernel) => Suite::DockerSwarm(options.docker, Some(kernel), Stacks::Usual),
            None => Suite::Engines(options.docker),
        }],
        Some(Which::Stacks) => vec![Suite::DockerSwarm(
            options.docker,
            options.kernel,
            Stacks::Many,
        )],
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
                suites.extend(vms(&suite::DEFAULT_KERNELS));
            }
            suites
        }
    })
}

/// A kernel of [`suite::KERNELS`] by its version.
fn kernel(version: &str) -> Result<&'static str, String> {
    let known = suite::KERNELS.into_iter().find(|known| *known == version);
    known.ok_or_else(|| format!("expected one of {}", suite::KERNELS.join(", ")))
}
