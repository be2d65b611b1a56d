//! The Docker driver: containers join the networks of the cluster with Docker's commands.
//!
//! It has one of two scopes. In `host`, Docker's networks are local, and mirror the cluster's. In `swarm`, they belong to
//! Docker's swarm, and the cluster mirrors that. The other modules serve both:
//!
//! | module | input | output |
//! |---|---|---|
//! | `driver` | calls of the network driver | endpoints |
//! | `addresses` | calls of the address driver | subnets and addresses |
//! | `events` | Docker's events | comparisons of networks and containers |
//! | `networks` | Docker's networks | the network of the cluster that each stands for |
//! | `containers` | Docker's containers | their interfaces, names, services, ports and rules |
//!
//! Docker waits for the driver while it starts. So a call waits for an answer of Docker only for a limited time.

mod addresses;
mod connection;
mod containers;
mod driver;
mod events;
mod host;
mod host_binding;
mod labels;
mod networks;
mod refused;
mod service_steps;
mod socket;
mod swarm;
mod waiting;

use std::sync::Arc;

use overlay_docker::{
    engine::{Listing, Unreadable},
    plugin,
};
use overlay_model::{ClusterService, ServiceId};
use tokio::{net::UnixListener, sync::mpsc};

use self::{
    addresses::Reservations,
    connection::Connection,
    containers::{detours, labelled::Labelled, moves, namespaces::Namespaces, networks::Inspected},
    driver::{DockerDriver, Scope},
    networks::Announcements,
    swarm::Standing,
    waiting::Patience,
};
pub(crate) use self::{
    refused::CANNOT_START,
    socket::{inherited as inherited_socket, try_listen},
    swarm::yield_to_other_agent,
};
use crate::{
    agent::{Agent, docker::Records},
    problems::Problem,
    supervisor::{Supervisor, TaskError},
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

/// Runs until the agent stops. Without a listener, it first waits for the socket.
pub(crate) async fn run(
    listener: Option<UnixListener>,
    agent: Arc<Agent>,
    records: Arc<Records>,
) -> Result<(), TaskError> {
    let cancel = agent.cancel.clone();
    let listening = socket::keep_trying(listener, &agent.settings.docker, &agent.problems);
    let Some(listener) = cancel.run_until_cancelled(listening).await else {
        return Ok(());
    };
    let mut tasks = Supervisor::new(cancel.child_token());
    start(listener, agent, records, &mut tasks);
    tasks.wait(cancel.child_token()).await
}

fn start(listener: UnixListener, agent: Arc<Agent>, records: Arc<Records>, tasks: &mut Supervisor) {
    let (moves, arriving) = mpsc::unbounded_channel();
    let (invitations, invited) = mpsc::unbounded_channel();
    let (scope, announced, timeouts) = if agent.settings.docker.is_for_swarm {
        (
            Scope::Swarm(invitations),
            plugin::Scope::Swarm,
            swarm::TIMEOUTS,
        )
    } else {
        (Scope::Host, plugin::Scope::Local, host::TIMEOUTS)
    };
    let driver = Arc::new(DockerDriver {
        labelled: Labelled::new(&agent.settings.data_dir),
        connection: Connection::new(agent.started.into()),
        agent,
        records,
        scope,
        moves,
        standing: Standing::default(),
        patience: Patience::new(timeouts),
        reservations: Reservations::default(),
        announcements: Announcements::new(),
        inspected: Inspected::default(),
        namespaces: Namespaces::default(),
    });
    let server = plugin::serve(listener, Arc::clone(&driver), announced, tasks.token());
    tasks.spawn_graceful("Docker driver", server);
    tasks.spawn(
        "Docker interfaces",
        moves::configure(Arc::clone(&driver), arriving),
    );
    if matches!(driver.scope, Scope::Swarm(_)) {
        tasks.spawn("Docker detours", detours::follow_rules(Arc::clone(&driver)));
        tasks.spawn(
            "Docker nodes",
            swarm::membership::run(Arc::clone(&driver), invited),
        );
    }
    tasks.spawn("Docker events", events::run(driver));
}
