//! Encrypts and decrypts this node's files as the swarm's setting and its role require.

use std::future::pending;

use overlay_model::{Role, chain};
use tokio::time::sleep;
use tracing::warn;

use super::{NodeError, RETRY_INTERVAL, Shared};
use crate::{
    manager::Manager,
    state::{Autolock, State},
};

/// Applies the setting whenever it changes. Never ends.
pub(super) async fn run(shared: &Shared) {
    let (mut managing, mut local) = (shared.managing.subscribe(), shared.local.subscribe());
    let mut tls = shared.tls.subscribe();
    let mut done = None;
    loop {
        let manager = managing.borrow_and_update().clone().map(|it| it.manager);
        let consensus = manager.as_ref().map(Manager::consensus);
        let log = consensus.map(|consensus| (consensus.applied(), consensus.leader()));
        let wanted = wanted(shared, manager.as_ref());
        if let Some(wanted) = wanted.as_ref().filter(|_| wanted != done) {
            let outcome = apply(shared, manager.as_ref(), wanted)
                .await
                .map(|()| wanted.index)
                .map_err(|error| chain(&error));
            drop(shared.autolock.send_replace(outcome.clone()));
            if let Err(error) = outcome {
                warn!(error, "could not apply the autolock setting; retrying");
                done = None;
                sleep(RETRY_INTERVAL).await;
                continue;
            }
        }
        done = wanted;
        let log_changed = async {
            let Some((mut applied, mut leader)) = log else {
                return pending().await;
            };
            tokio::select! {
                _ = applied.changed() => {}
                _ = leader.changed() => {}
            }
        };
        tokio::select! {
            () = log_changed => {}
            _ = managing.changed() => {}
            _ = local.changed() => {}
            _ = tls.changed() => {}
        }
    }
}

/// `None` while the setting is not known: a manager that copies the log passes through earlier ones.
fn wanted(shared: &Shared, manager: Option<&Manager>) -> Option<Autolock> {
    if let Some(manager) = manager {
        let setting = || manager.consensus().with_state(State::autolock);
        return manager.is_current().then(setting);
    }
    let is_worker = shared.tls.borrow().credentials().identity().role == Role::Worker;
    (is_worker && !shared.environment.disk.has_log()).then(Autolock::default)
}

async fn apply(
    shared: &Shared,
    manager: Option<&Manager>,
    wanted: &Autolock,
) -> Result<(), NodeError> {
    let disk = &shared.environment.disk;
    // The files may have a newer key than this manager's log knows yet.
    if manager.is_none() || disk.lock_index().unwrap_or(0) <= wanted.index {
        disk.set_lock(wanted)?;
    }
    if let Some(manager) = manager {
        manager.consensus().convert().await?;
    }
    Ok(disk.finish_lock()?)
}
