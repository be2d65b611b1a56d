//! Runs tests in virtual machines with Debian kernels.

use std::{
    env,
    ffi::OsString,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Result, ensure};
use overlay_tests::binaries;

use super::{
    programs::{built, built_by, listed, must_exist},
    record::Records,
    suite::{RunOptions, Stacks, TOO_OLD},
    tally::Tally,
};
use crate::{
    architecture::Architecture,
    build::Musl,
    files,
    package::{self, Programs},
    process, vm, workspace,
};

/// The test for a kernel that is too old.
const TOO_OLD_TEST: &str = "a_kernel_that_is_too_old_is_refused_with_the_reason";

/// The test that writes the records.
const RECORDING: &str = "the_verifier_has_no_more_work_than_was_recorded";

/// Parts of the names of tests that take long on an emulated machine, or that only rare changes break.
const LONG: [&str; 13] = [
    "every_program_loads",
    "a_swarm_serves",
    "both_nodes_behind_nat",
    "a_firewall_that_drops_esp",
    "to_its_new_address",
    "with_gro_of_esp",
    "sctp::",
    "ten_rotations",
    "whatever_the_clock",
    "off_for_a_year",
    "disturbance::",
    "driver::",
    "reach::",
];

/// Parts of the names of tests that a usual run has on one kernel only, with that kernel: what they test is the same on
/// all. They are dealt so that the machines end at about the same time.
const ONCE: [(&str, &str); 3] = [
    ("one_node_behind_nat", "6.1"),
    ("external_keys::", "6.1"),
    ("an_underlay_of_ipv6_carries_esp", "6.12"),
];

/// Parts of the names of the tests for arm64.
const ON_ARM64: [&str; 3] = [
    "every_program_loads",
    "a_swarm_serves",
    "two_hosts_work_from_the_first_start",
];

/// Timeout of all tests on one machine.
const TIMEOUT: Duration = Duration::from_mins(45);

/// Timeout of the written and generated stacks.
const TIMEOUT_OF_STACKS: Duration = Duration::from_hours(48);

/// The variables that choose the generated stacks.
const GENERATOR: [&str; 2] = ["OVERLAY_SEED", "OVERLAY_STACKS"];

/// The kernel for tests of an upgrade that need ESP.
const WITH_ESP: &str = "6.12";

/// Begins the names of these tests.
pub(super) const ENCRYPTED: &str = "encrypted::";

/// Runs the tests for every kernel under this one.
pub(super) fn every_kernel(
    kernel: &str,
    run_options: &RunOptions<'_>,
    tally: &mut Tally,
) -> Result<()> {
    let records = run_options.records.then(Records::read).transpose()?;
    must_exist("vm")?;
    let program = built("vm")?;
    let mut command: Vec<OsString> = vec!["env".into()];
    if let Some(records) = &records {
        command.push(records.variable());
    }
    command.extend([program.into_os_string(), "--test-threads=1".into()]);
    let filter = match &records {
        _ if kernel == TOO_OLD => Some(TOO_OLD_TEST),
        Some(_) => Some(RECORDING),
        None => run_options.filter,
    };
    command.extend(filter.map(Into::into));
    if run_options.is_short {
        let elsewhere = ONCE.iter().filter(|(_, only)| *only != kernel);
        let skipped = LONG.iter().chain(elsewhere.map(|(part, _)| part));
        command.extend(skipped.flat_map(|part| ["--skip".into(), part.into()]));
    }
    let mut guest = vm::Guest::new(kernel, command);
    if let Some(records) = &records {
        guest = guest.sharing(records.directory().to_owned());
    }
    run(guest, TIMEOUT, tally)?;
    if let Some(mut records) = records {
        records.take()?;
        records.write()?;
    }
    Ok(())
}

/// Tests the programs of the Debian package for arm64.
pub(super) fn arm64(kernel: &str, run_options: &RunOptions<'_>, tally: &mut Tally) -> Result<()> {
    let tooling = run_options.tooling;
    let (packages, _) = package::make(&Programs::build(Architecture::Arm64, tooling)?, tooling)?;
    let unpacked = workspace::target_dir("package").join("arm64");
    files::remove_directory(&unpacked)?;
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.arg("--extract").args([&packages.deb, &unpacked]);
    process::output(dpkg)?;

    let mut cargo = Musl::ready(Architecture::Arm64, tooling)?.cargo("test")?;
    cargo.arg("--package=overlay-tests");
    let mut command: Vec<OsString> = vec![
        "env".into(),
        variable(binaries::VARIABLE, &unpacked.join("usr/bin")),
        built_by(cargo, "vm")?.into(),
        "--test-threads=1".into(),
    ];
    match run_options.filter {
        Some(filter) => command.push(filter.into()),
        None => command.extend(ON_ARM64.map(Into::into)),
    }
    let guest = vm::Guest::new(kernel, command).on_arm64();
    run(guest.sharing(workspace::root().to_owned()), TIMEOUT, tally)
}

/// Tests the upgrade of encrypted networks, from the release whose programs are in `former`.
pub(super) fn upgrade(former: &Path, filter: Option<&str>, tally: &mut Tally) -> Result<()> {
    let program = built("upgrade")?;
    let mut wanted = listed(&program, ["--ignored"].into_iter().chain(filter))?;
    wanted.retain(|name| name.starts_with(ENCRYPTED));
    if wanted.is_empty() {
        return Ok(());
    }
    eprintln!("== upgrade of encrypted networks with Linux {WITH_ESP}");
    let former = variable(binaries::FORMER, former);
    let mut command: Vec<OsString> = vec!["env".into(), former, program.into_os_string()];
    command.extend(["--ignored", "--exact", "--test-threads=1"].map(Into::into));
    command.extend(wanted.into_iter().map(Into::into));
    run(vm::Guest::new(WITH_ESP, command), TIMEOUT, tally)
}

/// Tests services of Docker's swarm on this kernel. `environment` names what the hosts are made of.
pub(super) fn docker_swarm(
    kernel: &str,
    environment: &[(&str, PathBuf)],
    stacks: Stacks,
    filter: Option<&str>,
    tally: &mut Tally,
) -> Result<()> {
    let mut command: Vec<OsString> = vec!["env".into()];
    command.extend(environment.iter().map(|(name, path)| variable(name, path)));
    let set = GENERATOR.map(|name| Some(variable(name, env::var_os(name)?.as_ref())));
    command.extend(set.into_iter().flatten());
    command.push(built("docker_swarm")?.into());
    command.extend(
        stacks
            .arguments()
            .iter()
            .copied()
            .chain(filter)
            .map(Into::into),
    );
    let timeout = match stacks {
        Stacks::Usual => TIMEOUT,
        Stacks::Many => TIMEOUT_OF_STACKS,
    };
    run(
        vm::Guest::new(kernel, command).with_memory("6G"),
        timeout,
        tally,
    )
}

fn variable(name: &str, value: &Path) -> OsString {
    let mut variable = OsString::from(name);
    variable.push("=");
    variable.push(value);
    variable
}

fn run(guest: vm::Guest, timeout: Duration, tally: &mut Tally) -> Result<()> {
    let guest = guest
        .in_directory(workspace::root().join("tests"))
        .within(timeout);
    let code = vm::boot(&guest, &mut |line| tally.add_line(line))?;
    ensure!(code == 0, "the tests failed with exit code {code}");
    Ok(())
}
