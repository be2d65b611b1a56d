//! Requests of nodes to the managers, except joining, renewing and watching.

use std::{collections::BTreeSet, net::IpAddr};

use ipnet::IpNet;
use overlay_model::{NetworkId, NodeId, Role};
use serde::{Deserialize, Serialize};

use crate::{
    pki::Fingerprint,
    server::Privilege,
    state::{Change, Family, Reply, Secret},
};

/// A request. Requests about the node itself do not name it: the sender is meant.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ManagerRequest {
    /// A block of addresses in a network, for each of these families.
    LeaseBlocks {
        network: NetworkId,
        families: BTreeSet<Family>,
    },
    /// One address of a network.
    LeaseAddress { network: NetworkId, address: IpAddr },
    /// Returns unused addresses.
    GiveBack {
        network: NetworkId,
        /// Leases, or parts of them.
        blocks: BTreeSet<IpNet>,
    },
    /// Reports that the node uses a certificate of this authority, and trusts all current ones.
    ReportCertificate {
        /// The authority's name.
        authority: String,
    },
    Leave {
        /// Leave even if the managers lose their majority.
        force: bool,
    },
    /// Makes the node a manager. The token could add a new manager just as well.
    Promote {
        /// The managers' join token.
        token: Secret<String>,
    },
    /// Lets the hosts with these secrets join as workers for a short time, in place of those invited before. Managers only.
    Invite { secrets: BTreeSet<Fingerprint> },
    /// A change of the cluster. Managers only, except that a worker may create attachable networks, and remove those.
    Change(Box<Change>),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ManagerReply {
    /// Position in the managers' log.
    pub index: u64,
    pub reply: Reply,
}

impl ManagerRequest {
    pub(super) fn privilege(&self) -> Privilege {
        match self {
            Self::LeaseBlocks { .. }
            | Self::LeaseAddress { .. }
            | Self::GiveBack { .. }
            | Self::ReportCertificate { .. }
            | Self::Leave { .. }
            | Self::Promote { .. } => Privilege::Node,
            // Docker on a worker may create and remove networks, as on every host.
            Self::Change(change) if is_for_docker(change) => Privilege::Node,
            Self::Change(_) | Self::Invite { .. } => Privilege::Manager,
        }
    }

    /// The change of the state for a request from `node`. `down` are the nodes that do not answer; it replaces the
    /// sender's own list. `None` if the request changes no state.
    pub(super) fn into_change(self, node: NodeId, down: BTreeSet<NodeId>) -> Option<Change> {
        Some(match self {
            Self::Invite { .. } => return None,
            Self::LeaseBlocks { network, families } => Change::LeaseBlocks {
                node,
                network,
                families,
            },
            Self::LeaseAddress { network, address } => Change::LeaseAddress {
                node,
                network,
                address,
            },
            Self::GiveBack { network, blocks } => Change::GiveBack {
                node,
                network,
                blocks,
            },
            Self::ReportCertificate { authority } => Change::ReportCertificate { node, authority },
            Self::Leave { force } => Change::Leave { node, force, down },
            Self::Promote { .. } => Change::SetRole {
                node,
                role: Role::Manager,
                down,
            },
            Self::Change(change) => with_down(*change, down),
        })
    }
}

/// Whether a change creates a network that every node may use, or removes one. `worker_networks` has further limits.
fn is_for_docker(change: &Change) -> bool {
    matches!(change, Change::CreateNetwork(network) if network.attachable && !network.ingress)
        || matches!(change, Change::RemoveNetwork { .. })
}

fn with_down(mut change: Change, down: BTreeSet<NodeId>) -> Change {
    if let Change::SetRole { down: known, .. } = &mut change {
        *known = down;
    } else if let Change::RemoveNode { node, is_down, .. } = &mut change {
        *is_down = down.contains(node);
    }
    change
}
