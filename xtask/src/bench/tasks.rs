//! `cargo xtask bench tasks`: one host of Docker Swarm with very many tasks, on our driver and on Docker's.

use std::{
    fmt::Write as _,
    net::IpAddr,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use overlay_tests::{
    Session, Wiring,
    debian::{
        Booted,
        docker::{self, IMAGE, ImageStore},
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
    package, workspace,
};

pub(super) const OURS: &str = "overlay-ebpf:latest";
pub(super) const DOCKERS: &str = "overlay";

const REPLICAS: u32 = 12;

/// Services that are created at the same time.
const TOGETHER: u32 = 5;

/// The program of the service that is updated. All others sleep.
const SERVER: &[&str] = &[
    "python3",
    "-S",
    "-c",
    include_str!("../../../tests/docker/containers/answer.py"),
];

/// A client on the switch, and the port that it asks two hundred times a second.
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
    #[arg(long, value_delimiter = ',', default_values_t = [10, 100], value_parser = clap::value_parser!(u32).range(2..=400))]
    services: Vec<u32>,

    /// The same for Docker's driver, whose bridges have at most 1023 ports
    #[arg(long, value_delimiter = ',', num_args = 0.., default_values_t = [10, 30], value_parser = clap::value_parser!(u32).range(2..=80))]
    docker_services: Vec<u32>,

    #[command(flatten)]
    tooling: ToolOptions,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let drivers = [
        (OURS, &options.services),
        (DOCKERS, &options.docker_services),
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
        for (driver, sizes) in drivers.into_iter().filter(|(_, sizes)| !sizes.is_empty()) {
            let mut host = DenseHost::boot(driver, &packages.deb, tooling)?;
            for size in sizes {
                host.measure(*size)?.print(&[]);
            }
        }
        Ok(())
    })
}

/// A swarm of one host, which only has the package if `driver` is ours.
pub(super) fn boot_host(driver: &str, package: &Path, tooling: &ToolOptions) -> Result<Booted> {
    let maker = RootfsBuilder(tooling.install());
    let tree = maker.hosts_with_docker(DEFAULT_RELEASE)?;
    let mut files = docker::files(maker.image()?, None);
    files.push((package.to_owned(), "overlay.deb"));
    let session = Session::open(if driver == OURS { "tasks" } else { "dockers" })?;
    let hosts = Booted::boot(
        session,
        Wiring::default().at_full_speed(),
        &tree,
        &["a"],
        &files,
    )?;
    hosts.start_docker(ImageStore::Classic, SERVER)?;
    if driver == OURS {
        hosts.sh(0, docker::INSTALL_PACKAGE)?;
    }
    hosts.form_docker_swarm()?;
    println!("{}", hosts.describe_docker()?);
    Ok(hosts)
}

struct DenseHost {
    hosts: Booted,
    driver: &'static str,
    /// The first is `s0`, which is updated.
    services: u32,
}

impl DenseHost {
    fn boot(driver: &'static str, package: &Path, tooling: &ToolOptions) -> Result<Self> {
        let hosts = boot_host(driver, package, tooling)?;
        let address = format!("address add {CLIENT}/24 dev switch");
        hosts.switch()?.ip(&[address])?;
        hosts.sh(
            0,
            &format!(
                "docker network create --driver {driver} --subnet 10.64.0.0/16 dense
                docker service create --quiet --no-resolve-image --name s0 --network dense \
                    --replicas {REPLICAS} --publish {PORT}:80 --label overlay.allow-to=s1:80 \
                    --health-cmd 'curl -sf localhost' --health-interval 1h --health-start-period 2m \
                    --health-start-interval 1s --update-parallelism 4 --update-monitor 1ms {IMAGE}"
            ),
        )?;
        Ok(Self {
            hosts,
            driver,
            services: 1,
        })
    }

    fn measure(&mut self, services: u32) -> Result<Report> {
        let (mut report, case) = (Report::default(), format!("{} tasks", services * REPLICAS));
        let driver = self.driver;
        let mut add = |metric: &str, unit, value| report.add(driver, &case, metric, unit, value);

        let (begun, new) = (Instant::now(), (services - self.services) * REPLICAS);
        let last = self.grow(services)?;
        add("start_new_tasks", "s", begun.elapsed().as_secs_f64());
        add("new_tasks", "", new.into());
        add("start_each_of_the_last", "s", last);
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
            return Ok(report);
        }
        let address: IpAddr = self.hosts.address(0).parse()?;
        let port = Target::http(&self.hosts.switch()?, (address, PORT).into());
        port.await_answer(AGREED)?;
        let load = port.load(CLIENTS, INTERVAL);
        add("update", "s", self.seconds(update)?);
        for _ in 0..RESTARTS {
            let restart = self.seconds("systemctl restart overlay-agent")?;
            add("restart_agent", "s", restart);
            interrupt::pause(IDLE / 6)?;
        }
        let record = load.stop()?;
        add("requests", "", count(record.attempts().len())?);
        add("failed_requests", "", count(record.failures().count())?);
        Ok(report)
    }

    /// Adds services, each of which may talk to the next. Returns the seconds for each task of the last ones.
    fn grow(&mut self, services: u32) -> Result<f64> {
        let mut progress = Progress::new((services - self.services).div_ceil(TOGETHER).into());
        let mut each = 0.0;
        while self.services < services {
            let end = services.min((self.services / TOGETHER + 1) * TOGETHER);
            progress.step(&format!("{}: starting {end} services", self.driver));
            let mut script = String::new();
            for number in self.services..end {
                let (before, next) = (number - 1, (number + 1) % services);
                writeln!(
                    script,
                    "docker service create --detach --no-resolve-image --name s{number} --network dense \
                     --replicas {REPLICAS} --label overlay.allow-from=s{before}:80 \
                     --label 'overlay.allow-to=s{next}:80 internet:443' {IMAGE} sleep infinity"
                )?;
            }
            let begun = Instant::now();
            self.hosts.sh(0, &script)?;
            // Docker's own lists take too long.
            let wanted = (end - 1) * REPLICAS;
            let run = format!("sleep 1; test $(pgrep --count --exact sleep) -ge {wanted}");
            let started = self.hosts.await_success_within(STARTED, 0, &run);
            started.with_context(|| format!("the tasks of {end} services did not start"))?;
            each = begun.elapsed().as_secs_f64() / f64::from((end - self.services) * REPLICAS);
            self.services = end;
        }
        Ok(each)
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
