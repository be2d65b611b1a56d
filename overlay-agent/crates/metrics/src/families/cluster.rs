//! The swarm as this node knows it, and the managers' log.

use overlay_api::types::ClusterStatus;

use crate::{Consensus, family::Family};

pub(super) fn families(cluster: &ClusterStatus) -> Vec<Family> {
    let mut families = vec![Family::single(
        "overlay_state_index",
        "Position in the managers' log up to which this node knows their decisions",
        cluster.index,
    )];
    if let Some(heard) = cluster.heard_unix_s {
        families.push(Family::single(
            "overlay_manager_contact_timestamp_seconds",
            "When a manager last answered this node, as a Unix time",
            heard,
        ));
    }
    if let Some(summary) = &cluster.summary {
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
                "Nodes of the swarm, this one included",
                nodes,
            ),
            Family::single(
                "overlay_networks",
                "Networks of the swarm, that of published ports included",
                summary.networks,
            ),
            Family::single(
                "overlay_services",
                "Services of the swarm",
                summary.services,
            ),
        ]);
    }
    families
}

/// The managers' log.
pub(super) fn consensus(consensus: &Consensus) -> [Family; 9] {
    let lags = consensus.lags.iter();
    [
        Family::single(
            "overlay_consensus_is_leader",
            "Whether this manager leads",
            consensus.is_leader,
        ),
        Family::single(
            "overlay_consensus_has_leader",
            "Whether this manager knows a leader that has a majority",
            consensus.has_leader,
        ),
        Family::single(
            "overlay_consensus_term",
            "Number of the last election",
            consensus.term,
        ),
        Family::single(
            "overlay_consensus_last_index",
            "Index of the last entry in this manager's log",
            consensus.last_index,
        ),
        Family::single(
            "overlay_consensus_applied_index",
            "Index of the last entry that this manager has applied to its state",
            consensus.applied_index,
        ),
        Family::single(
            "overlay_consensus_voters",
            "Managers whose votes count",
            consensus.voters,
        ),
        Family::single(
            "overlay_consensus_unreachable_managers",
            "Managers that do not answer, or do not follow the log",
            consensus.unreachable,
        ),
        Family::by(
            "manager",
            "overlay_consensus_lag_entries",
            "Entries that another manager has not confirmed; only the leader knows them",
            lags.map(|(manager, lag)| (manager.as_str(), *lag)),
        ),
        Family::single(
            "overlay_consensus_is_failed",
            "Whether this manager cannot open or write its log",
            consensus.is_failed,
        ),
    ]
}
