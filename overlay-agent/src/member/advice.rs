//! Advice about a node's membership, shared by `doctor`, `status`, the log and API errors.

use std::path::PathBuf;

use overlay_config::DockerSettings;
use overlay_model::{ClusterView, NodeId, Role};

const RESTORE: &str = "run `overlay swarm init --restore FILE` on this node with a backup; if you have no backup, \
                       run `overlay swarm leave --force` on every node and create a new cluster";

/// The warning of `overlay swarm init` on a host whose Docker has the plugin.
pub(crate) const BY_HAND: &str = "this cluster does not follow Docker Swarm: Docker's other nodes do not join it \
                                  automatically, and reject tasks on its networks until they have joined. To make \
                                  it follow, run `overlay swarm update --follow-docker`";

/// For a node outside any cluster. Under Docker Swarm, a cluster that is formed by hand keeps Docker's workers out.
pub(crate) fn how_to_join(docker: &DockerSettings) -> &'static str {
    if docker.is_for_swarm {
        "run `overlay setup` on a manager of Docker Swarm; this node then joins automatically"
    } else if docker.is_there() {
        "with Docker Swarm, run `overlay setup`; without it, run `overlay swarm init` or `overlay \
         swarm join`"
    } else {
        "run `overlay swarm init` to create one, or `overlay swarm join` to join one"
    }
}

/// For a manager whose log is damaged or missing.
pub(super) fn lost_log(view: &ClusterView, this: NodeId) -> String {
    let members = view.members.values();
    let others = members.filter(|member| member.role == Role::Manager && member.id != this);
    if others.count() == 0 {
        return format!("this node is the only manager, so {RESTORE}");
    }
    format!(
        "the Raft log is restored automatically once enough other managers are running. If they are also lost or \
         damaged, run `overlay swarm init --force-new-cluster` on a manager whose log is intact. If there is none, \
         {RESTORE}"
    )
}

/// For a host that has permanently lost its identity as node `name`.
pub(super) fn lost_identity(name: &str, is_manager: bool) -> String {
    let join = |role| {
        format!(
            "`overlay node rm --force {name}`; then run `overlay swarm leave --force` on this node and rejoin with \
             the command printed by `overlay swarm join-token {role}`"
        )
    };
    if is_manager {
        let join = join(Role::Manager);
        format!(
            "on another manager, run `overlay node demote {name}` and {join}. If there is no other manager, {RESTORE}"
        )
    } else {
        format!("on a manager, run {}", join(Role::Worker))
    }
}

/// The warning that a manager's files were moved aside.
pub(super) fn moved_state(path: Option<PathBuf>) -> Vec<String> {
    let warn = |path: PathBuf| {
        format!(
            "this host's previous manager state was moved to {}; it contains that cluster's keys, so delete it when \
             you no longer need it",
            path.display()
        )
    };
    path.into_iter().map(warn).collect()
}
