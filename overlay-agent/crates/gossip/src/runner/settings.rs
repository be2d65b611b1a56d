//! Settings of a node's gossip, fixed at its start.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use overlay_model::{Claim, ClusterView, KeyRing, NodeId};

use crate::{Limits, Pace, host};

/// Identity and parameters of this node.
#[derive(Clone, Debug)]
pub struct GossipSettings {
    /// The cluster's identifier. Clusters that share a secret by accident still stay separate.
    pub cluster: String,
    pub node: NodeId,
    /// The address that this node listens on, UDP and TCP. Port 0: any free port.
    pub listen: SocketAddr,
    /// The address where the others reach it. Port 0: the port that it listens on.
    pub advertise: SocketAddr,
    /// Identifies this run; greater than that of every earlier one. See [`next_epoch`].
    pub epoch: u64,
    pub pace: Pace,
    /// Limits on what other nodes can use.
    pub limits: Limits,
}

/// What a node knows of its cluster when the gossip starts.
#[derive(Clone, Debug, Default)]
pub struct Known {
    /// The accepted keys. Without a key, nothing is sent or accepted.
    pub keys: KeyRing,
    /// Every node, with the gossip address that the managers have for it.
    pub members: BTreeMap<NodeId, SocketAddr>,
    /// The managers' view, for its leases.
    pub leases: Arc<ClusterView>,
    /// This node's claims.
    pub claims: Vec<Claim>,
}

/// The epoch of a new run: milliseconds since 1970, or the last run's epoch plus one if the clock went back.
pub fn next_epoch(last: Option<u64>) -> u64 {
    host::unix_ms().max(last.map_or(0, |last| last.saturating_add(1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_has_a_greater_epoch_than_the_last_whatever_the_clock_says() {
        let now = next_epoch(None);

        assert!(now > 1_700_000_000_000);
        assert!(next_epoch(Some(now - 1_000_000)) >= now);
        assert_eq!(next_epoch(Some(now * 2)), now * 2 + 1);
    }
}
