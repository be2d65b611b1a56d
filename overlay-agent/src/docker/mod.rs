//! Docker's door: containers join the networks of the cluster by `docker run --network`.
//!
//! | part | takes | gives |
//! |---|---|---|
//! | `driver` | Docker's calls | endpoints, addresses |
//! | `follower` | Docker's events, the managers' view | see the next three |
//! | `networks` | networks of both sides | a network in Docker for each attachable one of the cluster, and the reverse |
//! | `containers` | containers that start and end | their names, and tasks of services |
//! | `services` | services of Docker's swarm | the same services in the cluster |
//! | `moves` | interfaces that Docker moves | endpoints that know their container |
//! | `records` | what Docker says once | the same after a restart |
//!
//! Docker waits for the driver while it starts. So a call never waits for an answer of Docker.

mod adoption;
mod attached;
mod containers;
mod driver;
mod follower;
mod moves;
mod networks;
mod plan;
mod records;
mod returning;
mod services;
mod socket;

use std::{
    path::PathBuf,
    sync::{Arc, Mutex},
};

pub(super) use attached::{attach, forget};
use driver::DockerDriver;
use overlay_docker::plugin::{self, Scope};
use overlay_model::{ClusterService, ServiceId};
pub(super) use records::Records;
pub(super) use socket::listen;
use tokio::{
    net::UnixListener,
    sync::{Notify, mpsc},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use super::{
    Error,
    handler::AgentHandler,
    plane::{BackgroundTasks, spawn_until},
};

/// Labels networks and services of the cluster that Docker's swarm has, with Docker's identifier.
const ORIGIN: &str = ClusterService::OF_DOCKER;

/// The cluster's identifier of a service of Docker's swarm. Docker's has 25 digits or letters, and rarely fits 128 bits.
fn service_id(id: &str) -> ServiceId {
    let digits = id.chars().filter_map(|digit| digit.to_digit(36));
    ServiceId::from_random(digits.fold(0_u128, |bits, digit| {
        bits.wrapping_mul(36).wrapping_add(digit.into())
    }))
}

/// Starts the tasks that serve Docker.
pub(super) fn start(
    listener: UnixListener,
    agent: Arc<AgentHandler>,
    records: Arc<Records>,
    tasks: &mut BackgroundTasks,
    cancel: &CancellationToken,
) {
    let settings = &agent.outline.settings;
    let engine: PathBuf = settings.docker.engine.clone();
    let scope = if settings.docker.is_for_swarm {
        Scope::Swarm
    } else {
        Scope::Local
    };
    let (moves, waiting) = mpsc::unbounded_channel();
    let driver = Arc::new(DockerDriver {
        agent,
        records,
        moves,
        permits: Mutex::default(),
        returning: Mutex::default(),
        all_listed_at: Mutex::new(Instant::now()),
        new_network: Notify::new(),
    });
    let (serving, until) = (Arc::clone(&driver), cancel.clone());
    tasks.spawn(async move {
        let served = plugin::serve(listener, serving, scope, until).await;
        served.map_err(|source| Error::Serve { source })?;
        Ok("Docker's driver")
    });
    let settling = Arc::clone(&driver);
    spawn_until(tasks, cancel.clone(), async move {
        moves::settle(settling, waiting).await;
        Ok("Docker's interfaces")
    });
    spawn_until(tasks, cancel.clone(), async move {
        follower::follow(driver, &engine).await;
        Ok("Docker's networks")
    });
}
