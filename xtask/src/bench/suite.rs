//! The comparison: every case for every subject, alternately and on an idle machine.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use overlay_tests::{
    Binaries, Session, Wiring, interrupt,
    static_config::{Encap, Interfaces},
    underlay::Offloads,
};

use super::{
    PACKAGES,
    case::{Case, Kind, Metric},
    chart, guest, interruption,
    machine::{self, Placement},
    measure::Figure,
    progress::Progress,
    report::Report,
    sampling::Sampling,
    slices::Slices,
    statistics::Series,
    subject::{Name, Subject},
};
use crate::{build::ToolOptions, debian::RootfsBuilder, files, packages};

#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Options {
    /// Kinds of network to compare
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [Name::Host, Name::Routed, Name::Kernel, Name::Bridge, Name::Overlay])]
    subjects: Vec<Name>,

    /// Cases to measure. In slices (the default): packets, flows, round-trip, stream64k, stream128k, stream1m, download,
    /// connections, pool. In whole runs, mostly of iperf3: tcp-1, tcp-8 (CUBIC), bbr-1, bbr-8, udp-64, rr-udp, rr-tcp,
    /// rr-udp-32, cpu, cost-tcp, cost-udp (CPU time at fixed rates), bpf-tcp, bpf-udp (time per eBPF program), nginx (a
    /// connection for each request), nginx-keep-alive, redis. They are
    /// between containers on two hosts, unless they have a prefix: `local-` (on one host), `out-` (to the outside), `in-`
    /// (at a published port), `mesh-` (the same through another node), `own-` (the hosts' own traffic)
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

    /// Segment and merge packets on the underlay (GSO and GRO), as network cards do
    #[arg(long)]
    gro: bool,

    /// Draw the ratios of all rates to Docker's driver, or else to the bridge or the kernel's overlay, as SVG
    #[arg(long, value_name = "FILE", conflicts_with = "kernel")]
    chart: Option<PathBuf>,

    /// Run in a virtual machine with this Debian kernel: 6.1, 6.12, 6.18, … or `newest`
    #[arg(long, value_name = "VERSION")]
    kernel: Option<String>,

    #[command(flatten)]
    tooling: ToolOptions,
}

/// Each subject is compared with those of these that come before it.
const BASELINES: [Name; 10] = [
    Name::Host,
    Name::Routed,
    Name::Kernel,
    Name::KernelVip,
    Name::Bridge,
    Name::Overlay,
    Name::CardTc,
    Name::Docker,
    Name::HostEsp,
    Name::KernelEsp,
];

#[derive(Clone, Debug)]
pub(crate) struct Suite {
    pub(crate) cases: BTreeSet<Case>,
    /// Runs of each case for each subject.
    pub(crate) rounds: u32,
    /// Length of a whole run in seconds.
    pub(crate) seconds: u32,
    pub(crate) slices: Slices,
    /// Seconds to wait for an idle machine before each case.
    pub(crate) idle_timeout: u32,
    pub(crate) placement: Placement,
    /// Whether the processors are kept from going idle in whole runs.
    pub(crate) is_awake: bool,
}

pub(super) fn run(options: &Options) -> Result<()> {
    let names: BTreeSet<Name> = options.subjects.iter().copied().collect();
    packages::ensure(&PACKAGES, options.tooling.install())?;
    for case in &options.cases {
        if let Kind::Whole(run) = case.kind {
            packages::ensure(run.packages(), options.tooling.install())?;
        }
    }
    if let Some(kernel) = &options.kernel {
        return run_in_guest(kernel, options);
    }
    let ours = [
        Name::Overlay,
        Name::OverlayDevice,
        Name::OverlayNetkit,
        Name::Swarm,
        Name::Rules,
        Name::ManyRules,
        Name::Vip,
        Name::VipRules,
        Name::CardTc,
        Name::CardXdp,
        Name::Encrypted,
        Name::Driver,
    ]
    .iter()
    .any(|name| names.contains(name));
    let binaries = if ours {
        Some(super::build(&options.tooling)?)
    } else {
        None
    };
    interruption::interruptible(|| measure(options, &names, binaries.as_ref()))
}

/// Runs the same comparison in a virtual machine.
fn run_in_guest(kernel: &str, options: &Options) -> Result<()> {
    let subjects = options.subjects.iter();
    let cases = options.cases.iter();
    let flags = [
        ("--unpinned", options.unpinned),
        ("--awake", options.awake),
        ("--gro", options.gro),
    ];
    let flags = flags.into_iter().filter(|(_, is_set)| *is_set);
    let arguments: Vec<String> = subjects
        .map(|name| format!("--subjects={name}"))
        .chain(cases.map(|case| format!("--cases={case}")))
        .chain(options.slices.emulated())
        .chain(flags.map(|(flag, _)| flag.to_owned()))
        .collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let sampling = Sampling {
        rounds: options.rounds,
        seconds: options.seconds,
        idle_timeout: options.idle_timeout,
    };
    let binaries = super::build(&options.tooling)?;
    guest::measure(
        (kernel, &["tcp_bbr", "virtio_net"]),
        &binaries,
        &arguments,
        sampling,
    )
}

fn measure(options: &Options, names: &BTreeSet<Name>, binaries: Option<&Binaries>) -> Result<()> {
    let session = Session::open("bench")?;
    let subjects = names
        .iter()
        .map(|name| bring_up(*name, &session, options, binaries))
        .collect::<Result<Vec<Subject>>>()?;
    let sliced = Case::all()
        .into_iter()
        .filter(|case| matches!(case.kind, Kind::Sliced(_)));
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
    let report = suite.run(&subjects, session.directory())?;
    let draw = |path| files::write(path, &chart::draw(&bars(&report)));
    options.chart.as_deref().map_or(Ok(()), draw)
}

fn bars(report: &Report) -> Vec<(String, Series)> {
    let pairs = [
        (Name::Driver, Name::Docker),
        (Name::Overlay, Name::Bridge),
        (Name::Overlay, Name::Kernel),
    ];
    let rates = report.rates(&pairs.map(|(ours, other)| (ours.as_str(), other.as_str())));
    let bars = rates.into_iter().map(|(case, baseline, ratios)| {
        let name = case
            .parse()
            .map_or_else(|_| case.to_owned(), Case::in_words);
        (format!("{name} / {baseline}"), ratios)
    });
    bars.collect()
}

fn bring_up(
    name: Name,
    session: &Session,
    options: &Options,
    binaries: Option<&Binaries>,
) -> Result<Subject> {
    let wiring = Wiring {
        offloads: if options.gro {
            Offloads::Gro
        } else {
            Offloads::On
        },
        ..Wiring::direct()
    };
    let maker = RootfsBuilder(options.tooling.install());
    let binaries = || binaries.context("BUG: the agent was not built");
    let overlay = |configure| Subject::overlay(name, session, wiring, configure, binaries()?);
    match name {
        Name::Host => Subject::host(session, wiring),
        Name::Routed => Subject::routed(session, wiring),
        Name::Kernel => Subject::kernel(session, wiring),
        Name::Bridge => Subject::bridge(session, wiring),
        Name::CardTc => Subject::card(name, "off", binaries()?),
        Name::CardXdp => Subject::card(name, "auto", binaries()?),
        Name::Overlay => overlay(|config| config.encap(Encap::Native)),
        Name::OverlayDevice => overlay(|config| config.encap(Encap::Device)),
        Name::OverlayNetkit => overlay(|config| config.interfaces(Interfaces::Netkit)),
        Name::Swarm => Subject::swarm(wiring, binaries()?),
        Name::Rules => Subject::with_rules(name, 10, wiring, binaries()?),
        Name::ManyRules => Subject::with_rules(name, 10_000, wiring, binaries()?),
        Name::KernelVip => Subject::kernel_vip(session, wiring),
        Name::Vip => Subject::with_vip(name, 0, wiring, binaries()?),
        Name::VipRules => Subject::with_vip(name, 10, wiring, binaries()?),
        Name::Docker => Subject::docker(wiring, maker, None),
        Name::Driver => Subject::docker(wiring, maker, Some(binaries()?)),
        Name::HostEsp => Subject::host_esp(session, wiring),
        Name::KernelEsp => Subject::kernel_esp(session, wiring),
        Name::Encrypted => Subject::encrypted(wiring, binaries()?),
    }
}

impl Suite {
    /// Measures and prints the table. Each round has one run of every case.
    pub(crate) fn run(&self, subjects: &[Subject], directory: &Path) -> Result<Report> {
        let rounds = self.rounds as usize;
        let has_subject = |case: &&Case| {
            subjects
                .iter()
                .any(|subject| subject.route(case.location).is_some())
        };
        let cases: Vec<Case> = self.cases.iter().filter(has_subject).copied().collect();
        ensure!(
            !cases.is_empty(),
            "none of these subjects has any of these cases"
        );
        let mut progress = Progress::new((cases.len() * rounds) as u64);
        let mut report = Report::default();
        for round in 0..rounds {
            for &case in &cases {
                progress.step(&format!("round {} of {rounds}: {case}", round + 1));
                report.busy_runs += u32::from(!machine::wait_until_idle(self.idle_timeout)?);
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
        drop(progress);
        let ratios = subjects.iter().flat_map(|subject| {
            BASELINES
                .into_iter()
                .filter(|baseline| *baseline < subject.name)
                .map(|baseline| (subject.name.as_str(), baseline.as_str()))
        });
        report.print(&ratios.collect::<Vec<_>>());
        Ok(report)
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
            .filter_map(|subject| Some((subject.name, subject.route(case.location)?)))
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
                            .of(route)
                            .measure(run, self.seconds, directory)?;
                    figures.extend(measured.into_iter().map(|figure| (name, figure)));
                }
                Ok(figures)
            }
        }
    }
}
