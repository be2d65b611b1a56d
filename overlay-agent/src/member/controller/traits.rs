//! The controller's interfaces to the managers and the gossip.

use std::{collections::BTreeSet, fmt};

use overlay_api::ApiError;
use overlay_model::{Claim, Lease, NodeId, OverlayAddress, Vni};

use crate::owner::addresses::LeaseRequest;

/// Address leases from the managers. Errors are shown to the requesting user.
pub(crate) trait Leases: Send + Sync + 'static {
    /// Requests one address, or a block of one address family. The managers choose its size.
    fn lease(
        &self,
        vni: Vni,
        request: LeaseRequest,
    ) -> impl Future<Output = Result<Lease, ApiError>> + Send;

    /// Releases an unused lease, or part of one. After an error the node is guaranteed to still hold it.
    fn release(&self, lease: Lease) -> impl Future<Output = Result<(), ApiError>> + Send;

    /// Whether a manager has responded recently.
    fn is_reachable(&self) -> bool;
}

/// Announcements to the other nodes. No call blocks.
pub(crate) trait Announce: fmt::Debug + Send + 'static {
    fn send(&self, announcement: Announcement);
}

#[derive(Debug)]
pub(crate) enum Announcement {
    /// Starts receiving the claims of a network.
    Subscribe(Vni),
    Unsubscribe(Vni),
    /// Announces a local endpoint's address, replacing any earlier claim for it.
    Claim(Claim),
    Withdraw(OverlayAddress),
    /// Sets the nodes that run tasks this node uses. The gossip probes only these at short intervals.
    Watch(BTreeSet<NodeId>),
}
