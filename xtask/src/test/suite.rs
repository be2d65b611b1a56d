//! The test suites: which tests each has, and which files they need.

use std::{env, fmt, path::PathBuf};

use anyhow::Result;
use overlay_tests::{
    Binaries, binaries,
    debian::{DOCKER_TREE, OLD_DOCKER_TREE, TREE},
};

use super::{
    guests::{self, ENCRYPTED, Guest},
    traefik, upgrade,
};
use crate::{
    architecture::Architecture,
    build::{self, ToolOptions},
    debian::{self, RootfsBuilder},
    docker_plugin,
    package::{self, Programs},
    packages::{self, Install},
    vm, workspace,
};

/// The kernels for all tests, besides this machine's own. The first is too old, and is refused.
pub(super) const KERNELS: [&str; 5] = [TOO_OLD, "6.1", "6.12", "6.18", vm::NEWEST];

/// The kernels of a default run.
pub(super) const DEFAULT_KERNELS: [&str; 2] = ["6.1", "6.12"];

/// A kernel that lacks essential features.
pub(super) const TOO_OLD: &str = "5.10";

/// The test of `cargo xtask build-ebpf --log`.
const LOGGING: &str = "program_log::a_dropped_packet_and_a_passed_one_are_in_the_agents_log";

/// How much of its suites a run has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Extent {
    /// A test of every feature, and one guest for each kernel.
    Quick,
    /// All tests on this machine, and the usual ones in guests.
    Full,
    /// All tests of the suites that were asked for.
    Suites,
}

#[derive(Debug)]
pub(super) struct Settings<'a> {
    /// Only tests whose names contain this.
    pub(super) filter: Option<&'a str>,
    /// The release that an upgrade begins with.
    pub(super) from: &'a str,
    pub(super) tooling: &'a ToolOptions,
    pub(super) extent: Extent,
    /// Records each kernel's treatment of the programs, instead of comparing it.
    pub(super) records: bool,
}

/// A part of the tests of Docker's swarm.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stacks {
    /// The few that every run has.
    Usual,
    /// The written and the generated stacks.
    Many,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Suite {
    /// The tests beside the code.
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
    /// The package beside fail2ban, ufw and firewalld.
    Firewalls,
    /// Real servers on hosts with Docker, and in their tasks.
    Apps,
    /// The package for arm64, on the kernel of this version in a virtual machine.
    Arm64(&'static str),
    /// Containers and the swarm of the Docker of this release of Debian, on hosts with systemd.
    Engines(&'static str),
    /// The written and the generated stacks with that Docker.
    Stacks(&'static str),
    /// The swarm of that Docker, on the kernel of this version in a virtual machine.
    DockerSwarm(&'static str, &'static str, Stacks),
    /// The kernel of this version in a virtual machine.
    Vm(&'static str),
    /// The same with the drivers of real network cards.
    Cards(&'static str),
}

/// What the tests of a run need.
#[derive(Debug, Default)]
pub(super) struct Needs {
    /// Environment variables that name files.
    pub(super) files: Vec<(&'static str, PathBuf)>,
    pub(super) guests: Vec<Guest>,
    /// Parts of the names of tests that are about other releases than the one that an upgrade begins with.
    pub(super) left_out: Vec<&'static str>,
}

impl Suite {
    pub(super) fn needs_agent(self) -> bool {
        !matches!(
            self,
            Self::Unit | Self::Program | Self::Package | Self::Arm64(_)
        )
    }

    /// The options by which cargo builds its test programs.
    pub(super) fn targets(self) -> &'static [&'static str] {
        match self {
            Self::Unit => &["--lib", "--bin=xtask"],
            Self::Program => &["--test=program"],
            Self::Netns => &["--test=testbed", "--test=netns", "--test=cluster"],
            Self::Services => &["--test=services"],
            Self::Firewalls => &["--test=firewalls"],
            Self::Apps => &["--test=lifecycle"],
            Self::Upgrade => &["--test=upgrade", "--test=lifecycle", "--test=guests"],
            Self::Package => &["--test=package", "--test=lifecycle"],
            Self::Engines(_) => &[
                "--test=containers",
                "--test=stacks",
                "--test=lifecycle",
                "--test=package",
                "--test=guests",
            ],
            Self::Stacks(_) => &["--test=stacks"],
            Self::DockerSwarm(..) => &["--test=stacks", "--test=guests"],
            Self::Arm64(_) => &["--test=vm", "--test=guests"],
            Self::Cards(_) => &["--test=cards", "--test=guests"],
            Self::Vm(_) => &["--test=vm", "--test=cluster", "--test=guests"],
        }
    }

    /// Its tests on this machine, as a filterset of nextest.
    pub(super) fn tests(self) -> String {
        match self {
            // That one is the child process of another test.
            Self::Unit => "kind(lib) + kind(bin) - test(killed::write_until_killed)".to_owned(),
            Self::Program => "binary(=program)".to_owned(),
            Self::Netns => "binary(=testbed) + binary(=netns) + binary(=cluster)".to_owned(),
            Self::Services => "binary(=services)".to_owned(),
            Self::Firewalls => "binary(=firewalls)".to_owned(),
            Self::Apps => "binary(=lifecycle) & test(apps::)".to_owned(),
            Self::Upgrade => format!("binary(=upgrade) - test({ENCRYPTED}) + test({})", upgrade::WITH_DOCKER),
            // Those have no use for an earlier release.
            Self::Package => {
                "binary(=package) + binary(=lifecycle) - test(dockers_and_apts_commands) - test(administrator::) - test(secrets::) - test(settings::) - test(manual::) - test(tasks::) - test(troubles::) - test(worker::) - test(harmless::) - test(rules::) - test(apps::) - test(absent_agent::) - test(dockers_needs::) - test(mesh::) - test(gateway::) - test(dense::) - test(abilities::) - test(update::) - test(guarding::)".to_owned()
            }
            Self::Engines(_) => "binary(=containers) + (binary(=stacks) & test(usual::)) \
                + (binary(=lifecycle) - test(documents::) - test(release::) - test(apps::) - test(mesh::)) + (binary(=package) & test(contents::))"
                .to_owned(),
            Self::Stacks(_) => "binary(=stacks) - test(usual::)".to_owned(),
            Self::Arm64(_) | Self::DockerSwarm(..) | Self::Vm(_) | Self::Cards(_) => "none()".to_owned(),
        }
    }

    /// Gets its Debian systems and its kernel, unless they are there.
    pub(super) fn fetch(self, install: Install) -> Result<()> {
        if let Self::Engines(release) | Self::Stacks(release) | Self::DockerSwarm(release, ..) =
            self
        {
            packages::ensure(&["binutils", "rpm"], install)?;
            engines(release, install)?;
        }
        if let Self::Engines(_) = self {
            RootfsBuilder(install).hosts_with_docker(debian::OLD_RELEASE)?;
        }
        if let Self::Vm(kernel) | Self::Cards(kernel) | Self::DockerSwarm(_, kernel, _) = self {
            vm::fetch(kernel)?;
        }
        if let Self::Upgrade | Self::Engines(_) = self {
            vm::fetch(guests::WITH_ESP)?;
        }
        Ok(())
    }

    /// Makes what its tests need. The programs must have been built.
    pub(super) fn prepare(self, settings: &Settings<'_>, needs: &mut Needs) -> Result<()> {
        let Settings {
            filter,
            from,
            tooling,
            ..
        } = *settings;
        match self {
            // That takes the compiler for eBPF.
            Self::Netns
                if settings.extent != Extent::Quick
                    && filter.is_none_or(|it| LOGGING.contains(it)) =>
            {
                needs
                    .files
                    .push(("OVERLAY_TEST_OBJECT", build::logging_ebpf(tooling)?));
            }
            Self::Unit | Self::Program | Self::Netns | Self::Services => {}
            Self::Upgrade => {
                let former = upgrade::programs(from)?;
                needs.left_out = upgrade::left_out(&Binaries::within(&former)?)?;
                needs.files.push((binaries::FORMER, former));
                if !needs.left_out.contains(&upgrade::WITH_DOCKER) {
                    packages::ensure(&["binutils", "rpm"], tooling.install())?;
                    needs
                        .files
                        .extend(docker_swarm(debian::DEFAULT_RELEASE, tooling)?);
                    needs.files.push((
                        "OVERLAY_FORMER_PACKAGE",
                        upgrade::packages(from, tooling)?.deb,
                    ));
                }
                needs.guests.extend(guests::upgrade(filter)?);
            }
            Self::Firewalls => {
                let debian = RootfsBuilder(tooling.install());
                let trixie = debian.hosts_with_firewalls()?;
                // This machine has Debian 12.
                let trees = ["/".into(), trixie.clone(), debian.hosts_with_docker("sid")?];
                needs.files.extend([
                    ("OVERLAY_NFT_TREES", env::join_paths(trees)?.into()),
                    (DOCKER_TREE, trixie),
                    ("OVERLAY_IMAGE", debian.image()?),
                ]);
            }
            Self::Apps => {
                let debian = RootfsBuilder(tooling.install());
                let packages =
                    package::of_programs("named", workspace::root(), &Binaries::find()?, tooling)?;
                needs.files.extend([
                    (DOCKER_TREE, debian.hosts_with_apps()?),
                    ("OVERLAY_IMAGE", debian.image()?),
                    ("OVERLAY_PACKAGE", packages.deb),
                ]);
            }
            Self::Package => {
                needs.files.extend(packaged(from, tooling)?);
                needs.left_out = upgrade::left_out(&Binaries::within(&upgrade::programs(from)?)?)?;
            }
            Self::Arm64(kernel) => needs.guests.extend(guests::arm64(kernel, settings)?),
            Self::Engines(release) => {
                needs.files.extend(docker_swarm(release, tooling)?);
                let old =
                    RootfsBuilder(tooling.install()).hosts_with_docker(debian::OLD_RELEASE)?;
                needs.files.push((OLD_DOCKER_TREE, old));
                needs.files.push((
                    "OVERLAY_PLUGIN",
                    docker_plugin::make(&Binaries::find()?, tooling)?,
                ));
                if settings.extent != Extent::Quick {
                    needs.guests.extend(guests::routing_mesh(settings)?);
                }
            }
            Self::Stacks(release) => needs.files.extend(docker_swarm(release, tooling)?),
            Self::DockerSwarm(release, kernel, stacks) => {
                needs.files.extend(docker_swarm(release, tooling)?);
                needs
                    .guests
                    .push(guests::docker_swarm(kernel, stacks, filter)?);
            }
            Self::Cards(kernel) => needs.guests.extend(guests::cards(kernel, filter)?),
            Self::Vm(kernel) => needs.guests.extend(guests::every_kernel(kernel, settings)?),
        }
        Ok(())
    }
}

impl fmt::Display for Suite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unit => f.write_str("unit"),
            Self::Program => f.write_str("program"),
            Self::Netns => f.write_str("netns"),
            Self::Services => f.write_str("services"),
            Self::Firewalls => f.write_str("firewalls"),
            Self::Upgrade => f.write_str("upgrade"),
            Self::Apps => f.write_str("apps"),
            Self::Package => f.write_str("package"),
            Self::Arm64(kernel) => write!(f, "arm64 with Linux {kernel}"),
            Self::Engines(release) => write!(f, "engines with the Docker of Debian {release}"),
            Self::Stacks(release) => write!(f, "stacks with the Docker of Debian {release}"),
            Self::DockerSwarm(_, kernel, _) => write!(f, "Docker's swarm with Linux {kernel}"),
            Self::Cards(kernel) => write!(f, "cards with Linux {kernel}"),
            Self::Vm(kernel) => write!(f, "vm with Linux {kernel}"),
        }
    }
}

/// The packages of this release and of the release `from`, and hosts for them.
fn packaged(from: &str, tooling: &ToolOptions) -> Result<Vec<(&'static str, PathBuf)>> {
    packages::ensure(&["lintian", "rpmlint"], tooling.install())?;
    let traefik = traefik::program(tooling.install())?;
    let programs = Programs::build(Architecture::of_this_machine()?, tooling)?;
    let (packages, archive) = package::make(&programs, tooling)?;
    let former = upgrade::packages(from, tooling)?;
    let mut files = engines(debian::DEFAULT_RELEASE, tooling.install())?;
    files.extend([
        ("OVERLAY_PACKAGE", packages.deb),
        ("OVERLAY_RPM", packages.rpm),
        ("OVERLAY_ARCHIVE", archive),
        (traefik::VARIABLE, traefik),
        ("OVERLAY_FORMER_PACKAGE", former.deb),
        ("OVERLAY_FORMER_RPM", former.rpm),
        ("OVERLAY_PLUGIN", upgrade::plugin(from, tooling)?),
        (binaries::FORMER, upgrade::programs(from)?),
        (TREE, RootfsBuilder(tooling.install()).hosts()?),
    ]);
    Ok(files)
}

/// What hosts with Docker are made of.
fn engines(release: &str, install: Install) -> Result<Vec<(&'static str, PathBuf)>> {
    let debian = RootfsBuilder(install);
    Ok(vec![
        (DOCKER_TREE, debian.hosts_with_docker(release)?),
        ("OVERLAY_IMAGE", debian.image()?),
    ])
}

/// As [`engines`], with packages of the programs under test.
fn docker_swarm(release: &str, tooling: &ToolOptions) -> Result<Vec<(&'static str, PathBuf)>> {
    let packages = package::of_programs("named", workspace::root(), &Binaries::find()?, tooling)?;
    let mut files = engines(release, tooling.install())?;
    files.extend([
        ("OVERLAY_PACKAGE", packages.deb),
        ("OVERLAY_RPM", packages.rpm),
    ]);
    Ok(files)
}
