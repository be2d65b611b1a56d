//! The Docker driver: containers join the networks of the cluster with `docker run --network`.
//!
//! | module | input | output |
//! |---|---|---|
//! | `driver` | Docker's calls | addresses, endpoints |
//! | `moves` | interfaces that Docker moves into containers | their addresses and routes |
//! | `sync` | Docker's events, the managers' view | calls of the next three |
//! | `networks` | networks of both sides | a Docker network for each attachable one of the cluster, and the reverse |
//! | `containers` | containers that start and exit | their names, and tasks of services |
//! | `services` | services of Docker's swarm | the same services in the cluster |
//! | `membership` | nodes of Docker's swarm | the same nodes in ours |
//!
//! Docker waits for the driver while it starts. So a call waits for an answer of Docker only for a limited time.

mod adoption;
mod container_labels;
mod containers;
mod driver;
mod failed_starts;
mod labels;
mod membership;
mod moves;
mod networks;
mod plan;
mod policies;
mod pools;
mod restarts;
mod services;
mod socket;
mod standby;
mod sync;

use std::{path::PathBuf, sync::Arc};

use driver::DockerDriver;
use overlay_docker::{
    engine::{Listing, Unreadable},
    plugin::{self, Scope},
};
use overlay_model::{ClusterService, ServiceId};
use parking_lot::Mutex;
pub(crate) use socket::listen;
pub(crate) use standby::stand_by;
use tokio::{
    net::UnixListener,
    sync::{Notify, mpsc},
    time::Instant,
};

use crate::{
    agent::{
        Agent,
        docker::{Records, problems::Problem},
    },
    supervisor::Supervisor,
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

/// The objects of a list that could not be read. `kind` is Docker's word for them.
fn unreadable<T>(kind: &str, listing: &Listing<T>) -> Vec<Problem> {
    let problem = |Unreadable { id, reason }: &Unreadable| {
        let id = id.as_deref().unwrap_or("without an ID");
        let detail = format!("could not read Docker's {kind} {id}: {reason}");
        Problem::new(detail, format!("upgrade overlay, or recreate the {kind}"))
    };
    listing.unreadable.iter().map(problem).collect()
}

pub(crate) fn start(
    listener: UnixListener,
    agent: Arc<Agent>,
    records: Arc<Records>,
    tasks: &mut Supervisor,
) {
    let settings = &agent.settings;
    let engine: PathBuf = settings.docker.engine.clone();
    let scope = if settings.docker.is_for_swarm {
        Scope::Swarm
    } else {
        Scope::Local
    };
    let (moves, waiting) = mpsc::unbounded_channel();
    let (invitations, invited) = mpsc::unbounded_channel();
    let driver = Arc::new(DockerDriver {
        labelled: policies::Labelled::new(&settings.data_dir),
        agent,
        records,
        moves,
        permits: Mutex::default(),
        restarts: Mutex::default(),
        offers: Mutex::default(),
        all_listed_at: Mutex::new(Instant::now()),
        new_network: Notify::new(),
        nodes_changed: Notify::new(),
        invitations,
    });
    let server = plugin::serve(listener, Arc::clone(&driver), scope, tasks.token());
    tasks.spawn_graceful("Docker driver", server);
    tasks.spawn(
        "Docker interfaces",
        moves::configure(Arc::clone(&driver), waiting),
    );
    if scope == Scope::Swarm {
        tasks.spawn(
            "Docker nodes",
            membership::run(Arc::clone(&driver), invited),
        );
    }
    tasks.spawn("Docker sync", async move {
        sync::run(driver, &engine).await;
    });
}
