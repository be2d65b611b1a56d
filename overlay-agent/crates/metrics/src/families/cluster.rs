//! The swarm as this node knows it, and the managers' log.

use overlay_api::types::ClusterStatus;

use crate::{Consensus, family::Family};

pub(super) fn families(cluster: &ClusterStatus) -> Vec<Family> {
    let mut families = vec![Family::single(
        "overlay_state_index",
        "Raft log index of the cluster state known to this node",
        cluster.index,
    )];
    if let Some(heard) = cluster.heard_unix_s {
        families.push(Family::single(
            "overlay_manager_contact_timestamp_seconds",
            "Time a manager last responded to this node, in seconds since the Unix epoch",
            heard,
        ));
    }
    let summary = &cluster.summary;
    let gone = summary.down + summary.unknown;
    let nodes = [
        ("ready", summary.nodes.saturating_sub(gone)),
        ("down", summary.down),
        ("unknown", summary.unknown),
    ];
    families.extend([
        Family::by(
            "state",
            "overlay_nodes",
            "Nodes in the cluster, including this one",
            nodes,
        ),
        Family::single(
            "overlay_networks",
            "Networks in the cluster, including the ingress network",
            summary.networks,
        ),
        Family::single(
            "overlay_services",
            "Services in the cluster",
            summary.services,
        ),
    ]);
    families
}

/// The managers' log.
pub(super) fn consensus(consensus: &Consensus) -> [Family; 9] {
    let lags = consensus.lags.iter();
    [
        Family::single(
            "overlay_consensus_is_leader",
            "Whether this manager is the leader",
            consensus.is_leader,
        ),
        Family::single(
            "overlay_consensus_has_leader",
            "Whether this manager knows of a leader that has a quorum",
            consensus.has_leader,
        ),
        Family::single(
            "overlay_consensus_term",
            "Current Raft term",
            consensus.term,
        ),
        Family::single(
            "overlay_consensus_last_index",
            "Index of the last entry in this manager's Raft log",
            consensus.last_index,
        ),
        Family::single(
            "overlay_consensus_applied_index",
            "Index of the last Raft log entry applied by this manager",
            consensus.applied_index,
        ),
        Family::single(
            "overlay_consensus_voters",
            "Number of voting managers",
            consensus.voters,
        ),
        Family::single(
            "overlay_consensus_unreachable_managers",
            "Managers that are unreachable or are not replicating the Raft log",
            consensus.unreachable,
        ),
        Family::by(
            "manager",
            "overlay_consensus_lag_entries",
            "Raft log entries not yet acknowledged by another manager; reported by the leader only",
            lags.map(|(manager, lag)| (manager.as_str(), *lag)),
        ),
        Family::single(
            "overlay_consensus_is_failed",
            "Whether this manager is unable to open or write its Raft log",
            consensus.is_failed,
        ),
    ]
}
