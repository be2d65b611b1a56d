//! The tests that run in virtual machines with Debian's kernels. Each has a machine of its own. nextest runs them through
//! the test program `guests`.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use overlay_tests::binaries;

use super::{
    programs::{built, built_by, listed},
    record::Records,
    suite::{Extent, MESH, Settings, Stacks, TOO_OLD},
};
use crate::{
    architecture::Architecture, build::Musl, files, package::Release, process, vm, workspace,
};

/// The test for a kernel that is too old.
const TOO_OLD_TEST: &str = "a_kernel_that_is_too_old_is_refused_with_the_reason";

/// Tests of what a kernel lacks, and that of netkit, which Linux 6.1 lacks: a part of the name, and the kernels that have the test.
const ONLY_ON: [(&str, &[&str]); 4] = [
    (TOO_OLD_TEST, &[TOO_OLD]),
    ("what_the_kernel_lacks_is_refused", &["6.1"]),
    ("netkit_is_refused", &["6.1"]),
    ("netkit_interfaces_do_all", &["6.12", "6.18", vm::NEWEST]),
];

/// The test that writes the records.
const RECORDING: &str = "the_verifier_stays_below_its_ceiling_and_keeps_all_branches";

/// The tests of the release gate, by parts of their names. Linux 6.1 has the oldest verifier and attaches by clsact, and
/// 6.12 has netkit. What is the same on all kernels runs on one.
const USUAL: [(&str, &[&str]); 2] = [
    (
        "6.1",
        &[
            RECORDING,
            "two_hosts_work_from_the_first_start",
            "as_on_a_bridge",
            "takes_three_packets",
            "external_keys::",
        ],
    ),
    (
        "6.12",
        &[
            RECORDING,
            "netkit::",
            ENCRYPTION,
            BEHIND_NAT,
            HARDENED,
            "gro_of_esp_and_forced_udp",
        ],
    ),
];

/// The test of the test program `cluster` that sends packets through policies. The quick run and the gate have it on 6.1.
const POLICIES: &str = "agree_with_the_model";

/// Those of its tests of lanes that the gate has on 6.1.
const LANES: [&str; 2] = ["lanes_cross_an_ipv4_link", "lanes_cross_an_ipv6_link"];

/// The quick run's other tests, on [`WITH_ESP`].
const ENCRYPTION: &str = "sealed_repaired_and_given_new_keys";
const BEHIND_NAT: &str = "one_node_behind_nat";

/// The test whose kernel is booted without IPv6.
const HARDENED: &str = "hardened::";

/// Parts of the names of the tests for arm64.
const ON_ARM64: [&str; 3] = [
    "every_program_loads",
    "a_swarm_serves",
    "two_hosts_work_from_the_first_start",
];

/// QEMU's name of each network card, its driver, and what the names of its tests begin with.
const CARDS: [(&str, &str, &str); 3] = [
    ("virtio-net-pci", "virtio_net", "sound_card"),
    ("vmxnet3", "vmxnet3", "sound_card"),
    ("igb", "igb", "faulty_card"),
];

/// Ends a test that hangs. Some take twenty minutes on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(45);

/// That of the two slowest guests. They need twenty minutes of CPU time, and get a quarter of a CPU beside the other tests.
const TIMEOUT_BESIDE_OTHERS: Duration = Duration::from_hours(3);

/// That of the written and generated stacks.
const TIMEOUT_OF_STACKS: Duration = Duration::from_hours(48);

/// The kernel for tests that need ESP or IPVS.
pub(super) const WITH_ESP: &str = "6.12";

/// Begins the names of these tests.
pub(super) const ENCRYPTED: &str = "encrypted::";

/// The name of a test, and the command that runs it.
pub(super) type Guest = (String, Vec<String>);

/// Writes the list for the test program `guests`, and returns the environment variable that names it.
pub(super) fn write(guests: &[Guest]) -> Result<(&'static str, PathBuf)> {
    let path = workspace::target_dir("nextest").join("guests.json");
    files::write(&path, &serde_json::to_string(guests)?)?;
    Ok(("OVERLAY_GUESTS", path))
}

/// A test program in a virtual machine. It gets the variables `OVERLAY_…` of the run.
struct Machine {
    /// Begins the names of its tests.
    name: String,
    /// Of `cargo xtask vm`.
    options: Vec<String>,
    program: PathBuf,
    variables: Vec<String>,
    /// A command that starts the program.
    prefix: Vec<String>,
}

impl Machine {
    fn new(kernel: &str, timeout: Duration, program: PathBuf) -> Self {
        Self {
            name: kernel.to_owned(),
            options: vec![
                format!("--kernel={kernel}"),
                format!("--timeout={}", timeout.as_secs()),
            ],
            program,
            variables: Vec::new(),
            prefix: Vec::new(),
        }
    }

    fn for_docker(kernel: &str, timeout: Duration, program: PathBuf) -> Self {
        let mut machine = Self::new(kernel, timeout, program);
        machine.options.push("--memory=6G".to_owned());
        // Docker's load balancers inherit forwarding from the machine's first network namespace, and not from their host.
        let forwarding = "echo 1 >/proc/sys/net/ipv4/ip_forward; exec \"$@\"";
        machine.prefix = ["sh", "-c", forwarding, "sh"].map(str::to_owned).into();
        machine
    }

    /// With one CPU, its clock counts instructions. So other tests can run beside it, and make nothing in it time out.
    fn count_instructions(&mut self) {
        self.options.push("--cpus=1".to_owned());
        self.name.push_str("-one-cpu");
    }

    fn guest(&self, name: &str, arguments: &[&str]) -> Result<Guest> {
        let xtask = env::current_exe().context("could not find the path of xtask")?;
        let mut command = vec![xtask.display().to_string(), "vm".to_owned()];
        command.extend_from_slice(&self.options);
        command.extend(
            name.starts_with(HARDENED)
                .then(|| "--append=ipv6.disable=1".to_owned()),
        );
        command.extend(["--", "env"].map(str::to_owned));
        command.extend_from_slice(&self.variables);
        command.extend_from_slice(&self.prefix);
        command.push(self.program.display().to_string());
        command.extend(arguments.iter().map(|&argument| argument.to_owned()));
        Ok((format!("{}::{name}", self.name), command))
    }

    /// The tests of `names` that contain one of `parts`, and the filter. Each part must name a test.
    fn tests(&self, names: &[String], parts: &[&str], filter: Option<&str>) -> Result<Vec<Guest>> {
        for part in parts {
            ensure!(
                names.iter().any(|name| name.contains(part)),
                "BUG: no test is named `{part}`"
            );
        }
        let chosen = names.iter().filter(|name| {
            parts.iter().any(|part| name.contains(part))
                && filter.is_none_or(|it| name.contains(it))
        });
        let guest = |name: &String| {
            self.guest(name, &["--include-ignored", "--nocapture", "--exact", name])
        };
        chosen.map(guest).collect()
    }
}

/// The tests for every kernel, under this one.
pub(super) fn every_kernel(kernel: &str, settings: &Settings<'_>) -> Result<Vec<Guest>> {
    let mut machine = Machine::new(kernel, TIMEOUT, built("vm")?);
    if settings.extent == Extent::Quick {
        machine.count_instructions();
    }
    if settings.records {
        let directory = Records::directory();
        files::create_directory(&directory)?;
        machine
            .options
            .push(format!("--share={}", directory.display()));
        machine
            .variables
            .push(variable("OVERLAY_RECORD", &directory));
    }
    let usual = USUAL.iter().find(|(version, _)| *version == kernel);
    let parts: &[&str] = match usual {
        _ if kernel == TOO_OLD => &[TOO_OLD_TEST],
        _ if settings.records => &[RECORDING],
        _ if settings.extent == Extent::Quick && kernel == WITH_ESP => &[ENCRYPTION, BEHIND_NAT],
        _ if settings.extent == Extent::Quick => &[],
        Some((_, parts)) if settings.extent == Extent::Full => parts,
        _ => &[""],
    };
    let mut guests = machine.tests(&listed(&machine.program)?, parts, settings.filter)?;
    guests.retain(|(name, _)| {
        ONLY_ON
            .iter()
            .all(|(part, kernels)| !name.contains(part) || kernels.contains(&kernel))
    });
    if kernel != TOO_OLD
        && !settings.records
        && (settings.extent == Extent::Suites || kernel == USUAL[0].0)
    {
        machine.program = built("cluster")?;
        let parts: &[&str] = match settings.extent {
            Extent::Quick => &[POLICIES],
            Extent::Full => &[POLICIES, LANES[0], LANES[1]],
            Extent::Suites => &[POLICIES, "lanes_cross", "gets_lanes_by_default"],
        };
        guests.extend(machine.tests(&listed(&machine.program)?, parts, settings.filter)?);
    }
    Ok(guests)
}

/// Tests of the programs of the Debian package for arm64.
pub(super) fn arm64(kernel: &str, settings: &Settings<'_>) -> Result<Vec<Guest>> {
    let tooling = settings.tooling;
    let packages = Release::build(Architecture::Arm64, tooling)?.packages;
    let unpacked = workspace::target_dir("package").join("arm64");
    files::remove_directory(&unpacked)?;
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.arg("--extract").args([&packages.deb, &unpacked]);
    process::output(dpkg)?;

    let mut cargo = Musl::ready(Architecture::Arm64, tooling)?.cargo("test")?;
    cargo.arg("--package=overlay-tests");
    let mut machine = Machine::new(kernel, TIMEOUT, built_by(cargo, "vm")?);
    machine.name.push_str("-arm64");
    machine.options.extend([
        "--arch=arm64".to_owned(),
        format!("--share={}", workspace::root().display()),
    ]);
    machine
        .variables
        .push(variable(binaries::VARIABLE, &unpacked.join("usr/bin")));
    let parts: &[&str] = if settings.filter.is_some() {
        &[""]
    } else {
        &ON_ARM64
    };
    // This machine may not be able to run the program for arm64.
    machine.tests(&listed(&built("vm")?)?, parts, settings.filter)
}

/// The tests with network cards.
pub(super) fn cards(kernel: &str, filter: Option<&str>) -> Result<Vec<Guest>> {
    let (mut guests, program) = (Vec::new(), built("cards")?);
    let names = listed(&program)?;
    for (model, driver, tests) in CARDS {
        let mut machine = Machine::new(kernel, TIMEOUT, program.clone());
        machine.name = format!("{kernel}-{driver}");
        // With more processors, a card has several queues, between which packets can overtake each other.
        let options = [format!("--card={model}"), "--cpus=1".to_owned()];
        machine.options.extend(options);
        machine.variables.push(format!("OVERLAY_CARD={driver}"));
        guests.extend(machine.tests(&names, &[tests], None)?);
    }
    guests.retain(|(name, _)| filter.is_none_or(|it| name.contains(it)));
    Ok(guests)
}

/// Tests of the upgrade of encrypted networks. Each is slow, so the gate only has that with the default settings.
pub(super) fn upgrade(settings: &Settings<'_>) -> Result<Vec<Guest>> {
    let mut machine = Machine::new(WITH_ESP, TIMEOUT_BESIDE_OTHERS, built("upgrade")?);
    machine.count_instructions();
    let mut guests = machine.tests(&listed(&machine.program)?, &[ENCRYPTED], settings.filter)?;
    guests.retain(|(name, _)| {
        settings.extent == Extent::Suites || !name.ends_with("packet_by_packet")
    });
    Ok(guests)
}

/// The tests of Docker's swarm. They share their hosts, so they share a machine and count as one.
pub(super) fn docker_swarm(kernel: &str, stacks: Stacks, filter: Option<&str>) -> Result<Guest> {
    let (timeout, skipped): (_, &[&str]) = match stacks {
        Stacks::Usual => (
            TIMEOUT,
            &["--skip=written::", "--skip=generated::", "--skip=moved::"],
        ),
        Stacks::Many => (TIMEOUT_OF_STACKS, &["--skip=usual::"]),
    };
    let machine = Machine::for_docker(kernel, timeout, built("stacks")?);
    machine.guest("stacks", &[skipped, filter.as_slice()].concat())
}

/// The tests in which dockerd runs its own routing mesh.
///
/// Docker stops a task two seconds after it has withdrawn it. In real time, an emulated agent needs longer to follow. So the clock
/// of this machine counts instructions, and a run with these tests builds the real package.
pub(super) fn routing_mesh(settings: &Settings<'_>) -> Result<Vec<Guest>> {
    let mut machine = Machine::for_docker(WITH_ESP, TIMEOUT_BESIDE_OTHERS, built("lifecycle")?);
    machine.count_instructions();
    machine.tests(&listed(&machine.program)?, &[MESH], settings.filter)
}

fn variable(name: &str, value: &Path) -> String {
    format!("{name}={}", value.display())
}
