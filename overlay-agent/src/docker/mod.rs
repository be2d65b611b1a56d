//! The Docker driver: containers join the networks of the cluster with Docker's commands.
//!
//! It has one of two scopes. In `host`, Docker's networks are local, and mirror the cluster's. In `swarm`, they belong to
//! Docker's swarm, and the cluster mirrors that. The other modules serve both.
//!
//! This file only starts the tasks. ARCHITECTURE.md has the modules, whose imports run one way.

mod addresses;
mod changes;
mod connection;
mod containers;
mod dns_rules;
mod driver;
mod endpoints;
mod host;
mod host_binding;
mod labels;
mod networks;
mod refused;
mod service_steps;
mod socket;
mod swarm;
mod translation;
mod waiting;

use std::sync::Arc;

use overlay_docker::plugin;
use tokio::{net::UnixListener, sync::mpsc};

use self::{
    addresses::Addresses,
    containers::{detours, moves},
    driver::{DockerDriver, Scope},
    endpoints::Endpoints,
    networks::Links,
    waiting::Patience,
};
pub(crate) use self::{
    socket::{inherited as inherited_socket, try_listen},
    swarm::yield_to_other_agent,
    waiting::CANNOT_START,
};
use crate::{
    agent::Agent,
    supervisor::{Supervisor, TaskError},
};

/// Runs until the agent stops. Without a listener, it first waits for the socket.
pub(crate) async fn run(
    listener: Option<UnixListener>,
    agent: Arc<Agent>,
) -> Result<(), TaskError> {
    let cancel = agent.cancel.clone();
    let listening = socket::keep_trying(listener, &agent.settings.docker, &agent.problems);
    let Some(listener) = cancel.run_until_cancelled(listening).await else {
        return Ok(());
    };
    let mut tasks = Supervisor::new(cancel.child_token());
    start(listener, &agent, &mut tasks);
    tasks.wait(cancel.child_token()).await
}

fn start(listener: UnixListener, agent: &Arc<Agent>, tasks: &mut Supervisor) {
    let agent = || Arc::clone(agent);
    let (scope, announced, [for_plane, for_network]) = if agent().serves_docker_swarm() {
        let (invitations, invited) = mpsc::unbounded_channel();
        tasks.spawn("Docker detours", detours::follow_rules(agent()));
        tasks.spawn("Docker nodes", swarm::membership::run(agent(), invited));
        (
            Scope::Swarm(invitations),
            plugin::Scope::Swarm,
            swarm::TIMEOUTS,
        )
    } else {
        (Scope::Host, plugin::Scope::Local, host::TIMEOUTS)
    };
    let (moves, arriving) = mpsc::unbounded_channel();
    tasks.spawn("Docker interfaces", moves::configure(agent(), arriving));

    let links = Arc::new(Links::new(agent(), for_network));
    let endpoints = Arc::new(Endpoints::new(agent()));
    let following = connection::run(agent(), Arc::clone(&links), Arc::clone(&endpoints));
    tasks.spawn("Docker events", following);

    let driver = DockerDriver {
        agent: agent(),
        scope,
        moves,
        patience: Patience::new(for_plane),
        addresses: Addresses::new(agent(), Arc::clone(&links)),
        links,
        endpoints,
    };
    let server = plugin::serve(listener, Arc::new(driver), announced, tasks.token());
    tasks.spawn_graceful("Docker driver", server);
}
