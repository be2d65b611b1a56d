//! Restarts openraft, which ends at the first failure of the store.

use std::{sync::Arc, time::Duration};

use openraft::ServerState;
use overlay_model::chain;
use tokio::time::sleep;
use tracing::{error, info};

use super::{
    Leader, OpenError, StateMachine, StoreError, Transport,
    manager::{Engine, Inner},
    types::{Metrics, Raft},
};

/// Interval between attempts to use a store that failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

enum End {
    Stopped,
    Failed(StoreError),
}

/// Monitors `raft` and its successors until it is stopped.
pub(super) async fn supervise<S: StateMachine, T: Transport>(
    inner: Arc<Inner<S>>,
    transport: Arc<T>,
    mut raft: Raft,
) {
    loop {
        let end = watch_over(&inner, &raft).await;
        if raft.shutdown().await.is_err() {
            error!("openraft panicked");
        }
        inner.leader.send_replace(None);
        let End::Failed(fault) = end else { break };
        error!(error = chain(&fault), "the Raft store failed; retrying");
        inner.engine.send_replace(Engine::Failed(fault));
        match recover(&inner, &transport).await {
            Some(successor) => raft = successor,
            None => break,
        }
        info!("the Raft store has recovered");
        inner.engine.send_replace(Engine::Running(raft.clone()));
    }
    inner.engine.send_replace(Engine::Stopped);
    let store = Arc::clone(&inner.store);
    if tokio::task::spawn_blocking(move || store.close())
        .await
        .is_err()
    {
        error!("could not close the Raft store cleanly");
    }
}

async fn watch_over<S: StateMachine>(inner: &Inner<S>, raft: &Raft) -> End {
    let mut metrics = raft.metrics();
    loop {
        let seen = metrics.borrow_and_update().clone();
        if let Err(fatal) = &seen.running_state {
            return End::Failed(inner.fault_behind(fatal));
        }
        let leader = leader(&seen, inner.options.timing.election_max);
        inner.leader.send_if_modified(|known| {
            let changed = *known != leader;
            *known = leader;
            changed
        });
        tokio::select! {
            () = inner.stop.cancelled() => return End::Stopped,
            changed = metrics.changed() => if changed.is_err() {
                return End::Failed(inner.fault_behind(&"openraft stopped"));
            },
        }
    }
}

/// The leader according to openraft's last metrics.
pub(super) fn leader(metrics: &Metrics, lease: Duration) -> Option<Leader> {
    let id = metrics.current_leader?;
    let membership = metrics.membership_config.membership();
    let address = membership.get_node(&id)?.address;
    if id == metrics.id && !leads(metrics, lease) {
        return None;
    }
    Some(Leader {
        id: id.into(),
        address,
    })
}

/// Whether this manager leads and recently heard from a majority. After a restart, a previous leader considers itself
/// the leader until others object, even if no manager answers.
pub(super) fn leads(metrics: &Metrics, lease: Duration) -> bool {
    let alone = metrics.membership_config.membership().voter_ids().count() == 1;
    let silence = metrics.millis_since_quorum_ack.map(Duration::from_millis);
    let is_followed = silence.is_some_and(|silence| silence <= 2 * lease);
    metrics.state == ServerState::Leader && (alone || is_followed)
}

async fn recover<S: StateMachine, T: Transport>(
    inner: &Inner<S>,
    transport: &Arc<T>,
) -> Option<Raft> {
    loop {
        tokio::select! {
            () = inner.stop.cancelled() => return None,
            () = sleep(RETRY_INTERVAL) => {}
        }
        let store = Arc::clone(&inner.store);
        let reopened = tokio::task::spawn_blocking(move || store.reopen()).await;
        let fault = match reopened {
            Ok(Ok(())) => match inner.run(transport).await {
                Ok(raft) => return Some(raft),
                Err(OpenError::Store(fault)) => fault,
                Err(error) => inner.fault_behind(&error),
            },
            Ok(Err(fault)) => fault,
            Err(panic) => inner.fault_behind(&panic),
        };
        inner.engine.send_replace(Engine::Failed(fault));
    }
}
