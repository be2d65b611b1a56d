//! The controller's interfaces to the managers and the gossip.

use std::{collections::BTreeSet, fmt, net::IpAddr};

use overlay_api::ApiError;
use overlay_model::{Claim, Lease, NodeId, Vni};

/// Address leases from the managers. Errors are shown to the requesting user.
pub(crate) trait Leases: Send + Sync + 'static {
    /// Requests a block of one address family. The managers choose its size.
    fn lease(
        &self,
        vni: Vni,
        is_ipv4: bool,
    ) -> impl Future<Output = Result<Lease, ApiError>> + Send;

    fn lease_exact(
        &self,
        vni: Vni,
        address: IpAddr,
    ) -> impl Future<Output = Result<Lease, ApiError>> + Send;

    /// Releases an unused lease, or part of one. After an error the node is guaranteed to still hold it.
    fn release(&self, lease: Lease) -> impl Future<Output = Result<(), ApiError>> + Send;

    /// Whether a manager has responded recently.
    fn is_reachable(&self) -> bool;
}

/// Announcements to the other nodes. No call blocks.
pub(crate) trait Announce: fmt::Debug + Send + 'static {
    /// Starts receiving the claims of a network.
    fn subscribe(&self, vni: Vni);

    fn unsubscribe(&self, vni: Vni);

    /// Announces a local endpoint's address, replacing any earlier claim for it.
    fn claim(&self, claim: Claim);

    /// Sets the nodes that run tasks this node uses. The gossip probes only these at short intervals.
    fn watch(&self, nodes: BTreeSet<NodeId>);

    fn withdraw(&self, vni: Vni, address: IpAddr);
}
