//! `cargo xtask test`: runs the test suites, and installs everything they need except Rust.

mod guests;
mod nextest;
mod programs;
mod quick;
mod record;
mod report;
mod suite;
mod traefik;
mod upgrade;

use std::{
    collections::BTreeSet,
    env,
    path::PathBuf,
    process::{Command, ExitCode},
    time::UNIX_EPOCH,
};

use anyhow::{Context as _, Result, ensure};
use overlay_tests::{binaries, debian::DOCKER_TREE, session};

use self::{
    record::Records,
    suite::{Extent, Needs, Settings, Stacks, Suite},
};
use crate::{
    build::{self, ToolOptions},
    check, debian, files,
    packages::{self, Install},
    privileges, process, workspace,
};

/// Packages with programs that the tests call.
const PACKAGES: [&str; 23] = [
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
    "musl-dev",
    "nftables",
    "nginx",
    "procps",
    "promtool",
    "python3-minimal",
    "socat",
    "strace",
    "tcpdump",
    "wireguard-go",
    "wireguard-tools",
];

/// The exit status of a run in which no test has failed, but some could not run.
const INCOMPLETE: u8 = 3;

/// The variable with proptest's seed, and its value in `.cargo/config.toml`.
const SEED: (&str, &str) = ("PROPTEST_RNG_SEED", "1");

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Test suite to run (default: the quick run, with all of unit and program, and a test of every feature)
    #[arg(value_enum)]
    which: Option<Which>,

    /// The long run: licences, all of unit, program, netns, services and engines, and the usual tests of vm on Linux 6.1 and 6.12
    #[arg(long, alias = "all", overrides_with = "full")]
    full: bool,

    /// For `vm`, `arm64` and `cards`: test only this kernel, such as `6.12` or `newest`. For `engines` and `stacks`: test only Docker's
    /// swarm, in a virtual machine with this kernel
    #[arg(long, value_name = "VERSION", value_parser = kernel)]
    kernel: Option<&'static str>,

    /// For `vm`: instead of testing, update the verifier's results in tests/vm/kernels.json and the table in
    /// docs/kernels.md
    #[arg(long)]
    record: bool,

    /// For `engines` and `stacks`: the release of Debian whose Docker is tested: sid (or 28), trixie (26) or bookworm (20)
    #[arg(long, value_name = "RELEASE", value_parser = debian::release, default_value = debian::DEFAULT_RELEASE)]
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
        if self.which.is_some() {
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
    /// Unit tests; some of them only as root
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
    let (mut suites, install) = (suites(options)?, options.tooling.install());
    let mut not_run = Vec::new();
    let privileged = privileges::check();
    let is_privileged = privileged.is_ok();
    match (privileged, options.which) {
        (Ok(()), _) => {
            packages::check(&PACKAGES, install)?;
        }
        (Err(error), None | Some(Which::Unit)) => {
            eprintln!("warning: only unit tests will run: {error:#}");
            not_run.push(format!("all tests that need root: {error:#}"));
            suites = vec![Suite::Unit];
        }
        (Err(error), Some(_)) => return Err(error),
    }
    let targets: BTreeSet<&str> = suites
        .iter()
        .flat_map(|suite| suite.targets())
        .copied()
        .collect();
    let targets: Vec<&str> = targets.into_iter().collect();
    let (built, fetched) = process::join(
        || build(&suites, &targets, &options.tooling),
        || {
            let fetched = if is_privileged {
                fetch(&suites, install, &mut not_run)?
            } else {
                suites.clone()
            };
            ensure!(!fetched.is_empty(), "could not run {}", not_run.join("\n"));
            Ok((fetched, nextest::find(install)?))
        },
    );
    let (suites, program) = built.and(fetched)?;
    if options.full && options.which.is_none() {
        check::dependencies(install)?;
    }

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
    let mut command = nextest::command(
        &program,
        &targets,
        &filterset(&suites, options, &needs.left_out),
        is_privileged,
    );
    command
        .envs(needs.files)
        .envs([guests::write(&needs.guests)?]);
    if options.full {
        vary_seed(&mut command);
    }

    let report = nextest::run(command);
    if is_privileged {
        session::sweep()?;
    }
    let report = report?;
    if options.record && report.failed() == 0 {
        Records::update()?;
    }
    if !needs.left_out.is_empty() {
        println!(
            "left out, because they are not about the release {}: {}",
            options.from,
            needs.left_out.join(" ")
        );
    }
    conclude(options, &report, &not_run)
}

/// Gives property tests a new seed, unless the user has chosen one.
fn vary_seed(command: &mut Command) {
    let (variable, usual) = SEED;
    if env::var(variable).ok().is_none_or(|it| it == usual) {
        let seed = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        println!("to repeat the property tests, set {variable}={seed}");
        command.env(variable, seed.to_string());
    }
}

fn conclude(options: &Options, report: &report::Report, not_run: &[String]) -> Result<ExitCode> {
    let extent = options.extent();
    println!(
        "durations and output of all tests: {}",
        workspace::relative(&nextest::junit())
    );
    println!("{report}");
    if extent != Extent::Suites && options.filter.is_none() && not_run.is_empty() {
        let missing = quick::FEATURES.iter().find(|part| !report.has(part));
        ensure!(
            missing.is_none(),
            "BUG: {missing:?} of the quick run names no test"
        );
    }
    if extent == Extent::Quick {
        println!(
            "left out: services, and most tests of netns, engines and vm, such as netkit, SCTP, fuzzing, relocation, the managed plugin and changes of Docker's managers (add --full)"
        );
    }
    if extent != Extent::Suites {
        println!(
            "left out: the rest of vm, and the suites upgrade, package, firewalls, apps, arm64, cards and stacks (name one)"
        );
    }
    for part in not_run.iter().chain(report.not_run()) {
        println!("could not run {part}");
    }
    let is_incomplete =
        !not_run.is_empty() && options.which != Some(Which::Unit) || !report.not_run().is_empty();
    Ok(match report.failed() {
        0 if is_incomplete => INCOMPLETE.into(),
        0 => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    })
}

/// The tests of a run, in nextest's language. The list of the guests is filtered already.
fn filterset(suites: &[Suite], options: &Options, left_out: &[&str]) -> String {
    let tests: Vec<String> = suites
        .iter()
        .map(|suite| format!("({})", suite.tests()))
        .collect();
    let mut parts = vec![format!("({})", tests.join(" | "))];
    parts.extend(left_out.iter().map(|part| format!("not test({part})")));
    match &options.filter {
        // `\u{…}` keeps every character a part of the name.
        Some(filter) => parts.push(format!("test(~{})", filter.escape_unicode())),
        None if options.extent() == Extent::Quick => {
            let features = quick::FEATURES.join(") | test(");
            parts.push(format!(
                "(kind(lib) | kind(bin) | binary(=program) | test({features}))"
            ));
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

/// Gets the programs, Debian systems and kernels that the suites need. Returns the suites that can run, and notes the others.
fn fetch(suites: &[Suite], install: Install, not_run: &mut Vec<String>) -> Result<Vec<Suite>> {
    packages::ensure(&PACKAGES, install)?;
    let mut fetched = Vec::new();
    for &suite in suites {
        match suite.fetch(install) {
            Ok(()) => fetched.push(suite),
            Err(error) => not_run.push(format!("the suite {suite}: {error:#}")),
        }
    }
    Ok(fetched)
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
            suites.extend((options.extent() == Extent::Full).then_some(Suite::Services));
            suites.extend(vms(&suite::DEFAULT_KERNELS));
            suites
        }
    })
}

/// A kernel of [`suite::KERNELS`] by its version.
fn kernel(version: &str) -> Result<&'static str, String> {
    let known = suite::KERNELS.into_iter().find(|known| *known == version);
    known.ok_or_else(|| format!("expected one of {}", suite::KERNELS.join(", ")))
}
