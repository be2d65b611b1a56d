//! What the nodes of Docker's swarm need in order to join the cluster.

use overlay_docker::engine::EngineNode;
use overlay_model::{Availability, Role};

/// The name of the network through which workers are invited. The name of each service on it begins with it.
pub(crate) const INVITATIONS: &str = "overlay-ebpf-join";

/// What a user must do before a node of Docker's can join.
pub(crate) fn obstacle(node: &EngineNode, follows: bool) -> Option<&'static str> {
    if !node.is_ready {
        Some("start Docker there, or remove the node with `docker node rm`")
    } else if node.plugin.is_none() && node.role == Role::Manager {
        Some(
            "install overlay there, and run `overlay setup`; if it becomes Docker's leader before, no node starts a task on networks of this driver",
        )
    } else if node.plugin.is_none() {
        Some("install overlay there, and run `overlay setup`")
    } else if follows && node.role == Role::Worker && node.availability != Availability::Active {
        Some("run `docker node update --availability active` for it, so that it can join")
    } else {
        None
    }
}
