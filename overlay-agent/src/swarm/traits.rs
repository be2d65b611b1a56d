//! What the follower needs of managers and gossip.

use std::{collections::BTreeSet, fmt, net::IpAddr};

use overlay_api::ApiError;
use overlay_model::{Claim, Lease, NodeId, Vni};

/// Leases of addresses from the managers. The user who asked sees every failure.
pub(crate) trait Leases: Send + Sync + 'static {
    /// Asks for a block of a network, of one family. The managers choose its size.
    fn lease(
        &self,
        vni: Vni,
        is_ipv4: bool,
    ) -> impl Future<Output = Result<Lease, ApiError>> + Send;

    /// Asks for one address.
    fn lease_exact(
        &self,
        vni: Vni,
        address: IpAddr,
    ) -> impl Future<Output = Result<Lease, ApiError>> + Send;

    /// Gives back an unused lease, or a part of one. After an error it is certain that the node may go on using it.
    fn give_back(&self, lease: Lease) -> impl Future<Output = Result<(), ApiError>> + Send;

    /// Whether a manager was heard a moment ago.
    fn is_reachable(&self) -> bool;
}

/// Announcements to the other nodes. No call blocks.
pub(crate) trait Announce: fmt::Debug + Send + 'static {
    /// A network exists here from now on: this node needs its claims.
    fn attend(&self, vni: Vni);

    /// A network exists here no longer.
    fn leave(&self, vni: Vni);

    /// An endpoint here has an address. Replaces what was claimed for it before.
    fn claim(&self, claim: Claim);

    /// These nodes serve this one: the gossip probes them, and no others, at short intervals.
    fn watch(&self, nodes: BTreeSet<NodeId>);

    /// An address is free.
    fn withdraw(&self, vni: Vni, address: IpAddr);
}
