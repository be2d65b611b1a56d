//! The test suites, and how each is run.

use std::{env, fmt, path::PathBuf, time::Instant};

use anyhow::Result;
use overlay_tests::{Binaries, binaries, debian::TREE};

use super::{
    guests::{self, ENCRYPTED},
    pool,
    programs::{must_exist, tallied, test_programs, tests},
    tally::Tally,
    upgrade,
};
use crate::{
    architecture::Architecture,
    build::ToolOptions,
    debian::{self, RootfsBuilder},
    docker_plugin,
    package::{self, Programs},
    packages::{self, Install},
    vm, workspace,
};

/// Number of parallel tests that have their own hosts.
const CONCURRENCY: usize = 4;

/// The test of `one_swarm` that has no use for an earlier release.
const WITHOUT_EARLIER_RELEASE: &str = "dockers_and_apts_commands";

/// The kernels for all tests, besides this machine's own. The first is too old, and is refused.
pub(super) const KERNELS: [&str; 5] = [TOO_OLD, "6.1", "6.12", "6.18", vm::NEWEST];

/// The kernels of a usual run.
pub(super) const DEFAULT_KERNELS: [&str; 2] = ["6.1", "6.12"];

/// A kernel that lacks essential features.
pub(super) const TOO_OLD: &str = "5.10";

#[derive(Debug)]
pub(super) struct RunOptions<'a> {
    /// Only tests whose names contain this.
    pub(super) filter: Option<&'a str>,
    /// The release that an upgrade begins with.
    pub(super) from: &'a str,
    pub(super) tooling: &'a ToolOptions,
    /// Skips tests that take minutes on an emulated machine.
    pub(super) is_short: bool,
    /// Records each kernel's treatment of the programs, instead of comparing it.
    pub(super) records: bool,
}

/// The variable for the number of simulated swarms, and its value here: more than a usual `cargo test` simulates.
const HISTORIES: (&str, &str) = ("OVERLAY_HISTORIES", "300");

/// A part of the tests of Docker's swarm.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stacks {
    /// The few that every run has.
    Usual,
    /// The written and the generated stacks.
    Many,
}

impl Stacks {
    /// The arguments of the test program that leave out the other part.
    pub(super) fn arguments(self) -> &'static [&'static str] {
        match self {
            Self::Usual => &["--skip", "written::", "--skip", "generated::"],
            Self::Many => &["--skip", "usual::"],
        }
    }
}

/// Tests that run together.
#[derive(Clone, Copy, Debug)]
pub(super) enum Suite {
    /// What needs neither a kernel nor root.
    Unit,
    /// Every eBPF program, packet by packet.
    Program,
    /// Hosts in network namespaces.
    Netns,
    /// Services: nginx tasks on hosts in network namespaces.
    Services,
    /// A swarm that is upgraded from an earlier release to this one.
    Upgrade,
    /// The Debian package and the rpm on hosts with systemd.
    Package,
    /// The package for arm64, on the kernel of this version in a virtual machine.
    Arm64(&'static str),
    /// Containers of this version of Docker, on hosts with systemd.
    Engines(&'static str),
    /// Docker's swarm with this version of Docker, here or on the kernel of this version in a virtual machine.
    DockerSwarm(&'static str, Option<&'static str>, Stacks),
    /// The kernel of this version in a virtual machine.
    Vm(&'static str),
}

impl Suite {
    pub(super) fn needs_root(self) -> bool {
        !matches!(self, Self::Unit)
    }

    pub(super) fn needs_agent(self) -> bool {
        matches!(
            self,
            Self::Netns
                | Self::Services
                | Self::Upgrade
                | Self::Engines(_)
                | Self::DockerSwarm(..)
                | Self::Vm(_)
        )
    }

    /// Gets the Debian systems or the kernel of a usual suite, unless they are there.
    pub(super) fn fetch(self, install: Install) -> Result<()> {
        if let Self::Engines(version) = self {
            engines(version, install)?;
        }
        if let Self::Vm(kernel) = self {
            vm::fetch(kernel)?;
        }
        Ok(())
    }

    /// Whether a usual run has both at the same time: each leaves a part of two processors idle.
    pub(super) fn runs_with(self, next: Self) -> bool {
        matches!(
            (self, next),
            (Self::Unit, Self::Program)
                | (Self::Program, Self::Engines(_))
                | (Self::Vm(_), Self::Vm(_))
        )
    }

    /// Runs the suite, and prints how it went.
    pub(super) fn run(self, run_options: &RunOptions<'_>) -> Tally {
        eprintln!("== {self}");
        let started = Instant::now();
        let mut tally = Tally::default();
        if let Err(error) = self.count(run_options, &mut tally)
            && tally.failed() == 0
        {
            // The suite ended without a failed test: it did not build, or crashed.
            eprintln!("error: {self}: {error:#}");
            tally.add_failure();
        }
        let word = if tally.failed() == 0 {
            "done"
        } else {
            "FAILED"
        };
        eprintln!("== {self}: {word} after {} s", started.elapsed().as_secs());
        tally
    }

    /// Adds the results to `tally`. Fails if the suite cannot be built or run, and may fail if a test does.
    fn count(self, run_options: &RunOptions<'_>, tally: &mut Tally) -> Result<()> {
        let filter = run_options.filter;
        match self {
            Self::Unit => unit(filter, tally),
            Self::Program => serially("program", filter, tally),
            Self::Netns => netns(filter, tally),
            Self::Services => serially("services", filter, tally),
            Self::Upgrade => upgraded(run_options.from, filter, tally),
            Self::Package => packaged(run_options, tally),
            Self::Arm64(kernel) => guests::arm64(kernel, run_options, tally),
            Self::Engines(version) => with_docker(version, run_options, tally),
            Self::DockerSwarm(version, None, stacks) => swarm(version, stacks, run_options, tally),
            Self::DockerSwarm(version, Some(kernel), stacks) => {
                let environment = docker_swarm(version, run_options.tooling)?;
                guests::docker_swarm(kernel, &environment, stacks, filter, tally)
            }
            Self::Vm(kernel) => guests::every_kernel(kernel, run_options, tally),
        }
    }
}

impl fmt::Display for Suite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unit => f.write_str("unit"),
            Self::Program => f.write_str("program"),
            Self::Netns => f.write_str("netns"),
            Self::Services => f.write_str("services"),
            Self::Upgrade => f.write_str("upgrade"),
            Self::Package => f.write_str("package"),
            Self::Arm64(kernel) => write!(f, "arm64 with Linux {kernel}"),
            Self::Engines(version) => write!(f, "engines with Docker {version}"),
            Self::DockerSwarm(version, None, _) => write!(f, "Docker {version} swarm"),
            Self::DockerSwarm(version, Some(kernel), _) => {
                write!(f, "Docker {version} swarm with Linux {kernel}")
            }
            Self::Vm(kernel) => write!(f, "vm with Linux {kernel}"),
        }
    }
}

fn unit(filter: Option<&str>, tally: &mut Tally) -> Result<()> {
    let mut cargo = tests(&["--lib", "--bin=xtask"], &[], filter);
    if env::var_os(HISTORIES.0).is_none() {
        cargo.env(HISTORIES.0, HISTORIES.1);
    }
    tallied(cargo, tally)
}

/// Runs the tests of a test program of overlay-tests one after the other.
fn serially(name: &str, filter: Option<&str>, tally: &mut Tally) -> Result<()> {
    must_exist(name)?;
    tallied(
        tests(&["--test", name], &["--test-threads=1"], filter),
        tally,
    )
}

/// Runs the test programs of overlay-tests that need a network and have no suite of their own. Those of the testbed
/// count objects of the whole machine; the tests of the others have their own hosts, and wait a lot.
fn netns(filter: Option<&str>, tally: &mut Tally) -> Result<()> {
    let mut names = test_programs()?;
    names.retain(|name| {
        ![
            "program",
            "services",
            "testbed",
            "upgrade",
            "package",
            "engines",
            "docker_swarm",
            "one_swarm",
            "vm",
        ]
        .contains(&name.as_str())
    });
    if !names.iter().any(|name| name == "netns") {
        // The attempt to run it reports that it does not exist.
        names.push("netns".to_owned());
    }
    let testbed = serially("testbed", filter, tally);
    let hosts = pool::run(&names, CONCURRENCY, filter, tally);
    testbed.and(hosts)
}

fn upgraded(from: &str, filter: Option<&str>, tally: &mut Tally) -> Result<()> {
    must_exist("upgrade")?;
    let former = upgrade::programs(from)?;
    let mut cargo = tests(
        &["--test=upgrade"],
        &["--ignored", "--test-threads=1", "--skip", ENCRYPTED],
        filter,
    );
    cargo.env(binaries::FORMER, &former);
    let here = tallied(cargo, tally);
    here.and(guests::upgrade(&former, filter, tally))
}

fn packaged(run_options: &RunOptions<'_>, tally: &mut Tally) -> Result<()> {
    let RunOptions {
        tooling,
        filter,
        from,
        ..
    } = *run_options;
    must_exist("package")?;
    let mut cargo = tests(
        &["--test=package"],
        &["--ignored", "--test-threads=1"],
        filter,
    );
    packages::ensure(&["lintian", "rpmlint"], tooling.install())?;
    let programs = Programs::build(Architecture::of_this_machine()?, tooling)?;
    let (packages, archive) = package::make(&programs, tooling)?;
    let former = upgrade::packages(from, tooling)?;
    cargo.envs([
        ("OVERLAY_PACKAGE", &packages.deb),
        ("OVERLAY_RPM", &packages.rpm),
        ("OVERLAY_ARCHIVE", &archive),
        ("OVERLAY_FORMER_PACKAGE", &former.deb),
        ("OVERLAY_FORMER_RPM", &former.rpm),
        (TREE, &RootfsBuilder(tooling.install()).hosts()?),
    ]);
    let alone = tallied(cargo, tally);

    let arguments = [
        "--ignored",
        "--test-threads=1",
        "--skip",
        WITHOUT_EARLIER_RELEASE,
    ];
    let mut cargo = tests(&["--test=one_swarm"], &arguments, filter);
    cargo.envs(engines(debian::DEFAULT_ENGINE, tooling.install())?);
    cargo.env("OVERLAY_PACKAGE", packages.deb);
    cargo.env("OVERLAY_PLUGIN", upgrade::plugin(from, tooling)?);
    cargo.env(binaries::FORMER, upgrade::programs(from)?);
    alone.and(tallied(cargo, tally))
}

/// Containers of single hosts, and Docker's swarm.
fn with_docker(version: &str, run_options: &RunOptions<'_>, tally: &mut Tally) -> Result<()> {
    must_exist("engines")?;
    let skipped: &[&str] = if run_options.is_short {
        &["--skip", "random::"]
    } else {
        &[]
    };
    let mut cargo = tests(&["--test=engines"], skipped, run_options.filter);
    cargo.envs(engines(version, run_options.tooling.install())?);
    let containers = tallied(cargo, tally);
    let stacks = swarm(version, Stacks::Usual, run_options, tally);
    containers
        .and(stacks)
        .and(one_swarm(version, run_options, tally))
}

/// Hosts with the package, whose swarm follows Docker's; and the contents of both packages.
fn one_swarm(version: &str, run_options: &RunOptions<'_>, tally: &mut Tally) -> Result<()> {
    let arguments = ["--ignored", "--test-threads=1", "--skip", "documents::"];
    let mut cargo = tests(&["--test=one_swarm"], &arguments, run_options.filter);
    cargo.envs(docker_swarm(version, run_options.tooling)?);
    let (binaries, tooling) = (Binaries::find()?, run_options.tooling);
    let packages = package::of_programs("named", workspace::root(), &binaries, tooling)?;
    cargo.env("OVERLAY_PACKAGE", &packages.deb);
    let followed = tallied(cargo, tally);

    let arguments = ["--ignored", "--skip", "hosts::", "--skip", "lints::"];
    let mut cargo = tests(&["--test=package"], &arguments, run_options.filter);
    cargo.envs([
        ("OVERLAY_PACKAGE", packages.deb),
        ("OVERLAY_RPM", packages.rpm),
    ]);
    followed.and(tallied(cargo, tally))
}

fn swarm(
    version: &str,
    stacks: Stacks,
    run_options: &RunOptions<'_>,
    tally: &mut Tally,
) -> Result<()> {
    let mut cargo = tests(
        &["--test=docker_swarm"],
        stacks.arguments(),
        run_options.filter,
    );
    cargo.envs(docker_swarm(version, run_options.tooling)?);
    tallied(cargo, tally)
}

/// Environment variables that name what hosts with Docker are made of.
fn engines(version: &str, install: Install) -> Result<Vec<(&'static str, PathBuf)>> {
    let debian = RootfsBuilder(install);
    Ok(vec![
        (TREE, debian.hosts_with_docker(version)?),
        ("OVERLAY_IMAGE", debian.image()?),
    ])
}

/// As [`engines`], with the managed plugin.
fn docker_swarm(version: &str, tooling: &ToolOptions) -> Result<Vec<(&'static str, PathBuf)>> {
    let plugin = docker_plugin::make(&Binaries::find()?, tooling)?;
    let mut environment = engines(version, tooling.install())?;
    environment.push(("OVERLAY_PLUGIN", plugin));
    Ok(environment)
}
