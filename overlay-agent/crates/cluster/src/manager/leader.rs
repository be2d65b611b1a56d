//! The leader's periodic work: it adjusts the voters to the managers, and proposes what is due.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use ipnet::IpNet;
use overlay_model::{NetworkId, NodeId, chain};
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use super::{Manager, random_bits};
use crate::{
    consensus::{Convergence, Leader},
    state::{Change, CreateNetwork, Maintenance, Schedule, Secret, State},
};

/// Interval between checks when nothing changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Interval between checks while the voters change.
const FAST_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// How long a new manager may be unreachable before that is logged.
const TIMEOUT: Duration = Duration::from_secs(30);

/// How long a manager that has just started rotates no keys. Its disk may be a snapshot, and the nodes may have another key
/// with the next number. They drop that when they connect.
const FIRST_ROTATION_DELAY: Duration = Duration::from_secs(15);

/// By default the gossip keys rotate every 12 hours; keys that a removed node knows are retired after a minute;
/// addresses of nodes that left are freed after an hour, which is longer than other nodes remember their endpoints.
pub(super) const SCHEDULE: Schedule = Schedule {
    rotate_keys: 12 * 3600,
    retire_keys: 60,
    reap: 3600,
};

/// Does the periodic work while this manager leads. Ends when consensus does.
pub async fn run_leader_tasks(manager: Manager) {
    let mut applied = manager.consensus.applied();
    let mut leader = manager.consensus.leader();
    let mut interval = CHECK_INTERVAL;
    let mut waits = None;
    let started = Instant::now();
    loop {
        tokio::select! {
            () = sleep(interval) => {}
            changed = applied.changed() => if changed.is_err() { return },
            changed = leader.changed() => if changed.is_err() { return },
        }
        interval = CHECK_INTERVAL;
        let leads = |leader: &Leader| leader.id == manager.consensus.id();
        if leader.borrow_and_update().as_ref().is_some_and(leads) {
            match manager.converge_voters().await {
                Convergence::Done => waits = None,
                Convergence::Stepped => interval = FAST_CHECK_INTERVAL,
                Convergence::Waiting => {
                    interval = FAST_CHECK_INTERVAL;
                    manager.report_absent(waits.get_or_insert_with(Instant::now));
                }
            }
            let may_rotate = started.elapsed() >= FIRST_ROTATION_DELAY;
            manager.run_maintenance(may_rotate).await;
        }
    }
}

impl Manager {
    /// Takes the next step to make exactly the managers voters.
    async fn converge_voters(&self) -> Convergence {
        let managers = self.consensus.with_state(managers);
        if managers.is_empty() {
            // The cluster is being created.
            return Convergence::Done;
        }
        self.consensus
            .converge(&managers)
            .await
            .unwrap_or_else(|error| {
                debug!(
                    error = chain(&error),
                    "could not update the Raft voters; retrying"
                );
                Convergence::Waiting
            })
    }

    /// Logs from time to time which managers do not vote because they are unreachable.
    fn report_absent(&self, since: &mut Instant) {
        if since.elapsed() < TIMEOUT {
            return;
        }
        *since = Instant::now();
        for one in self.consensus.progress() {
            if !one.votes && one.heard.is_none_or(|heard| heard > TIMEOUT) {
                let (node, address) = (one.id, one.address);
                warn!(%node, %address, "a new manager is unreachable and cannot vote until it responds");
            }
        }
    }

    async fn run_maintenance(&self, may_rotate: bool) {
        let now = self.clock.now();
        let due = self
            .consensus
            .with_state(|state| state.due_maintenance(now, &SCHEDULE));
        for job in due {
            let mut date = now;
            let change = match job {
                Maintenance::RotateKeys if !may_rotate => continue,
                Maintenance::RotateKeys => Change::RotateKeys {
                    secret: Secret::new(rand::random()),
                },
                Maintenance::RetireKeys { oldest } => Change::RetireKeys { oldest },
                Maintenance::FinishAuthorityRotation => {
                    Change::FinishAuthorityRotation { force: false }
                }
                Maintenance::CreateIngress => {
                    let id = NetworkId::from_random(random_bits());
                    let hosts = self.consensus.with_state(hosts);
                    Change::CreateNetwork(Box::new(CreateNetwork::ingress(id, hosts)))
                }
                Maintenance::Reap { after, at } => {
                    date = at.unwrap_or(now);
                    Change::Reap { after }
                }
            };
            match self.propose_at(random_bits(), change, date).await {
                Ok(_) if job == Maintenance::FinishAuthorityRotation => {
                    info!("root CA rotation complete; only the new root CA is trusted");
                }
                Ok(_) => debug!(task = ?job, "maintenance task completed"),
                Err(error) => {
                    debug!(error = chain(&error), task = ?job, "maintenance task failed; retrying");
                }
            }
        }
    }
}

fn hosts(state: &State) -> Vec<IpNet> {
    state
        .nodes()
        .map(|node| node.member.data_path.into())
        .collect()
}

/// Every manager that is part of the cluster, with its address.
pub(super) fn managers(state: &State) -> BTreeMap<NodeId, SocketAddr> {
    state
        .managers()
        .map(|node| (node.member.id, node.member.control))
        .collect()
}
