//! Errors shared by several parts of the agent, in Docker's words where it has an equivalent. Errors from the managers
//! have their own messages.

use overlay_model::Availability;

use super::ApiError;
use crate::advice::{check_log, restart_agent};

pub fn not_in_swarm() -> ApiError {
    ApiError::conflict("This node is not part of a cluster of this driver")
        .with_help("run `overlay status` to see how this node can join one")
}

/// The node is a swarm member but has not been able to resume since the agent started.
pub fn not_resumed() -> ApiError {
    ApiError::unavailable("this node has not rejoined its cluster yet").with_help(format!(
        "{} for the cause; the agent retries every few seconds",
        check_log()
    ))
}

/// The manager restarted with autolock enabled.
pub fn locked() -> ApiError {
    ApiError::unavailable("Swarm is encrypted and needs to be unlocked before it can be used")
        .with_help("run `overlay swarm unlock`")
}

pub fn already_in_swarm() -> ApiError {
    ApiError::conflict("This node is already part of a swarm")
        .with_help("run `overlay swarm leave` before creating or joining another cluster")
}

/// A swarm request on a node of a static cluster.
pub fn is_static() -> ApiError {
    ApiError::conflict("this node is in a static cluster: its networks and peers are defined in its configuration file")
        .with_help(
            format!("edit them in that file or, to use a swarm, remove its `cluster` section; then {}", restart_agent()),
        )
}

/// A manager-only request on a worker.
pub fn not_a_manager() -> ApiError {
    let error = "This node is not a swarm manager. Worker nodes can't be used to view or modify \
                 cluster state";
    ApiError::forbidden(error).with_help(
        "run this command on a manager, or promote this node there with `overlay node promote` (under Docker Swarm, \
         `docker node promote`)",
    )
}

/// The managers have no quorum.
pub fn no_leader() -> ApiError {
    let error = "The swarm does not have a leader. It's possible that too few managers are online";
    ApiError::unavailable(error)
        .with_help(
            "make sure more than half of the managers are online; if they are permanently lost, run `overlay swarm \
             init --force-new-cluster` (under Docker Swarm, `docker swarm init --force-new-cluster`) on a remaining \
             manager to make it the only one",
        )
}

/// A standalone container on a network that only accepts tasks.
pub fn not_attachable(network: &str) -> ApiError {
    ApiError::forbidden(format!(
        "Could not attach to network {network}: network {network} not manually attachable"
    ))
    .with_help(
        "use `overlay network create --attachable` to create a network for standalone containers",
    )
}

pub fn no_service(name: &str) -> ApiError {
    ApiError::not_found(format!("service {name} not found"))
        .with_help("run `overlay service ls` on a manager to list services")
}

/// A task on a network that its service is not attached to.
pub fn not_on_network(service: &str, network: &str) -> ApiError {
    ApiError::bad_request(format!(
        "service {service} is not attached to network {network}"
    ))
    .with_help(format!(
        "omit --network to attach to all of the service's networks, or run `overlay service update --network-add \
         {network} {service}` first"
    ))
}

/// A new endpoint on a paused or drained node.
pub fn not_active(availability: Availability) -> ApiError {
    ApiError::conflict(format!(
        "this node is not accepting new endpoints: its availability is {availability}"
    ))
    .with_help("run `overlay node update --availability active` for this node on a manager")
}

pub fn no_network(name: &str) -> ApiError {
    ApiError::not_found(format!("network {name} not found"))
        .with_help("run `overlay network ls` to list networks")
}
