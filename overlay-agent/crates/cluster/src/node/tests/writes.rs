//! Every write of init, join, promotion, demotion and restore fails in turn, or is the last before a kill.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use overlay_model::{Role, chain};
use tokio::time::sleep;

use super::world::World;
use crate::{
    lock::Key,
    node::backup::Backup,
    state::{Change, State},
    writes::Faults,
};

/// The host whose disk fails. Host 1 is the first manager, and host 3 a worker.
const HOST: u64 = 2;

/// Longer than any step takes.
const WHILE: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Step {
    Init,
    Join(Role),
    Promote,
    Demote,
    RestoreOnNewHost,
    RestoreOnWorker,
    /// Autolock is turned on.
    Lock,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Fault {
    /// This write fails, and the next ones work.
    Once,
    /// All writes fail for a while.
    Full,
    /// Nothing more is written or sent, and the host restarts.
    Kill,
}

const KEY: [u8; 32] = [7; 32];

/// The swarm before a step, and its backup.
async fn before(step: Step) -> (World, Option<Backup>) {
    let mut world = World::new();
    (1..=3).for_each(|number| world.host(number));
    if step == Step::Init {
        return (world, None);
    }
    world.init(1).await;
    world.join(3, Role::Worker).await.unwrap();
    world.create_network("precious").await.unwrap();
    match step {
        Step::Promote | Step::RestoreOnWorker => world.join(HOST, Role::Worker).await.unwrap(),
        Step::Demote | Step::Lock => world.join(HOST, Role::Manager).await.unwrap(),
        Step::Init | Step::Join(_) | Step::RestoreOnNewHost => {}
    }
    world.converged().await.unwrap();
    if !matches!(step, Step::RestoreOnNewHost | Step::RestoreOnWorker) {
        return (world, None);
    }
    let backup = world
        .node(1)
        .unwrap()
        .managing()
        .unwrap()
        .manager
        .known_backup();
    world.stop(1).await;
    world.hosts.remove(&1);
    (world, backup)
}

async fn take(world: &mut World, step: Step, backup: Option<&Backup>) -> Result<(), String> {
    let role = match step {
        Step::Init => return world.try_init(HOST).await.map_err(|error| chain(&error)),
        Step::Join(role) => return world.join(HOST, role).await,
        Step::RestoreOnNewHost | Step::RestoreOnWorker => {
            return world.restore(HOST, backup.unwrap()).await;
        }
        Step::Lock => {
            let locking = world.change(Change::SetAutolock {
                key: Some(Key::new(KEY)),
            });
            return locking.await.map(drop).map_err(|error| chain(&error));
        }
        Step::Promote => Role::Manager,
        Step::Demote => Role::Worker,
    };
    let changed = world.set_role(HOST, role).await;
    changed.map(drop).map_err(|error| chain(&error))
}

async fn start(world: &mut World, number: u64) {
    let disk = world.disk(number);
    assert!(!disk.is_locked() || disk.unlock(&Key::new(KEY)).unwrap());
    assert!(world.start(number).await, "host {number} does not start");
}

/// Takes a step with a fault at write `first`. False if the step has fewer writes.
async fn holds(step: Step, fault: Fault, first: usize) -> bool {
    let case = format!("{step:?} with {fault:?} at write {first}");
    let (mut world, backup) = before(step).await;
    let writes = Arc::new(AtomicUsize::new(0));
    let (count, lab) = (Arc::clone(&writes), world.lab.clone());
    let faults = Faults::new(world.data_dir(HOST), move || {
        let write = count.fetch_add(1, Ordering::Relaxed);
        if write == first && fault == Fault::Kill {
            lab.cable(HOST, false);
        }
        write == first || (write > first && fault != Fault::Once)
    });

    let taken = take(&mut world, step, backup.as_ref()).await;
    sleep(WHILE).await;
    if fault == Fault::Kill {
        world.stop(HOST).await;
    }
    drop(faults);
    start(&mut world, HOST).await;
    sleep(WHILE).await;

    // A step that was undone is repeated. Only an error may have told so.
    let role = match step {
        Step::Join(role) => role,
        Step::Demote => Role::Worker,
        Step::Init
        | Step::Promote
        | Step::RestoreOnNewHost
        | Step::RestoreOnWorker
        | Step::Lock => Role::Manager,
    };
    let is_done = |world: &World| {
        let manager = world.node(HOST).map(|node| node.managing());
        let is_locked = |state: &State| state.autolock().key.is_some();
        manager.is_some_and(|manager| match manager {
            Some(it) => {
                role == Role::Manager
                    && it.manager.consensus().with_state(is_locked) == (step == Step::Lock)
            }
            None => role == Role::Worker,
        })
    };
    if !is_done(&world) {
        assert!(taken.is_err(), "{case}: succeeded, and is not done");
        take(&mut world, step, backup.as_ref()).await.expect(&case);
    }
    let view = world.converged().await.expect(&case);
    assert!(is_done(&world), "{case}");
    assert_eq!(
        view.network("precious").is_some(),
        step != Step::Init,
        "{case}"
    );
    let members = match step {
        Step::Init => 1,
        Step::Join(_)
        | Step::Promote
        | Step::Demote
        | Step::RestoreOnNewHost
        | Step::RestoreOnWorker
        | Step::Lock => 3,
    };
    assert_eq!(view.members.len(), members, "{case}");
    survives_a_restart(&mut world, step, role, &case).await;
    world.end().await;
    writes.load(Ordering::Relaxed) > first
}

/// Shows that the files have all of it: a manager must then lead alone.
async fn survives_a_restart(world: &mut World, step: Step, role: Role, case: &str) {
    if role == Role::Manager && world.hosts.contains_key(&1) && step != Step::Init {
        world.set_role(1, Role::Worker).await.expect(case);
        world.converged().await.expect(case);
    }
    world.stop(HOST).await;
    let disk = world.disk(HOST);
    assert_eq!(disk.is_locked(), step == Step::Lock, "{case}");
    assert_eq!(disk.has_log(), role == Role::Manager, "{case}");
    start(world, HOST).await;
    world.converged().await.expect(case);
    world.create_network("later").await.expect(case);
}

/// `least`: the step has at least so many writes, so that the faults are known to hit.
async fn holds_at_every_write(step: Step, least: usize) {
    for fault in [Fault::Once, Fault::Full, Fault::Kill] {
        let mut first = 0;
        while holds(step, fault, first).await {
            first += 1;
        }
        assert!(first >= least, "{step:?} has only {first} writes");
    }
}

#[tokio::test(start_paused = true)]
async fn init_is_finished_or_undone() {
    holds_at_every_write(Step::Init, 8).await;
}

#[tokio::test(start_paused = true)]
async fn a_workers_join_is_finished_or_undone() {
    holds_at_every_write(Step::Join(Role::Worker), 5).await;
}

#[tokio::test(start_paused = true)]
async fn a_managers_join_is_finished_or_undone() {
    holds_at_every_write(Step::Join(Role::Manager), 9).await;
}

#[tokio::test(start_paused = true)]
async fn a_promotion_is_finished() {
    holds_at_every_write(Step::Promote, 7).await;
}

#[tokio::test(start_paused = true)]
async fn a_demotion_is_finished() {
    holds_at_every_write(Step::Demote, 5).await;
}

#[tokio::test(start_paused = true)]
async fn a_restore_is_finished_or_undone() {
    holds_at_every_write(Step::RestoreOnNewHost, 4).await;
    holds_at_every_write(Step::RestoreOnWorker, 4).await;
}

#[tokio::test(start_paused = true)]
async fn turning_autolock_on_is_finished() {
    holds_at_every_write(Step::Lock, 5).await;
}
