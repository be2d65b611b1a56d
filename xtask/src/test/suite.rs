//! The test suites: which tests each has, and which files they need.

use std::{env, fmt, path::PathBuf};

use anyhow::{Context as _, Result};
use overlay_tests::{
    Binaries, binaries,
    debian::{DOCKER_TREE, NEW_DOCKER_TREE, OLD_DOCKER_TREE, TREE},
};

use super::{
    conda,
    guests::{self, ENCRYPTED, Guest},
    selection::{Selection, UNIT},
    upgrade,
};
use crate::{
    build::{self, ToolOptions},
    debian::{self, RootfsBuilder},
    docker_plugin,
    package::{self, Packages, Release},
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
pub(super) const LOGGING: &str =
    "program_log::a_dropped_packet_and_a_passed_one_are_in_the_agents_log";

/// The variable with a folder of the programs of Docker 29 or later, which Debian does not have.
const NEW_DOCKER: &str = "OVERLAY_NEW_DOCKER";

/// The tests in which dockerd runs its own routing mesh. They need a kernel with IPVS.
pub(super) const MESH: &str = "mesh::";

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
    /// What users install, if the run has built it. Otherwise the tests get the debug build, and a package of that.
    pub(super) release: Option<&'a Release>,
}

/// A part of the tests of Docker's swarm.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Stacks {
    /// The few that every run has.
    Usual,
    /// The written and the generated stacks.
    Many,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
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
}

impl Suite {
    pub(super) fn needs_agent(self) -> bool {
        !matches!(
            self,
            Self::Unit | Self::Program | Self::Package | Self::Arm64(_)
        )
    }

    /// Whether it runs the programs, so that the gate needs the package for it.
    pub(super) fn takes_release(self) -> bool {
        self.needs_agent() || self == Self::Package
    }

    /// The options by which cargo builds its test programs.
    pub(super) fn targets(self) -> &'static [&'static str] {
        match self {
            Self::Unit => &["--lib", "--bin=xtask"],
            Self::Program => &["--test=program"],
            Self::Netns => &["--test=testbed", "--test=netns", "--test=cluster"],
            Self::Services => &["--test=cluster"],
            Self::Firewalls => &["--test=firewalls", "--test=lifecycle"],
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

    /// Its tests on this machine.
    pub(super) fn tests(self) -> Vec<Selection> {
        const SERVICES: &[&str] = &["services::"];
        const USUAL: &[&str] = &["usual::"];
        match self {
            // That one is the child process of another test.
            Self::Unit => vec![Selection::except(
                UNIT,
                &["consensus::tests::killed::write_until_killed"],
            )],
            Self::Program => vec![Selection::all("program")],
            Self::Netns => vec![
                Selection::all("testbed"),
                Selection::all("netns"),
                Selection::except("cluster", SERVICES),
            ],
            Self::Services => vec![Selection::only("cluster", SERVICES)],
            Self::Firewalls => vec![
                Selection::all("firewalls"),
                Selection::only("lifecycle", &["ufw::"]),
            ],
            Self::Apps => vec![Selection::only("lifecycle", &["apps::"])],
            Self::Upgrade => vec![
                Selection::except("upgrade", &[ENCRYPTED]),
                Selection::only("lifecycle", &[upgrade::WITH_DOCKER]),
            ],
            Self::Package => vec![
                Selection::all("package"),
                Selection::only(
                    "lifecycle",
                    &[
                        "documents::",
                        "machine::",
                        "migration::a_network_behind_traefik",
                        "proxy::",
                        "earlier_plugin::",
                        "host::",
                        "release::",
                        "silence::",
                    ],
                ),
            ],
            Self::Engines(_) => vec![
                Selection::all("containers"),
                Selection::only("stacks", USUAL),
                Selection::except(
                    "lifecycle",
                    &[
                        "apps::",
                        "documents::",
                        "machine::",
                        "migration::a_network_behind_traefik",
                        "proxy::",
                        "earlier_plugin::",
                        MESH,
                        "release::",
                        "ufw::",
                    ],
                ),
                Selection::only("package", &["contents::"]),
            ],
            Self::Stacks(_) => vec![Selection::except("stacks", USUAL)],
            Self::Arm64(_) | Self::DockerSwarm(..) | Self::Vm(_) | Self::Cards(_) => Vec::new(),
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
        if let Self::Package = self {
            let tools = ["e2fsprogs", "lintian", "openssh-client", "rpmlint"];
            packages::ensure(&tools, install)?;
            RootfsBuilder(install).hosts()?;
            machine(install)?;
        }
        if let Self::Firewalls = self {
            packages::ensure(&["binutils", "rpm"], install)?;
            RootfsBuilder(install).hosts_with_firewalls()?;
            RootfsBuilder(install).hosts_with_ufw()?;
        }
        if let Self::Apps = self {
            RootfsBuilder(install).hosts_with_apps()?;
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
                if filter.map_or(settings.extent == Extent::Suites, |it| LOGGING.contains(it)) =>
            {
                needs
                    .files
                    .push(("OVERLAY_TEST_OBJECT", build::logging_ebpf(tooling)?));
            }
            Self::Unit | Self::Program | Self::Netns | Self::Services => {}
            Self::Upgrade => {
                packages::ensure(&["binutils", "rpm"], tooling.install())?;
                let former = upgrade::packages(from, tooling)?;
                needs.files.extend([
                    (binaries::FORMER, upgrade::programs(from)?),
                    (binaries::OUTDATED, upgrade::programs(upgrade::OUTDATED)?),
                    ("OVERLAY_FORMER_PACKAGE", former.deb),
                ]);
                needs
                    .files
                    .extend(docker_swarm(debian::DEFAULT_RELEASE, settings)?);
                needs.guests.extend(guests::upgrade(settings)?);
            }
            Self::Firewalls => {
                let debian = RootfsBuilder(tooling.install());
                let (trixie, packages) = (debian.hosts_with_firewalls()?, under_test(settings)?);
                // This machine has Debian 12.
                let trees = ["/".into(), trixie.clone(), debian.hosts_with_docker("sid")?];
                needs.files.extend([
                    ("OVERLAY_NFT_TREES", env::join_paths(trees)?.into()),
                    ("OVERLAY_FIREWALLS_TREE", trixie),
                    ("OVERLAY_UFW_TREE", debian.hosts_with_ufw()?),
                    ("OVERLAY_PACKAGE", packages.deb),
                    ("OVERLAY_RPM", packages.rpm),
                    ("OVERLAY_IMAGE", debian.image()?),
                ]);
            }
            Self::Apps => {
                let debian = RootfsBuilder(tooling.install());
                let packages = under_test(settings)?;
                needs.files.extend([
                    ("OVERLAY_APPS_TREE", debian.hosts_with_apps()?),
                    ("OVERLAY_IMAGE", debian.image()?),
                    ("OVERLAY_PACKAGE", packages.deb),
                ]);
            }
            Self::Package => needs.files.extend(packaged(settings)?),
            Self::Arm64(kernel) => needs.guests.extend(guests::arm64(kernel, settings)?),
            Self::Engines(release) => {
                needs.files.extend(docker_swarm(release, settings)?);
                let old =
                    RootfsBuilder(tooling.install()).hosts_with_docker(debian::OLD_RELEASE)?;
                needs.files.push((OLD_DOCKER_TREE, old));
                if let Some(programs) = env::var_os(NEW_DOCKER) {
                    let tree = RootfsBuilder(tooling.install())
                        .hosts_with_docker(debian::DEFAULT_RELEASE)?;
                    let tree = debian::with_programs(&tree, programs.as_ref(), "new-docker")?;
                    needs.files.push((NEW_DOCKER_TREE, tree));
                }
                let plugin = match settings.release {
                    Some(release) => release.plugin.clone(),
                    None => docker_plugin::make(&Binaries::find()?, tooling)?,
                };
                needs.files.push(("OVERLAY_PLUGIN", plugin));
                if settings.extent != Extent::Quick {
                    needs.guests.extend(guests::routing_mesh(settings)?);
                }
            }
            Self::Stacks(release) => needs.files.extend(docker_swarm(release, settings)?),
            Self::DockerSwarm(release, kernel, stacks) => {
                needs.files.extend(docker_swarm(release, settings)?);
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

/// The arguments of `cargo xtask test` that choose it.
impl fmt::Display for Suite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, docker, kernel) = match *self {
            Self::Unit => ("unit", None, None),
            Self::Program => ("program", None, None),
            Self::Netns => ("netns", None, None),
            Self::Services => ("services", None, None),
            Self::Firewalls => ("firewalls", None, None),
            Self::Upgrade => ("upgrade", None, None),
            Self::Apps => ("apps", None, None),
            Self::Package => ("package", None, None),
            Self::Engines(docker) => ("engines", Some(docker), None),
            Self::Stacks(docker) => ("stacks", Some(docker), None),
            Self::DockerSwarm(docker, kernel, Stacks::Usual) => {
                ("engines", Some(docker), Some(kernel))
            }
            Self::DockerSwarm(docker, kernel, Stacks::Many) => {
                ("stacks", Some(docker), Some(kernel))
            }
            Self::Arm64(kernel) => ("arm64", None, Some(kernel)),
            Self::Cards(kernel) => ("cards", None, Some(kernel)),
            Self::Vm(kernel) => ("vm", None, Some(kernel)),
        };
        f.write_str(name)?;
        if let Some(docker) = docker.filter(|it| *it != debian::DEFAULT_RELEASE) {
            write!(f, " --docker {docker}")?;
        }
        kernel.map_or(Ok(()), |kernel| write!(f, " --kernel {kernel}"))
    }
}

/// The packages of this release and of the release `from`, and hosts for them.
fn packaged(settings: &Settings<'_>) -> Result<Vec<(&'static str, PathBuf)>> {
    let Settings { from, tooling, .. } = *settings;
    let release = settings.release.context("BUG: the package was not built")?;
    let former = upgrade::packages(from, tooling)?;
    let mut files = docker_swarm(debian::DEFAULT_RELEASE, settings)?;
    files.extend([
        ("OVERLAY_ARCHIVE", release.archive.clone()),
        ("OVERLAY_FORMER_PACKAGE", former.deb),
        ("OVERLAY_FORMER_RPM", former.rpm),
        ("OVERLAY_FORMER_PLUGIN", upgrade::plugin(from, tooling)?),
        (binaries::FORMER, upgrade::programs(from)?),
        (TREE, RootfsBuilder(tooling.install()).hosts()?),
        ("OVERLAY_MACHINE", machine(tooling.install())?),
    ]);
    for program @ [variable, ..] in conda::PROGRAMS {
        match conda::program(program, tooling.install()) {
            Ok(path) => files.push((variable, path)),
            // Its tests report that they could not run.
            Err(error) => eprintln!("warning: {error:#}"),
        }
    }
    Ok(files)
}

/// The script that starts a whole machine.
fn machine(install: Install) -> Result<PathBuf> {
    let debian = RootfsBuilder(install);
    vm::starter(
        [&debian.machine()?, &debian.hosts_with_ufw()?],
        guests::WITH_ESP,
    )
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
fn docker_swarm(release: &str, settings: &Settings<'_>) -> Result<Vec<(&'static str, PathBuf)>> {
    let packages = under_test(settings)?;
    let mut files = engines(release, settings.tooling.install())?;
    let both = [packages.deb.clone(), packages.rpm.clone()];
    files.extend([
        (
            "OVERLAY_REPOSITORY",
            package::repository::for_tests(&both, settings.tooling.install())?,
        ),
        ("OVERLAY_PACKAGE", packages.deb),
        ("OVERLAY_RPM", packages.rpm),
    ]);
    Ok(files)
}

fn under_test(settings: &Settings<'_>) -> Result<Packages> {
    match settings.release {
        Some(release) => Ok(release.packages.clone()),
        None => package::of_programs(
            "named",
            workspace::root(),
            &Binaries::find()?,
            settings.tooling,
        ),
    }
}
