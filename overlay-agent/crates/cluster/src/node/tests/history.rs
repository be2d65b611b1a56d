//! Random histories. Whatever happens to a swarm, in the end a majority runs, and then everything must work.
//!
//! `OVERLAY_HISTORIES` sets the number of histories, `OVERLAY_SEED` the first one, and `OVERLAY_LOG` what is logged of
//! them (`info,openraft=off`). A failing history is shortened before it is printed.

use std::{
    collections::BTreeSet,
    env,
    fmt::Write as _,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::Duration,
};

use overlay_model::{Role, chain};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tokio::time::{sleep, timeout};

use super::world::World;

const HOSTS: u64 = 5;

/// Default number of histories: ten seconds of them.
const FEW: u64 = 60;

/// An event of a history.
#[derive(Clone, Copy, Debug)]
enum Step {
    Promote(u64),
    Demote(u64),
    Join(u64, Role),
    /// A host loses its data, and is removed by the others.
    Lose(u64),
    Stop(u64),
    Start(u64),
    Cut(u64),
    Mend(u64),
    Relocate(u64),
    Write,
    Wait(u64),
    /// Days pass.
    Skip(u64),
}

fn history(seed: u64) -> Vec<Step> {
    let mut random = SmallRng::seed_from_u64(seed);
    let length = random.random_range(4..14);
    let mut step = || {
        let host = random.random_range(1..=HOSTS);
        match random.random_range(0..100) {
            0..20 => Step::Promote(host),
            20..38 => Step::Demote(host),
            38..42 => Step::Join(host, Role::Worker),
            42..46 => Step::Join(host, Role::Manager),
            46..49 => Step::Lose(host),
            49..57 => Step::Stop(host),
            57..65 => Step::Start(host),
            65..70 => Step::Cut(host),
            70..75 => Step::Mend(host),
            75..79 => Step::Relocate(host),
            79..88 => Step::Write,
            88..98 => Step::Wait(random.random_range(10..8_000)),
            _ => Step::Skip(random.random_range(1..400)),
        }
    };
    (0..length).map(|_| step()).collect()
}

/// Acknowledged and refused changes.
#[derive(Default)]
struct Promises {
    made: BTreeSet<String>,
    refused: BTreeSet<String>,
}

async fn live(history: &[Step]) -> Result<(), String> {
    let mut world = World::new();
    for number in 1..=HOSTS {
        world.host(number);
    }
    world.init(1).await;
    for number in 2..=3 {
        world.join(number, Role::Worker).await?;
    }
    let mut promises = Promises::default();
    let mut lost = BTreeSet::new();
    for (position, step) in history.iter().enumerate() {
        happen(&mut world, *step, position, &mut promises, &mut lost).await?;
    }
    for number in 1..=HOSTS {
        world.lab.cable(number, true);
    }
    start_all(&mut world, &lost).await?;
    world.remove_unknown_nodes().await?;
    check(&world, &promises).await?;
    // Every store can be opened again.
    for number in 1..=HOSTS {
        world.stop(number).await;
    }
    start_all(&mut world, &lost).await?;
    check(&world, &promises).await?;
    world.end().await;
    Ok(())
}

/// Turns on all hosts but the lost ones. One that needs the others for its start tries again, as an agent does.
async fn start_all(world: &mut World, lost: &BTreeSet<u64>) -> Result<(), String> {
    for _attempt in 0..5 {
        let mut are_running = true;
        for number in (1..=HOSTS).filter(|number| !lost.contains(number)) {
            are_running &= world.start(number).await;
        }
        if are_running {
            return Ok(());
        }
    }
    Err("a host never hears of its swarm".to_owned())
}

async fn happen(
    world: &mut World,
    step: Step,
    position: usize,
    promises: &mut Promises,
    lost: &mut BTreeSet<u64>,
) -> Result<(), String> {
    match step {
        Step::Promote(host) => drop(world.set_role(host, Role::Manager).await),
        Step::Demote(host) => drop(world.set_role(host, Role::Worker).await),
        Step::Join(host, role) => {
            if !world.is_running(host)
                && world.id(host).is_none()
                && world.join(host, role).await.is_ok()
            {
                lost.remove(&host);
            }
        }
        Step::Lose(host) => {
            // Only if the others can continue without it: one of two managers with the only log cannot be replaced.
            if world.id(host).is_some()
                && world.set_role(host, Role::Worker).await.is_ok()
                && world.converged().await.is_ok()
            {
                world.stop(host).await;
                world.remove(host).await.map_err(|error| chain(&error))?;
                world.disk(host).destroy().map_err(|error| chain(&error))?;
                lost.insert(host);
            }
        }
        Step::Stop(host) => world.stop(host).await,
        Step::Start(host) => drop(world.start(host).await),
        Step::Cut(host) => world.lab.cable(host, false),
        Step::Mend(host) => world.lab.cable(host, true),
        Step::Relocate(host) => world.relocate(host).await,
        Step::Write => {
            let name = format!("w{position}");
            match world.create_network(&name).await {
                Ok(_) => promises.made.insert(name),
                Err(error) if error.may_be_done() => false,
                Err(_) => promises.refused.insert(name),
            };
        }
        Step::Wait(milliseconds) => sleep(Duration::from_millis(milliseconds)).await,
        Step::Skip(days) => world.skip(days),
    }
    Ok(())
}

async fn check(world: &World, promises: &Promises) -> Result<(), String> {
    let view = world.converged().await?;
    let missing = promises
        .made
        .iter()
        .find(|name| view.network(name).is_none());
    let undead = promises
        .refused
        .iter()
        .find(|name| view.network(name).is_some());
    if let Some(name) = missing {
        return Err(format!("network {name} was acknowledged and is gone"));
    }
    if let Some(name) = undead {
        return Err(format!("network {name} was refused and is there"));
    }
    let mut written = Ok(());
    // Certificates may have expired, which takes some seconds to be noticed.
    for _attempt in 0..20 {
        let name = format!("x{}", rand::random::<u32>());
        written = world.create_network(&name).await.map(drop);
        if written.is_ok() {
            break;
        }
        sleep(Duration::from_secs(3)).await;
    }
    written.map_err(|error| format!("no writes: {}", chain(&error)))
}

/// The failure of a history, if there is one.
fn outcome(history: &[Step]) -> Option<String> {
    let lived = catch_unwind(AssertUnwindSafe(|| {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .build()
            .unwrap();
        // In virtual time, so a history that hangs fails.
        runtime.block_on(async {
            let lived = timeout(Duration::from_hours(2), live(history)).await;
            lived.unwrap_or_else(|_elapsed| Err("it never ends".to_owned()))
        })
    }));
    match lived {
        Ok(Ok(())) => None,
        Ok(Err(why)) => Some(why),
        Err(_panic) => Some("it panicked".to_owned()),
    }
}

/// Removes steps that are not needed for the failure.
fn shortened(mut history: Vec<Step>) -> Vec<Step> {
    let mut position = 0;
    while position < history.len() {
        let mut without = history.clone();
        without.remove(position);
        if outcome(&without).is_some() {
            history = without;
        } else {
            position += 1;
        }
    }
    history
}

fn number(variable: &str, otherwise: u64) -> u64 {
    env::var(variable).map_or(otherwise, |text| text.parse().unwrap())
}

#[test]
fn no_history_ends_a_swarm() {
    if let Ok(filter) = env::var("OVERLAY_LOG") {
        tracing_subscriber::fmt().with_env_filter(filter).init();
    }
    let (count, first) = (number("OVERLAY_HISTORIES", FEW), number("OVERLAY_SEED", 1));
    let next = AtomicU64::new(first);
    let work = || {
        let mut failed = Vec::new();
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= first + count {
                return failed;
            }
            let history = history(seed);
            if let Some(why) = outcome(&history) {
                failed.push((seed, why, history));
            }
        }
    };
    let workers = thread::available_parallelism().map_or(1, usize::from);
    let failed: Vec<_> = thread::scope(|scope| {
        let workers: Vec<_> = (0..workers).map(|_| scope.spawn(work)).collect();
        let failed = workers
            .into_iter()
            .flat_map(|worker| worker.join().unwrap());
        failed.collect()
    });
    let mut report = String::new();
    for (position, (seed, why, history)) in failed.into_iter().enumerate() {
        let history = if position == 0 {
            shortened(history)
        } else {
            history
        };
        writeln!(report, "OVERLAY_SEED={seed}: {why}: {history:?}").unwrap();
    }
    assert!(report.is_empty(), "{report}");
}

/// The leader was cut off while it took a node's vote away. That node still counted for the third manager, and went
/// for one election after the other, although its log was too short to win.
#[test]
fn a_manager_with_a_short_log_lets_the_others_elect_a_leader() {
    let history = [
        Step::Wait(2271),
        Step::Join(5, Role::Manager),
        Step::Promote(2),
        Step::Wait(7236),
        Step::Cut(1),
        Step::Demote(2),
        Step::Promote(1),
        Step::Wait(1347),
        Step::Demote(3),
        Step::Stop(1),
    ];

    // It depends on who is first.
    for _attempt in 0..5 {
        assert_eq!(outcome(&history), None);
    }
}
