//! The scope `swarm`: the cluster is a cache of Docker's swarm. docs/internals/docker-swarm.md has the whole.
//!
//! | module | what it takes from Docker |
//! |---|---|
//! | `membership` | nodes, settings, and the copy from which the cluster is rebuilt |
//! | `networks` | networks |
//! | `outdated` | networks that have changed since they were copied |
//! | `ingress` | whether the routing mesh is encrypted |
//! | `services` | services, and the tasks that are about to end |
//! | `copier` | which manager copies networks and services |

mod copier;
mod failed_starts;
mod ingress;
pub(super) mod joining;
pub(super) mod membership;
mod networks;
mod other_agent;
mod outdated;
mod replacement;
mod services;

use std::{convert::Infallible, time::Duration};

use overlay_api::ApiError;
use overlay_docker::{engine::Engine, message::CreateNetwork};
use tokio::{
    sync::{Notify, mpsc},
    time::{Instant, sleep_until},
};

pub(crate) use self::other_agent::yield_to_other_agent;
use self::{
    copier::{Copier, Turn},
    joining::Waited,
    membership::{Invitation, Invited},
    networks::SwarmNetworks,
    services::{Services, TASK_INTERVAL},
};
use super::{changes::ClusterChanges, networks::Links, waiting::Patience};
use crate::agent::Agent;

/// How long a call waits for the data plane, and for a network. `docker swarm leave` and `init --force-new-cluster` fail if
/// a task takes 15 s to end.
pub(super) const TIMEOUTS: [Duration; 2] = [Duration::from_secs(10); 2];

/// What Docker's events have announced.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) services: Notify,
    pub(super) nodes: Notify,
}

/// Returns once Docker may create a network, or fails.
pub(super) async fn admit(
    agent: &Agent,
    patience: &Patience,
    call: &CreateNetwork,
    invitations: &mpsc::UnboundedSender<Invited>,
) -> Result<(), ApiError> {
    if let Some(invitation) = Invitation::read(&call.options()) {
        agent.docker.progress.note_invitation();
        return Err(invitation.answer(invitations).await);
    }
    let waited = joining::wait(agent, patience, &call.id, joining::WHILE_PREPARING).await;
    // Docker's next call waits on.
    if waited != Waited::Joining {
        waited.or_refuse(agent)?;
    }
    if let Some(engine) = agent.docker.client.connected() {
        failed_starts::wait(&engine, &call.id).await;
    }
    Ok(())
}

/// Keeps the cluster's networks and services like Docker's. Runs as long as the connection to Docker.
pub(super) async fn compare(
    agent: &Agent,
    engine: &Engine,
    links: &Links,
    changes: &Changes,
) -> Infallible {
    let mut networks = SwarmNetworks::new(agent, engine, links);
    let mut services = Services::new(agent, engine);
    let mut cluster = ClusterChanges::new(agent);
    let mut copier = Copier::default();
    let (mut services_at, mut turn) = (Instant::now(), Turn::Copy);
    loop {
        let former = std::mem::replace(&mut turn, copier.turn(agent, engine).await);
        if turn == Turn::Copy && former != Turn::Copy {
            services.watch_all();
            networks.common.invalidate();
            services_at = Instant::now();
        }
        networks.set_may_change(matches!(turn, Turn::Copy | Turn::StepIn));
        let before = networks.counterparts.clone();
        networks.sync().await;
        if turn != Turn::Copy {
            if turn != Turn::Wait {
                services.sync(&mut networks).await;
            }
            // The manager that copies may fail at any moment.
            services_at = Instant::now() + TASK_INTERVAL;
        } else if services_at <= Instant::now() || networks.counterparts != before {
            let interval = services.sync(&mut networks).await;
            services_at = Instant::now() + interval;
        }
        tokio::select! {
            () = cluster.next() => {}
            () = networks.common.changed() => {}
            () = changes.services.notified() => services_at = Instant::now(),
            () = changes.nodes.notified() => {
                copier.forget_managers();
                services.watch_all();
                services_at = Instant::now();
            }
            () = sleep_until(services_at) => {}
        }
    }
}
