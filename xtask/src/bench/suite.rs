//! The comparison: every case for every subject, alternately and on an idle machine.

use std::{
    collections::BTreeSet,
    env,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use overlay_tests::{
    Binaries, Session, Wiring, interrupt,
    neighbours::NeighbourLimit,
    process,
    static_config::{Encap, Interfaces},
    underlay::{Offloads, Shape},
};

use super::{
    PACKAGES,
    case::{Case, Kind, Location, Metric},
    chart::{self, Bar},
    guest, interruption,
    machine::{self, Placement},
    measure::Figure,
    progress::Progress,
    report::Report,
    slices::Slices,
    subject::{Name, Subject},
};
use crate::{
    build::ToolOptions,
    debian::{DEFAULT_RELEASE, RootfsBuilder},
    package, packages, workspace,
};

/// The environment variable that names the package in a virtual machine.
const PACKAGE: &str = "OVERLAY_PACKAGE";

/// Enough entries of the kernel's neighbour table for the dense hosts.
const NEIGHBOURS: u64 = 65_536;

#[derive(clap::Args)]
#[group(skip)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(crate) struct Options {
    /// Kinds of network to compare
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [Name::Host, Name::Routed, Name::Kernel, Name::Bridge, Name::Overlay])]
    subjects: Vec<Name>,

    /// Cases to measure. In slices (the default): packets, flows, round-trip, stream64k, stream128k, stream1m, download,
    /// connections, requests, pool. In whole runs, mostly of iperf3: tcp-1, tcp-8 (CUBIC), bbr-1, bbr-8, udp-64,
    /// cpu, cost-tcp, cost-udp (CPU time at fixed rates), cost-nginx, bpf-tcp, bpf-udp (time per eBPF program), nginx (a
    /// connection for each request), nginx-keep-alive, redis. They are
    /// between containers on two hosts, unless they have a prefix: `local-` (on one host), `out-` (to the outside), `in-`
    /// (at a published port), `mesh-` (the same through another node), `own-` (the hosts' own traffic).
    /// `dense-packets` is between 72 containers on each of two hosts, and is only measured if named
    #[arg(long, value_delimiter = ',')]
    cases: Vec<Case>,

    /// Number of runs for each case and subject
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,

    #[command(flatten)]
    slices: Slices,

    /// Length of a whole run in seconds
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=60))]
    seconds: u32,

    /// Seconds to wait for the machine to become idle before each case
    #[arg(long, alias = "patience", default_value_t = 60)]
    idle_timeout: u32,

    /// Do not pin sender and receiver to separate CPUs
    #[arg(long)]
    unpinned: bool,

    /// Prevent CPUs from going idle in whole runs, too, except when measuring CPU time
    #[arg(long)]
    awake: bool,

    /// Segment and merge packets on the underlay (GSO and GRO), as with a NIC without any TSO
    #[arg(long, group = "nic")]
    gro: bool,

    /// Do so only for VXLAN, as with a NIC that has TSO for plain TCP but no tunnel offload
    #[arg(long, group = "nic")]
    plain_tso: bool,

    /// Do so only for this driver, as with a NIC that only offloads tunnels at Docker's port
    #[arg(long, group = "nic")]
    only_dockers_port: bool,

    /// Connect the hosts of two subjects by emulated virtio NICs, which offload tunnels from Linux 6.17 on
    #[arg(long, group = "nic", requires = "kernel")]
    virtio: bool,

    /// Add the ratios of all rates to Docker's driver to this SVG
    #[arg(long, value_name = "FILE")]
    chart: Option<PathBuf>,

    /// Count instructions in a virtual machine with this Debian kernel: 6.1, 6.12, 6.18, … or `newest`
    #[arg(long, value_name = "VERSION")]
    kernel: Option<String>,

    #[command(flatten)]
    tooling: ToolOptions,
}

/// Each subject is compared with those of these that come before it.
const BASELINES: [Name; 12] = [
    Name::Host,
    Name::Routed,
    Name::Kernel,
    Name::KernelVip,
    Name::Bridge,
    Name::Overlay,
    Name::Docker,
    Name::DriverTunnel,
    Name::DockerService,
    Name::DockerEncrypted,
    Name::HostEsp,
    Name::KernelEsp,
];

#[derive(Clone, Debug)]
struct Suite {
    cases: BTreeSet<Case>,
    /// Runs of each case for each subject.
    rounds: u32,
    /// Length of a whole run in seconds.
    seconds: u32,
    slices: Slices,
    /// Seconds to wait for an idle machine before each case.
    idle_timeout: u32,
    placement: Placement,
    /// Whether the processors are kept from going idle in whole runs.
    is_awake: bool,
}

pub(super) fn run(options: &Options) -> Result<()> {
    let names: BTreeSet<Name> = options.subjects.iter().copied().collect();
    packages::ensure(&PACKAGES, options.tooling.install())?;
    for case in &options.cases {
        if let Kind::Whole(run) = case.kind {
            packages::ensure(run.packages(), options.tooling.install())?;
        }
    }
    let kernel = options.kernel.as_ref().filter(|_| !guest::is_inside());
    let needs_agent = kernel.is_some() || names.iter().any(|name| !name.is_peer());
    let binaries = needs_agent.then(|| crate::build::packaged(&options.tooling));
    let binaries = binaries.transpose()?;
    let has_engines = names.iter().any(|name| name.has_engines());
    let packed = binaries.as_ref().filter(|_| has_engines);
    let package = packed.map(|it| package(it, &options.tooling)).transpose()?;
    if let Some((kernel, binaries)) = kernel.zip(binaries.as_ref()) {
        if has_engines {
            // The virtual machine can download nothing.
            let maker = RootfsBuilder(options.tooling.install());
            maker.hosts_with_docker(DEFAULT_RELEASE)?;
            maker.image()?;
        }
        let variables = Vec::from_iter(package.map(|package| (PACKAGE, package)));
        return guest::repeat(
            (kernel, options.virtio),
            binaries,
            &variables,
            options.chart.as_deref(),
        );
    }
    let product = Product { binaries, package };
    interruption::interruptible(|| measure(options, names, &product))
}

/// What our subjects run.
struct Product {
    binaries: Option<Binaries>,
    package: Option<PathBuf>,
}

fn package(binaries: &Binaries, tooling: &ToolOptions) -> Result<PathBuf> {
    let make = || Ok(package::of_programs("bench", workspace::root(), binaries, tooling)?.deb);
    env::var_os(PACKAGE).map_or_else(make, |path| Ok(path.into()))
}

fn measure(options: &Options, mut names: BTreeSet<Name>, product: &Product) -> Result<()> {
    let session = Session::open("bench")?;
    let sliced = Case::all().into_iter();
    let sliced =
        sliced.filter(|it| matches!(it.kind, Kind::Sliced(_)) && it.location != Location::Dense);
    let asked: BTreeSet<Case> = options.cases.iter().copied().collect();
    let suite = Suite {
        cases: if asked.is_empty() {
            sliced.collect()
        } else {
            asked
        },
        rounds: options.rounds,
        seconds: options.seconds,
        slices: options.slices,
        idle_timeout: options.idle_timeout,
        is_awake: options.awake,
        placement: if options.unpinned {
            Placement::Anywhere
        } else {
            Placement::for_this_machine()
        },
    };
    println!("{}", machine::description(suite.placement));
    let _limit = NeighbourLimit::raise(NEIGHBOURS)?;
    let (all, mut report) = (Vec::from_iter(names.clone()), Report::default());
    let mut add = |names: BTreeSet<Name>| {
        let subjects = names.into_iter().map(|name| {
            eprintln!("starting the hosts of {name} …");
            bring_up(name, &session, options, product)
        });
        let subjects = subjects.collect::<Result<Vec<Subject>>>()?;
        suite.measure(&subjects, session.directory(), &mut report)
    };
    // The module applies to the whole kernel, and only our package loads it. Counts of instructions need no turns.
    if guest::is_inside() && names.len() > 1 && names.remove(&Name::DockerEncrypted) {
        add([Name::DockerEncrypted].into())?;
    }
    if guest::is_inside()
        && names
            .iter()
            .any(|it| it.is_encrypted() && *it != Name::DockerEncrypted)
    {
        process::run(Command::new("modprobe").arg("esp4_offload"))?;
    }
    add(names)?;
    print(&report, &all);
    let update = |path| chart::update(path, bars(&report, options));
    options.chart.as_deref().map_or(Ok(()), update)
}

/// Prints the table, with each subject's ratios to its baselines.
fn print(report: &Report, names: &[Name]) {
    let ratios = names.iter().flat_map(|name| {
        let baselines = BASELINES.into_iter().filter(move |it| it < name);
        baselines.map(|baseline| (name.as_str(), baseline.as_str()))
    });
    report.print(&ratios.collect::<Vec<_>>());
}

fn bars(report: &Report, options: &Options) -> Vec<Bar> {
    let pairs = [
        (Name::Driver, Name::Docker),
        (Name::DriverService, Name::DockerService),
        (Name::DriverEncrypted, Name::DockerEncrypted),
    ];
    let rates = report.rates(&pairs.map(|(ours, other)| (ours.as_str(), other.as_str())));
    let bars = rates.into_iter().filter_map(|(case, baseline, ratios)| {
        let case: Case = case.parse().ok()?;
        let (what, place) = case.in_words();
        let place = match baseline.split_once('-') {
            Some((_, "encrypted")) => "encrypted",
            Some(_) if case.location == Location::Remote => "through a virtual IP",
            None if options.gro && case.location == Location::Remote => "imitated NIC without TSO",
            None if options.plain_tso => "imitated NIC with plain TSO",
            None if options.only_dockers_port => "imitated NIC that only offloads Docker's port",
            None if options.virtio => "emulated virtio NIC",
            Some(_) | None => place,
        };
        let mark = if guest::is_inside() {
            chart::COUNTED
        } else {
            ""
        };
        Bar::new(format!("{what}, {place}{mark}"), &ratios)
    });
    bars.collect()
}

fn bring_up(
    name: Name,
    session: &Session,
    options: &Options,
    product: &Product,
) -> Result<Subject> {
    let wiring = Wiring {
        offloads: if options.gro {
            Offloads::Gro
        } else if options.plain_tso || options.only_dockers_port && name != Name::Docker {
            Offloads::PlainTso
        } else {
            Offloads::On
        },
        shape: if options.plain_tso || options.only_dockers_port {
            Shape::Switch
        } else {
            Shape::Direct
        },
        cards: options.virtio,
        ..Wiring::direct()
    };
    let maker = RootfsBuilder(options.tooling.install());
    let binaries = || {
        product
            .binaries
            .as_ref()
            .context("BUG: the agent was not built")
    };
    let overlay = |configure| Subject::overlay(name, session, wiring, configure, binaries()?);
    let subject = match name {
        Name::Host => Subject::host(session, wiring),
        Name::Routed => Subject::routed(session, wiring),
        Name::Kernel => Subject::kernel(session, wiring),
        Name::Bridge => Subject::bridge(session, wiring),
        Name::Overlay => overlay(|config| config.encap(Encap::Native)),
        Name::OverlayDevice => overlay(|config| config.encap(Encap::Device)),
        Name::OverlayNetkit => overlay(|config| config.interfaces(Interfaces::Netkit)),
        Name::Swarm => Subject::swarm(wiring, binaries()?),
        Name::Direct | Name::VipDirect => Subject::direct(name, wiring, binaries()?),
        Name::Rules => Subject::with_rules(name, 10, wiring, binaries()?),
        Name::ManyRules => Subject::with_rules(name, 10_000, wiring, binaries()?),
        Name::KernelVip => Subject::kernel_vip(session, wiring),
        Name::Vip => Subject::with_vip(name, 0, wiring, binaries()?),
        Name::VipRules => Subject::with_vip(name, 10, wiring, binaries()?),
        Name::Docker | Name::DockerService | Name::DockerEncrypted => {
            Subject::docker(name, wiring, maker, None)
        }
        Name::Driver
        | Name::DriverDirect
        | Name::DriverTunnel
        | Name::DriverService
        | Name::DriverEncrypted => Subject::docker(name, wiring, maker, product.package.as_deref()),
        Name::HostEsp => Subject::host_esp(session, wiring),
        Name::KernelEsp => Subject::kernel_esp(session, wiring),
        Name::Encrypted => Subject::encrypted(name, "", wiring, binaries()?),
        Name::EncryptedUdp => {
            Subject::encrypted(name, "encryption: {force_udp: true}\n", wiring, binaries()?)
        }
    }?;
    if options
        .cases
        .iter()
        .any(|it| it.location == Location::Dense)
    {
        return subject.and_dense(session, wiring, product.binaries.as_ref());
    }
    Ok(subject)
}

impl Suite {
    /// Each round has one run of every case.
    fn measure(&self, subjects: &[Subject], directory: &Path, report: &mut Report) -> Result<()> {
        let rounds = self.rounds as usize;
        let has_subject = |case: &&Case| {
            subjects
                .iter()
                .any(|subject| subject.routes(case.location).is_some())
        };
        let cases: Vec<Case> = self.cases.iter().filter(has_subject).copied().collect();
        ensure!(
            !cases.is_empty(),
            "none of these subjects has any of these cases"
        );
        let mut progress = Progress::new((cases.len() * rounds) as u64);
        for round in 0..rounds {
            for &case in &cases {
                progress.step(&format!("round {} of {rounds}: {case}", round + 1));
                let is_quiet = guest::is_inside() || machine::wait_until_idle(self.idle_timeout)?;
                report.busy_runs += u32::from(!is_quiet);
                for (name, (metric, value)) in self.run_case(case, subjects, round, directory)? {
                    report.add(
                        name.as_str(),
                        &case.to_string(),
                        metric.name(),
                        metric.unit(),
                        value,
                    );
                }
            }
        }
        Ok(())
    }

    /// Each round starts with a different subject.
    fn run_case(
        &self,
        case: Case,
        subjects: &[Subject],
        round: usize,
        directory: &Path,
    ) -> Result<Vec<(Name, Figure)>> {
        let in_turn = subjects.iter().cycle().skip(round).take(subjects.len());
        let (names, routes): (Vec<_>, Vec<_>) = in_turn
            .filter_map(|subject| Some((subject.name, subject.routes(case.location)?)))
            .unzip();
        match case.kind {
            Kind::Sliced(traffic) => {
                let _loops = machine::keep_awake(directory)?;
                let values = self.slices.measure(traffic, &routes, self.placement)?;
                let figures = values.into_iter().map(|value| (Metric::of(traffic), value));
                Ok(names.into_iter().zip(figures).collect())
            }
            Kind::Whole(run) => {
                let is_awake = self.is_awake && !run.is_processor_time();
                let _loops = is_awake
                    .then(|| machine::keep_awake(directory))
                    .transpose()?;
                let mut figures = Vec::new();
                for (name, route) in names.into_iter().zip(routes) {
                    interrupt::check()?;
                    let measured =
                        self.placement
                            .of(&route[0])
                            .measure(run, self.seconds, directory)?;
                    figures.extend(measured.into_iter().map(|figure| (name, figure)));
                }
                Ok(figures)
            }
        }
    }
}
