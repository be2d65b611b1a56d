//! `cargo xtask test`: runs the test suites, and installs everything they need except Rust.

mod guests;
mod nextest;
mod programs;
mod quick;
mod record;
mod repetitions;
mod report;
mod suite;
mod traefik;
mod upgrade;

use std::{
    collections::BTreeSet,
    env,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context as _, Result, ensure};
use overlay_tests::{binaries, debian::DOCKER_TREE, promtool, resolvers, session};

use self::{
    record::Records,
    repetitions::{LENGTHS, REPETITIONS},
    suite::{Extent, Needs, Settings, Stacks, Suite},
};
use crate::{
    build::{self, ToolOptions},
    debian, files,
    packages::{self, Install},
    process, workspace,
};

/// Packages with programs that the tests call.
const PACKAGES: [&str; 21] = [
    "bind9-dnsutils",
    "bpftool",
    "conntrack",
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
    /// Test suite to run (default: the quick run, with all of unit and program, and a test of every feature)
    #[arg(value_enum)]
    which: Option<Which>,

    /// Run all of unit, program, netns and engines, and the usual tests of vm on Linux 6.1 and 6.12
    #[arg(long, conflicts_with = "which")]
    full: bool,

    /// Also run the repetitions of tests, and give generated tests more cases. Without a suite, add services and all
    /// kernels (but not upgrade, package, firewalls, apps, arm64, cards or stacks)
    #[arg(long)]
    all: bool,

    /// For `vm`, `arm64` and `cards`: test only this kernel, such as `6.12` or `newest`. For `engines` and `stacks`: test only Docker's
    /// swarm, in a virtual machine with this kernel
    #[arg(long, value_name = "VERSION", value_parser = kernel)]
    kernel: Option<&'static str>,

    /// For `vm`: instead of testing, update the verifier's results in tests/vm/kernels.json and the table in
    /// docs/kernels.md
    #[arg(long)]
    record: bool,

    /// For `engines` and `stacks`: the release of Debian whose Docker is tested: sid (or 28), trixie (26) or bookworm (20)
    #[arg(long, value_name = "RELEASE", default_value = debian::DEFAULT_RELEASE, value_parser = debian::release)]
    docker: &'static str,

    /// Test the Docker in this folder: its programs, such as dockerd, containerd and runc, replace Debian's
    #[arg(long, value_name = "FOLDER", value_parser = debian::docker_programs)]
    docker_programs: Option<PathBuf>,

    /// For `upgrade` and `package`: the release to upgrade from
    #[arg(long, value_name = "COMMIT", default_value = upgrade::LATEST)]
    from: String,

    /// Run only tests whose names contain this string
    #[arg(long)]
    filter: Option<String>,

    #[command(flatten)]
    tooling: ToolOptions,
}

impl Options {
    fn extent(&self) -> Extent {
        if self.which.is_some() || self.all {
            Extent::Suites
        } else if self.full || self.filter.is_some() {
            Extent::Full
        } else {
            Extent::Quick
        }
    }
}

#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq)]
enum Which {
    /// Unit tests, which do not require root
    Unit,
    /// Every eBPF program, with single packets
    Program,
    /// Agents on hosts in network namespaces
    Netns,
    /// Services on hosts in network namespaces (slow)
    Services,
    /// A rolling upgrade of a swarm from an earlier release
    Upgrade,
    /// The Debian package and the rpm on hosts with systemd
    Package,
    /// Real fail2ban, ufw and firewalld on a host with Docker
    Firewalls,
    /// A real database, nginx, a registry and log drivers between hosts and tasks, on both drivers
    Apps,
    /// The package for arm64 in virtual machines with Linux 6.1 and 6.12
    Arm64,
    /// A node with emulated network cards and their real drivers, on Linux 6.12
    Cards,
    /// Containers of real Docker engines on hosts with systemd
    Engines,
    /// Written and generated stacks with Docker's overlay driver and with ours, compared (hours)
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
    let targets: BTreeSet<&str> = suites
        .iter()
        .flat_map(|suite| suite.targets())
        .copied()
        .collect();
    let targets: Vec<&str> = targets.into_iter().collect();
    let (built, fetched) = process::join(
        || build(&suites, &targets, &options.tooling),
        || {
            if needs_root {
                fetch(&suites, options.tooling.install())?;
            }
            nextest::find(options.tooling.install())
        },
    );
    let program = built.and(fetched)?;

    // A run clears the report and the list of guests of the one before.
    let _lock = workspace::lock("nextest")?;
    let settings = Settings {
        filter: options.filter.as_deref(),
        from: &options.from,
        tooling: &options.tooling,
        extent: options.extent(),
        records: options.record,
    };
    files::remove_directory(&Records::directory())?;
    let mut needs = Needs::default();
    for suite in &suites {
        let prepared = suite.prepare(&settings, &mut needs);
        prepared.with_context(|| format!("could not prepare the suite {suite}"))?;
    }
    if let Some(programs) = &options.docker_programs {
        let tree = needs
            .files
            .iter_mut()
            .rfind(|(name, _)| *name == DOCKER_TREE);
        let (_, tree) =
            tree.context("--docker-programs needs a suite that runs Docker, such as engines")?;
        *tree = debian::with_programs(tree, programs)?;
    }
    let mut command = nextest::command(&program, &targets, &filterset(&suites, options));
    command
        .envs(needs.files)
        .envs([guests::write(&needs.guests)?]);
    if options.all {
        command.envs(
            LENGTHS
                .into_iter()
                .filter(|(name, _)| env::var_os(name).is_none()),
        );
    }

    let report = nextest::run(command);
    if needs_root {
        session::sweep()?;
    }
    let report = report?;
    if options.record && report.failed() == 0 {
        Records::update()?;
    }
    println!(
        "durations and output of all tests: {}",
        workspace::relative(&nextest::junit())
    );
    println!("{report}");
    if settings.extent != Extent::Suites && options.filter.is_none() {
        let missing = quick::FEATURES.iter().find(|part| !report.has(part));
        ensure!(
            missing.is_none(),
            "BUG: {missing:?} of the quick run names no test"
        );
    }
    if settings.extent == Extent::Quick {
        println!(
            "left out: most tests of netns, engines and vm, such as failures, fuzzing and netkit (add --full)"
        );
    }
    if settings.extent != Extent::Suites {
        println!("left out: repetitions, services and further kernels (add --all)");
        println!(
            "left out: the suites upgrade, package, firewalls, apps, arm64, cards and stacks (name one)"
        );
    }
    Ok(ExitCode::from(u8::from(report.failed() > 0)))
}

/// The tests of a run, in nextest's language. The list of the guests is filtered already.
fn filterset(suites: &[Suite], options: &Options) -> String {
    let tests: Vec<String> = suites
        .iter()
        .map(|suite| format!("({})", suite.tests()))
        .collect();
    let mut parts = vec![format!("({})", tests.join(" | "))];
    match &options.filter {
        // `\u{…}` keeps every character a part of the name.
        Some(filter) => parts.push(format!("test(~{})", filter.escape_unicode())),
        None if options.extent() == Extent::Quick => {
            let features = quick::FEATURES.join(") | test(");
            parts.push(format!(
                "(kind(lib) | kind(bin) | binary(=program) | test({features}))"
            ));
        }
        None if !options.all => {
            parts.extend(REPETITIONS.iter().map(|part| format!("!test({part})")));
        }
        None => {}
    }
    format!("({}) | binary_id(/::guests$/)", parts.join(" & "))
}

/// Builds what the suites run, so that nothing is built beside the tests.
fn build(suites: &[Suite], targets: &[&str], tooling: &ToolOptions) -> Result<()> {
    build::ebpf(tooling)?;
    // The tests use the agent that the environment names, if any.
    if suites.iter().any(|suite| suite.needs_agent()) && env::var_os(binaries::VARIABLE).is_none() {
        // One command for all keeps both processors busy. Only `--tests` builds the tests of libraries.
        return build::with_tests(if targets.contains(&"--lib") {
            &["--tests"]
        } else {
            targets
        });
    }
    let mut cargo = workspace::cargo_for_all("test");
    cargo.arg("--no-run").args(targets);
    process::run("building the tests", cargo)
}

/// Gets the programs, Debian systems and kernels that the suites need.
fn fetch(suites: &[Suite], install: Install) -> Result<()> {
    packages::ensure(&PACKAGES, install)?;
    unpack("prometheus", &promtool::package(), install)?;
    unpack("musl-dev", &resolvers::musl(), install)?;
    suites.iter().try_for_each(|suite| {
        let fetched = suite.fetch(install);
        fetched.with_context(|| format!("could not get the files of the suite {suite}"))
    })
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

fn suites(options: &Options) -> Result<Vec<Suite>> {
    ensure!(
        options.which == Some(Which::Vm) || !options.record,
        "--record can only be used with `cargo xtask test vm`"
    );
    ensure!(
        matches!(
            options.which,
            Some(Which::Vm | Which::Arm64 | Which::Cards | Which::Engines | Which::Stacks)
        ) || options.kernel.is_none(),
        "--kernel can only be used with the suites `vm`, `arm64`, `cards`, `engines` and `stacks`"
    );
    let vms = |kernels: &[&'static str]| kernels.iter().copied().map(Suite::Vm).collect::<Vec<_>>();
    Ok(match options.which {
        Some(Which::Unit) => vec![Suite::Unit],
        Some(Which::Program) => vec![Suite::Program],
        Some(Which::Netns) => vec![Suite::Netns],
        Some(Which::Services) => vec![Suite::Services],
        Some(Which::Upgrade) => vec![Suite::Upgrade],
        Some(Which::Firewalls) => vec![Suite::Firewalls],
        Some(Which::Apps) => vec![Suite::Apps],
        Some(Which::Package) => vec![Suite::Package],
        Some(Which::Arm64) => match options.kernel {
            Some(kernel) => vec![Suite::Arm64(kernel)],
            None => suite::DEFAULT_KERNELS.map(Suite::Arm64).to_vec(),
        },
        Some(Which::Cards) => vec![Suite::Cards(options.kernel.unwrap_or("6.12"))],
        Some(Which::Engines) => vec![match options.kernel {
            Some(kernel) => Suite::DockerSwarm(options.docker, kernel, Stacks::Usual),
            None => Suite::Engines(options.docker),
        }],
        Some(Which::Stacks) => vec![match options.kernel {
            Some(kernel) => Suite::DockerSwarm(options.docker, kernel, Stacks::Many),
            None => Suite::Stacks(options.docker),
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
