//! The last part of the demo: a service with five tasks on three hosts behind a published port, and a host that
//! fails.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::Result;
use overlay_tests::{
    Binaries, Nginx, Service, Session, Swarm, Wiring, interrupt,
    service::{await_service, cut_off, published},
    traffic::{Record, Target},
};

use super::checks::Checks;
use crate::bench::Progress;

/// Name of the session, and so of every namespace: `ovl-demoservice-…`.
pub(super) const SESSION: &str = "demoservice";

/// The last one is outside: it is the client, and its agent is in no swarm.
const NAMES: [&str; 4] = ["a", "b", "c", "outside"];
const OUTSIDE: usize = 3;

/// Hosts of the tasks; the host of the last two fails.
const TASK_HOSTS: [usize; 5] = [0, 0, 1, 2, 2];
const VICTIM: usize = 2;

const PORT: u16 = 8080;
const REQUESTS: u32 = 1000;

/// How long after a host's failure requests may fail.
const BOUND: Duration = Duration::from_secs(3);

/// Runs this part, and counts failed checks.
pub(super) fn show(binaries: &Binaries, checks: &mut Checks) -> Result<()> {
    println!("\nA service with five tasks on three hosts, published on port {PORT}");
    let mut progress = Progress::new(2 + TASK_HOSTS.len() as u64);
    progress.step("creating a swarm of three hosts");
    let session = Session::open(SESSION)?;
    let swarm = Swarm::besides(
        session,
        Wiring::default().at_full_speed(),
        &NAMES,
        OUTSIDE,
        binaries,
        "",
    )?;
    progress.step("creating the network and the service");
    swarm[0].overlay(&["network", "create", "web-net"])?;
    let publish = format!("published={PORT},target=80");
    let options = ["--network", "web-net", "--publish", &publish];
    let mut service = Service::create(&swarm, "web", &options)?;
    for index in TASK_HOSTS {
        progress.step(&format!("starting a task on host {}", swarm[index].name()));
        service.start_task(index)?;
    }
    service.await_running(TASK_HOSTS.len())?;
    drop(progress);

    let outside =
        |index: usize| Target::http(swarm[OUTSIDE].namespace(), published(&swarm[index], PORT));
    for index in 0..OUTSIDE {
        await_service(&outside(index))?;
    }
    spread(&outside, &swarm, &service, checks)?;
    host_failure(&outside, &swarm, checks)
}

/// Every host balances requests over all tasks.
fn spread(
    outside: &impl Fn(usize) -> Target,
    swarm: &Swarm,
    service: &Service<'_>,
    checks: &mut Checks,
) -> Result<()> {
    let mut answers: BTreeMap<String, u32> = BTreeMap::new();
    for index in 0..OUTSIDE {
        let record = outside(index).request_concurrently(REQUESTS, 4)?;
        let all = record.attempts().len();
        let failed = record.failures().count();
        checks.check(
            failed == 0 && record.answers().len() == TASK_HOSTS.len(),
            &format!(
                "port {PORT} on host {}: {} of {all} requests answered by {} tasks",
                swarm[index].name(),
                all - failed,
                record.answers().len()
            ),
        );
        for (task, count) in record.answers() {
            *answers.entry(task.to_owned()).or_default() += count;
        }
    }
    let whole: u32 = answers.values().sum();
    for (task, index) in service.tasks().iter().zip(TASK_HOSTS) {
        let count = answers.get(task.name()).copied().unwrap_or_default();
        println!(
            "    {} on host {}: {count} requests, {:.1} %",
            task.name(),
            swarm[index].name(),
            f64::from(count) * 100.0 / f64::from(whole.max(1))
        );
    }
    let own = swarm[OUTSIDE].machine().address();
    let mut seen = 0;
    let mut as_itself = 0;
    for request in service.tasks().iter().map(Nginx::requests) {
        for request in request? {
            seen += 1;
            as_itself += usize::from(request.client == own);
        }
    }
    checks.check(
        seen > 0 && seen == as_itself,
        &format!("the tasks see the real client address {own} in {as_itself} of {seen} requests"),
    );
    Ok(())
}

/// Cuts a host off during requests.
fn host_failure(
    outside: &impl Fn(usize) -> Target,
    swarm: &Swarm,
    checks: &mut Checks,
) -> Result<()> {
    let mut target = outside(0);
    target.timeout = Duration::from_millis(500);
    let load = target.load(4, Duration::from_millis(5));
    interrupt::pause(Duration::from_secs(1))?;
    let begun = Instant::now();
    cut_off(swarm, VICTIM)?;
    interrupt::pause(BOUND * 3)?;
    let record = load.stop()?;

    let outage = record.outage(begun);
    let later = record.since(begun + BOUND);
    checks.check(
        outage <= BOUND && all_succeeded(&later),
        &format!(
            "host {} goes down: requests fail for {} ms; after {} s, {} of {} requests fail",
            swarm[VICTIM].name(),
            outage.as_millis(),
            BOUND.as_secs(),
            later.failures().count(),
            later.attempts().len()
        ),
    );
    for (task, count) in later.answers() {
        println!("    {task} served {count} of these requests");
    }
    Ok(())
}

fn all_succeeded(record: &Record) -> bool {
    !record.attempts().is_empty() && record.failures().next().is_none()
}
