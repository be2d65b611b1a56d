//! `cargo xtask bench tasks`: one host of Docker Swarm with very many tasks, on our driver and on Docker's.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    net::IpAddr,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Error, Result, bail, ensure};
use overlay_tests::{
    Session, Wiring,
    debian::{
        Booted,
        docker::{self, IMAGE, ImageStore},
        wear,
    },
    interrupt,
    swarm::AGREED,
    traffic::Target,
};

use super::{
    PACKAGES,
    agent_use::Process,
    machine::{self, Placement},
    progress::Progress,
    report::Report,
};
use crate::{
    build::ToolOptions,
    debian::{DEFAULT_RELEASE, RootfsBuilder},
    files, package, workspace,
};

pub(super) const OURS: &str = "overlay-ebpf:latest";
pub(super) const DOCKERS: &str = "overlay";

const REPLICAS: u32 = 12;

/// One service in so many publishes a port.
const PUBLISHING: u32 = 4;

/// Services that are created at the same time. All such batches have the same mix.
const TOGETHER: u32 = PUBLISHING;

/// The batch with this task shows what a start costs on a host that is nearly empty.
const EARLY_TASK: u32 = 50;

/// The program of the services that publish a port. All others sleep.
const SERVER: &[&str] = &[
    "python3",
    "-S",
    "-c",
    include_str!("../../../tests/docker/containers/answer.py"),
];

/// Looks up names two hundred times a second.
const LOOKUPS: &str = include_str!("../../../tests/docker/lifecycle/lookups.py");

/// Looks up names from all containers, and answers as the host's resolver.
const EVERYONE: &str = include_str!("everyone.py");
const RESOLVER: &str = "127.0.0.77";

/// A freeze that is longer than systemd's watchdog allows, and all other ways in which an agent goes and comes.
const ABSENCES: &str = r"signal='systemctl kill --kill-whom main overlay-agent --signal'
    back() { sleep 2; until overlay doctor | grep --quiet 'DNS server is listening'; do sleep 1; done; sleep 5; }
    $signal KILL; back
    unit=/run/systemd/system/overlay-agent.service.d; mkdir -p $unit; printf '[Service]\nWatchdogSec=0\n' >$unit/patient.conf
    systemctl daemon-reload; systemctl restart overlay-agent; back
    $signal STOP; sleep 120; $signal CONT; back
    rm $unit/patient.conf; apt-get install --yes --reinstall /share/overlay.deb; back";

/// A client on the switch, and the port of `s0`, which it asks two hundred times a second. The port of each other service is its number higher.
const CLIENT: &str = "192.0.2.200";
const PORT: u16 = 8080;
const CLIENTS: u32 = 4;
const INTERVAL: Duration = Duration::from_millis(20);

/// How long the tasks of [`TOGETHER`] services may take to start.
const STARTED: Duration = Duration::from_mins(10);

const IDLE: Duration = Duration::from_secs(30);

const RESTARTS: u32 = 3;

#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Options {
    /// Numbers of services, each with twelve tasks, at which to measure
    #[arg(long, value_delimiter = ',', default_values_t = [14, 100, 167], value_parser = clap::value_parser!(u32).range(2..=400))]
    services: Vec<u32>,

    /// The same for Docker's driver, whose bridges have at most 1023 ports
    #[arg(long, value_delimiter = ',', num_args = 0.., default_values_t = [14], value_parser = clap::value_parser!(u32).range(2..=80))]
    docker_services: Vec<u32>,

    /// Do not measure writes to disk, which needs two more hosts
    #[arg(long)]
    no_wear: bool,

    /// At the last size, let all containers look up names while the agent is killed, restarted, frozen and reinstalled
    #[arg(long)]
    absences: bool,

    #[command(flatten)]
    tooling: ToolOptions,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let drivers = [
        (DOCKERS, &options.docker_services),
        (OURS, &options.services),
    ];
    ensure!(
        drivers
            .iter()
            .all(|(_, sizes)| sizes.is_sorted_by(|a, b| a < b)),
        "the numbers of services must rise"
    );
    let tooling = &options.tooling;
    super::with_agent(tooling, &PACKAGES, |binaries| {
        let packages = package::of_programs("bench", workspace::root(), binaries, tooling)?;
        println!("{}", machine::description(Placement::Anywhere));
        if !options.no_wear {
            measure_wear(&packages.deb, tooling)?.print(&[]);
        }
        let mut reports: BTreeMap<u32, Report> = BTreeMap::new();
        for (driver, sizes) in drivers.into_iter().filter(|(_, sizes)| !sizes.is_empty()) {
            let mut host = DenseHost::boot(driver, &packages.deb, tooling)?;
            for size in sizes {
                let report = reports.entry(*size).or_default();
                host.measure(*size, report)?;
                if driver == OURS && options.absences && Some(size) == sizes.last() {
                    host.measure_absences(report)?;
                }
                report.print(&[(OURS, DOCKERS)]);
            }
        }
        Ok(())
    })
}

fn measure_wear(package: &Path, tooling: &ToolOptions) -> Result<Report> {
    let hosts = boot_swarm(("wear", &["a", "b"]), OURS, package, tooling)?;
    eprintln!(
        "measuring writes to disk among {} services …",
        wear::SERVICES
    );
    let (mut report, case) = (Report::default(), format!("{} services", wear::SERVICES));
    for (driver, wear) in [DOCKERS, OURS].into_iter().zip(wear::measure(&hosts)?) {
        report.add(
            driver,
            &case,
            "idle_worker_writes_per_restart",
            "B",
            wear.restart.into(),
        );
        report.add(
            driver,
            &case,
            "raft_log_per_service",
            "B",
            wear.service.into(),
        );
    }
    Ok(report)
}

/// A swarm of one host, which only has the package if `driver` is ours.
pub(super) fn boot_host(driver: &str, package: &Path, tooling: &ToolOptions) -> Result<Booted> {
    let session = if driver == OURS { "tasks" } else { "dockers" };
    boot_swarm((session, &["a"]), driver, package, tooling)
}

fn boot_swarm(
    (session, names): (&str, &[&str]),
    driver: &str,
    package: &Path,
    tooling: &ToolOptions,
) -> Result<Booted> {
    let maker = RootfsBuilder(tooling.install());
    let tree = maker.hosts_with_docker(DEFAULT_RELEASE)?;
    let mut files = docker::files(maker.image()?, None);
    files.push((package.to_owned(), "overlay.deb"));
    let hosts = Booted::boot(
        Session::open(session)?,
        Wiring::default().at_full_speed(),
        &tree,
        names,
        &files,
    )?;
    hosts.start_docker(ImageStore::Classic, SERVER)?;
    if driver == OURS {
        hosts.on_each(|place| hosts.sh(place, docker::INSTALL_PACKAGE).map(drop))?;
    }
    hosts.form_docker_swarm()?;
    println!("{}", hosts.describe_docker()?);
    Ok(hosts)
}

/// What each task of a batch has cost, in seconds.
#[derive(Clone, Copy, Default)]
struct Cost {
    time: f64,
    /// That of the agent and of the programs that it has run.
    cpu: f64,
}

struct DenseHost {
    hosts: Booted,
    driver: &'static str,
    /// The first is `s0`, which is updated.
    services: u32,
    /// The batch with [`EARLY_TASK`], until it is reported.
    early: Option<Cost>,
}

impl DenseHost {
    fn boot(driver: &'static str, package: &Path, tooling: &ToolOptions) -> Result<Self> {
        let hosts = boot_host(driver, package, tooling)?;
        let address = format!("address add {CLIENT}/24 dev switch");
        hosts.switch()?.ip(&[address])?;
        hosts.sh(
            0,
            &format!(
                "echo nameserver {RESOLVER} >/etc/resolv.conf
                docker network create --driver {driver} --subnet 10.64.0.0/16 --attachable dense
                docker service create --quiet --no-resolve-image --name s0 --network dense \
                    --replicas {REPLICAS} --publish {PORT}:80 --label overlay.allow-to=s1:80 \
                    --health-cmd 'curl -sf localhost' --health-interval 1h --health-start-period 2m \
                    --health-start-interval 1s --update-parallelism 4 --update-monitor 1ms {IMAGE}
                docker run --detach --name resolving --network dense {IMAGE} tail --follow /dev/null"
            ),
        )?;
        Ok(Self {
            hosts,
            driver,
            services: 1,
            early: None,
        })
    }

    fn measure(&mut self, services: u32, report: &mut Report) -> Result<()> {
        let case = format!("{} tasks", services * REPLICAS);
        let driver = self.driver;
        let mut add = |metric: &str, unit, value| report.add(driver, &case, metric, unit, value);

        let (begun, new) = (Instant::now(), (services - self.services) * REPLICAS);
        let last = self.grow(services)?;
        add("start_new_tasks", "s", begun.elapsed().as_secs_f64());
        add("new_tasks", "", new.into());
        add("start_each_of_the_last", "s", last.time);
        let failed = "docker service ps --format '{{.Error}}' $(docker service ls --quiet)";
        let failed = self.hosts.sh(0, failed)?;
        let failed = failed.lines().filter(|error| !error.is_empty());
        let count = |number| u32::try_from(number).map(f64::from);
        add("failed_tasks", "", count(failed.count())?);

        let units = &["docker", "overlay-agent"][..=usize::from(driver == OURS)];
        let processes = units.iter().map(|unit| self.main_process(unit));
        let processes: Vec<Process> = processes.collect::<Result<_>>()?;
        interrupt::pause(IDLE / 3)?;
        let shares = Process::idle_shares(&processes, IDLE)?;
        if let Some(idle) = shares.get(1) {
            let beyond_idle = |cost: Cost| 1000.0 * (cost.cpu - cost.time * idle / 100.0);
            if let Some(early) = self.early.take() {
                add(
                    "agent_cpu_for_each_around_the_50th",
                    "ms",
                    beyond_idle(early),
                );
            }
            add("agent_cpu_for_each_of_the_last", "ms", beyond_idle(last));
        }
        for ((unit, process), share) in units.iter().zip(&processes).zip(shares) {
            add(&format!("{unit}_idle_cpu"), "%", share);
            add(&format!("{unit}_rss"), "MB", process.resident_megabytes()?);
            add(&format!("{unit}_files"), "", process.descriptors()?.into());
        }

        if driver == OURS {
            let beside = format!(
                "docker network inspect beside >/dev/null || docker network create --driver {DOCKERS} --attachable beside
                docker run --rm --network beside {IMAGE} ip route show default | grep --quiet via"
            );
            add("run_on_dockers_driver", "s", self.seconds(&beside)?);
        }

        let update = "docker service update --quiet --no-resolve-image --force s0";
        // Docker's published ports need IPVS, which not every kernel has.
        if driver == DOCKERS {
            add("update", "s", self.seconds(update)?);
            return Ok(());
        }
        let (address, switch): (IpAddr, _) = (self.hosts.address(0).parse()?, self.hosts.switch()?);
        let port = |number: u32| {
            Ok::<_, Error>(Target::http(
                &switch,
                (address, PORT + u16::try_from(number)?).into(),
            ))
        };
        let publishing = (0..services).filter(|number| number.is_multiple_of(PUBLISHING));
        for number in publishing.clone() {
            port(number)?.await_answer(AGREED)?;
        }
        add(
            "tasks_behind_ports",
            "",
            count(publishing.count())? * f64::from(REPLICAS),
        );
        let load = port(0)?.load(CLIENTS, INTERVAL);
        self.start_lookups()?;
        add("update", "s", self.seconds(update)?);
        for _ in 0..RESTARTS {
            let before = self.seconds_of_systemd_and_agent()?;
            let restart = self.seconds("systemctl restart overlay-agent")?;
            add("restart_agent", "s", restart);
            interrupt::pause(IDLE / 6)?;
            add(
                "restart_cpu",
                "s",
                self.seconds_of_systemd_and_agent()? - before,
            );
        }
        let record = load.stop()?;
        add("requests", "", count(record.attempts().len())?);
        add("failed_requests", "", count(record.failures().count())?);
        let [lookups, failed] = self.stop_lookups()?;
        add("lookups", "", lookups);
        add("failed_lookups", "", failed);
        Ok(())
    }

    fn measure_absences(&self, report: &mut Report) -> Result<()> {
        let case = format!("{} tasks", self.services * REPLICAS);
        let mut add = |metric: &str, unit, value| report.add(OURS, &case, metric, unit, value);
        files::write(&self.hosts.shared("everyone.py"), EVERYONE)?;
        let start = format!(
            "docker run --detach --name everyone --privileged --network host --ulimit nofile=8192 \
                --volume /run/docker/netns:/netns --volume /share:/share {IMAGE} python3 -S /share/everyone.py {RESOLVER}"
        );
        self.hosts.sh(0, &start)?;
        self.hosts
            .await_success_within(STARTED, 0, "docker exec everyone test -e /started")?;
        self.hosts.sh(0, ABSENCES)?;
        for name in ["overlay-dns", "overlay-opener"] {
            let pid = self
                .hosts
                .sh(0, &format!("pgrep --newest --exact {name}"))?;
            let process = Process::at(self.hosts[0].path(&format!("proc/{}", pid.trim())));
            add(&format!("{name}_memory"), "MB", process.own_megabytes()?);
        }
        let stop = "docker exec everyone touch /stop; docker wait everyone >/dev/null; docker logs everyone 2>&1";
        let printed = self.hosts.sh(0, stop)?;
        let numbers: Vec<f64> = printed
            .split_whitespace()
            .map_while(|it| it.parse().ok())
            .collect();
        let [containers, queries, failures, longest] = numbers[..] else {
            bail!("the lookups have failed: {printed}");
        };
        add("absent_containers", "", containers);
        add("absent_lookups", "", queries);
        add("absent_failed_lookups", "", failures);
        add("absent_slowest_lookup", "s", longest);
        Ok(())
    }

    /// Adds services, each of which may talk to the next. Returns the cost of the last batch.
    fn grow(&mut self, services: u32) -> Result<Cost> {
        let mut progress = Progress::new((services - self.services).div_ceil(TOGETHER).into());
        let agent = (self.driver == OURS).then(|| self.main_process("overlay-agent"));
        let agent = agent.transpose()?;
        let cpu = || agent.as_ref().map_or(Ok(0.0), Process::total_seconds);
        let mut each = Cost::default();
        while self.services < services {
            // The last ones are always equally many.
            let end = services - (services - self.services - 1) / TOGETHER * TOGETHER;
            progress.step(&format!("{}: starting {end} services", self.driver));
            let mut script = String::new();
            for number in self.services..end {
                let (before, next) = (number - 1, (number + 1) % services);
                let (label, program) = if number.is_multiple_of(PUBLISHING) {
                    (format!("publish={}:80", u32::from(PORT) + number), "")
                } else {
                    (format!("allow-from=s{before}:80"), "sleep infinity")
                };
                writeln!(
                    script,
                    "docker service create --detach --no-resolve-image --name s{number} --network dense \
                     --replicas {REPLICAS} --label overlay.{label} \
                     --label 'overlay.allow-to=s{next}:80 internet:443' {IMAGE} {program}"
                )?;
            }
            let (begun, before) = (Instant::now(), cpu()?);
            self.hosts.sh(0, &script)?;
            // Docker's own lists take too long.
            let wanted = end * REPLICAS;
            let run =
                format!("sleep 1; test $(pgrep --count --exact 'sleep|python3') -ge {wanted}");
            let started = self.hosts.await_success_within(STARTED, 0, &run);
            started.with_context(|| format!("the tasks of {end} services did not start"))?;
            let tasks = f64::from((end - self.services) * REPLICAS);
            each = Cost {
                time: begun.elapsed().as_secs_f64() / tasks,
                cpu: (cpu()? - before) / tasks,
            };
            if (self.services * REPLICAS..wanted).contains(&EARLY_TASK) {
                self.early = Some(each);
            }
            self.services = end;
        }
        Ok(each)
    }

    fn start_lookups(&self) -> Result<()> {
        files::write(&self.hosts.shared("lookups.py"), LOOKUPS)?;
        let start = "docker exec resolving rm -f /stop
            docker exec --interactive resolving python3 -S - s0 tasks.s0 </share/lookups.py >/share/lookups 2>&1 &";
        self.hosts.sh(0, start).map(drop)
    }

    /// Returns the number of all lookups, and of those that have failed.
    fn stop_lookups(&self) -> Result<[f64; 2]> {
        self.hosts.sh(0, "docker exec resolving touch /stop")?;
        self.hosts.await_success(0, "test -s /share/lookups")?;
        let printed = files::read(&self.hosts.shared("lookups"))?;
        let mut numbers = printed.split_whitespace().map_while(|it| it.parse().ok());
        let both = numbers.next().zip(numbers.next());
        if both.is_some_and(|(_, failed)| failed > 0.0) {
            eprintln!(
                "all lookups, the failed ones, and their errors: {}",
                printed.trim()
            );
        }
        both.map(Into::into)
            .with_context(|| format!("the lookups have failed: {printed}"))
    }

    /// systemd's time includes that of the agents that have ended. An agent's includes the setup of its sandbox.
    fn seconds_of_systemd_and_agent(&self) -> Result<f64> {
        let systemd = Process::at(self.hosts[0].path("proc/1"));
        Ok(systemd.total_seconds()? + self.main_process("overlay-agent")?.total_seconds()?)
    }

    fn seconds(&self, script: &str) -> Result<f64> {
        let begun = Instant::now();
        self.hosts.sh(0, script)?;
        Ok(begun.elapsed().as_secs_f64())
    }

    fn main_process(&self, unit: &str) -> Result<Process> {
        let show = format!("systemctl show --property MainPID --value {unit}");
        let pid = self.hosts.sh(0, &show)?;
        let directory = format!("proc/{}", pid.trim());
        Ok(Process::at(self.hosts[0].path(&directory)))
    }
}
