//! One run of nextest: builds and fetches what its suites need, and runs all their tests in one queue.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    path::PathBuf,
};

use anyhow::{Context as _, Result, ensure};
use overlay_tests::{binaries, debian::DOCKER_TREE, session};

use super::{
    Options, Which, guests, nextest, quick,
    record::Records,
    report::{Report, Test},
    suite::{Extent, LOGGING, MESH, Needs, Settings, Suite},
    summary::{Phase, Summary},
    upgrade,
};
use crate::{
    architecture::Architecture,
    build::{self, ToolOptions},
    debian, files,
    package::Release,
    packages, privileges, process, workspace,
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

/// Begins the names of the tests that the release gate leaves to the nightly run. Each can take an hour.
const GENERATED_DAYS: &str = "administrator::generated_day";

/// Adds the phases of the run to `summary`. `seeds` are environment variables for the tests.
pub(super) fn run(
    options: &Options,
    mut suites: Vec<Suite>,
    seeds: &[(&str, String)],
    summary: &mut Summary,
) -> Result<()> {
    let privileged = privileges::check();
    let is_privileged = privileged.is_ok();
    match (privileged, options.which) {
        (Ok(()), _) => drop(packages::check(&PACKAGES, options.tooling.install())?),
        (Err(error), None | Some(Which::Unit)) => {
            eprintln!("warning: only unit tests will run: {error:#}");
            for suite in suites.drain(..).filter(|it| !matches!(it, Suite::Unit)) {
                let (name, arguments) = options.phase(suite);
                summary.add(Phase::not_run(name, arguments));
            }
            suites.push(Suite::Unit);
        }
        (Err(error), Some(_)) => return Err(error),
    }
    let targets = suites.iter().flat_map(|suite| suite.targets()).copied();
    let targets: Vec<&str> = targets.collect::<BTreeSet<_>>().into_iter().collect();
    let (built, fetched) = process::join(
        || build_all(&suites, &targets, options),
        || fetch_all(&suites, options, is_privileged),
    );
    let ((release, building), (program, fetching, unavailable)) = (built?, fetched?);
    for phase in building.into_iter().chain(fetching) {
        summary.add(phase);
    }
    suites.retain(|suite| !unavailable.iter().any(|(it, _)| it == suite));
    for (suite, error) in &unavailable {
        ensure!(
            !suites.is_empty(),
            "could not run the suite {suite}: {error:#}"
        );
        let (name, arguments) = options.phase(*suite);
        summary.add(Phase::not_run(name, arguments));
    }

    // A run clears the report and the list of guests of the one before.
    let _lock = workspace::lock("nextest")?;
    let ((needs, guests), phase) = Phase::prepare("preparing the hosts", || {
        prepare(&suites, options, release.as_ref())
    })?;
    summary.add(phase);
    let filterset = filterset(&suites, options);
    let mut command = nextest::command(&program, &targets, &filterset, is_privileged);
    command
        .args(options.full.then_some("--profile=gate"))
        .envs(needs.files)
        .envs([guests::write(&needs.guests)?])
        .envs(seeds.iter().cloned());
    let report = nextest::run(command);
    if is_privileged {
        session::sweep()?;
    }
    let report = report?;
    if options.record && report.is_success() {
        Records::update()?;
    }

    println!(
        "durations and output of all tests: {}",
        workspace::relative(&nextest::junit())
    );
    print!("{report}");
    for (suite, error) in &unavailable {
        println!("could not run the suite {suite}: {error:#}");
    }
    if options.which.is_none()
        && options.filter.is_none()
        && is_privileged
        && unavailable.is_empty()
        && report.is_success()
    {
        let missing = quick::FEATURES.iter().find(|part| !report.has(part));
        ensure!(
            missing.is_none(),
            "BUG: {missing:?} of the quick run names no test"
        );
    }
    for phase in phases(&report, &suites, &guests, options)? {
        summary.add(phase);
    }
    Ok(())
}

/// Builds the tests, and what users install if the run needs that.
fn build_all(
    suites: &[Suite],
    targets: &[&str],
    options: &Options,
) -> Result<(Option<Release>, Vec<Phase>)> {
    let tooling = &options.tooling;
    let ((), of_tests) = Phase::prepare("building the tests", || build(suites, targets, tooling))?;
    if !suites.iter().any(|suite| needs_release(*suite, options)) {
        return Ok((None, vec![of_tests]));
    }
    let build = || Release::build(Architecture::of_this_machine()?, tooling);
    let (release, of_release) = Phase::prepare("building the packages", build)?;
    Ok((Some(release), vec![of_tests, of_release]))
}

fn needs_release(suite: Suite, options: &Options) -> bool {
    let has_mesh = || {
        let is_chosen = |filter: &str| MESH.contains(filter) || filter.starts_with(MESH);
        options.extent() != Extent::Quick && options.filter.as_deref().is_none_or(is_chosen)
    };
    suite == Suite::Package
        || options.full && suite.takes_release()
        || matches!(suite, Suite::Engines(_))
            && env::var_os(binaries::VARIABLE).is_none()
            && has_mesh()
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

/// A suite that cannot run, and why.
type Unavailable = (Suite, anyhow::Error);

/// Gets nextest, and the programs, Debian systems, kernels and the earlier releases that the suites need.
fn fetch_all(
    suites: &[Suite],
    options: &Options,
    is_privileged: bool,
) -> Result<(PathBuf, Vec<Phase>, Vec<Unavailable>)> {
    let install = options.tooling.install();
    let mut unavailable = Vec::new();
    let (nextest, downloading) = Phase::prepare("getting tools and systems", || {
        if is_privileged {
            packages::ensure(&PACKAGES, install)?;
            let failure = |suite: &Suite| Some((*suite, suite.fetch(install).err()?));
            unavailable.extend(suites.iter().filter_map(failure));
        }
        nextest::find(install)
    })?;
    let mut phases = vec![downloading];
    let upgrades = suites.contains(&Suite::Upgrade);
    let previous = (upgrades || suites.contains(&Suite::Package)).then_some(&*options.from);
    let outdated = upgrades.then_some(upgrade::OUTDATED);
    for release in previous.into_iter().chain(outdated) {
        let name = format!("building release {release}");
        phases.push(Phase::prepare(&name, || upgrade::programs(release))?.1);
    }
    Ok((nextest, phases, unavailable))
}

/// Returns what the tests need, and the suite of each guest.
fn prepare(
    suites: &[Suite],
    options: &Options,
    release: Option<&Release>,
) -> Result<(Needs, BTreeMap<String, Suite>)> {
    let settings = Settings {
        filter: options.filter.as_deref(),
        from: &options.from,
        tooling: &options.tooling,
        extent: options.extent(),
        records: options.record,
        release,
    };
    files::remove_directory(&Records::directory())?;
    let mut needs = Needs::default();
    if let Some(directory) = release.and_then(|it| it.binaries.agent.parent()) {
        needs.files.push((binaries::VARIABLE, directory.to_owned()));
    }
    let mut guests = BTreeMap::new();
    for suite in suites {
        let before = needs.guests.len();
        let prepared = suite.prepare(&settings, &mut needs);
        prepared.with_context(|| format!("could not prepare the suite {suite}"))?;
        guests.extend(
            needs.guests[before..]
                .iter()
                .map(|(name, _)| (name.clone(), *suite)),
        );
    }
    if let Some(programs) = &options.docker_programs {
        let tree = needs
            .files
            .iter_mut()
            .rfind(|(name, _)| *name == DOCKER_TREE);
        let (_, tree) =
            tree.context("--docker-programs needs a suite that runs Docker, such as engines")?;
        *tree = debian::with_programs(tree, programs, "other-docker")?;
    }
    Ok((needs, guests))
}

/// The tests of a run, in nextest's language. The list of the guests is filtered already.
fn filterset(suites: &[Suite], options: &Options) -> String {
    let selections = suites.iter().flat_map(|suite| suite.tests());
    let tests = selections
        .map(|it| it.filterset())
        .chain(["none()".to_owned()]);
    let mut parts = vec![format!("({})", tests.collect::<Vec<_>>().join(" | "))];
    let without_days = || format!("not (binary(=lifecycle) & test(/^{GENERATED_DAYS}/))");
    parts.extend(options.full.then(without_days));
    parts.extend(options.full.then(|| format!("not test(={LOGGING})")));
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

/// A test of several suites runs once, and counts for the first.
fn phases(
    report: &Report,
    suites: &[Suite],
    guests: &BTreeMap<String, Suite>,
    options: &Options,
) -> Result<Vec<Phase>> {
    let mut rest: Vec<&Test> = report.tests.iter().collect();
    let mut phases = Vec::new();
    for suite in suites {
        let selections = suite.tests();
        let is_own = |test: &mut &Test| match &*test.program {
            "guests" => guests.get(&test.name) == Some(suite),
            program => selections.iter().any(|it| it.contains(program, &test.name)),
        };
        let own: Vec<&Test> = rest.extract_if(.., is_own).collect();
        let (name, arguments) = options.phase(*suite);
        phases.push(Phase::of_tests(name, arguments, &own));
    }
    ensure!(rest.is_empty(), "BUG: no suite has these tests: {rest:?}");
    Ok(phases)
}
