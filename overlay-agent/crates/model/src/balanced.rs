//! A service as one node load-balances it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use super::{OverlayAddress, PublishedPort, ServiceId, Vni};

/// A service as this node load-balances it. It depends on the managers' settings, the live tasks and the networks of
/// this node.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct Balanced {
    /// Its virtual addresses in the networks of this node.
    pub vips: BTreeSet<OverlayAddress>,
    /// The ports that this node publishes for it.
    pub ports: BTreeSet<PublishedPort>,
    /// Those of them that only keep their open connections: the host gives new clients to Docker's routing mesh.
    pub yielded: BTreeSet<PublishedPort>,
    /// Those of them that Docker's routing mesh publishes too.
    pub dockers: BTreeSet<PublishedPort>,
    /// Whether Docker's routing mesh can reach its tasks: it has no rules, for which they would leave Docker's ingress network.
    pub is_open_to_docker: bool,
    /// The network through which published ports reach the tasks.
    pub port_network: Option<Vni>,
    /// Whether the tasks' nodes answer outside clients directly (direct server return).
    pub is_direct_return: bool,
    /// Whether traffic from its published ports is encrypted between nodes, as the network of the tasks is.
    pub is_encrypted: bool,
    /// Whether the client's address alone chooses the task.
    pub is_by_client: bool,
    /// Its tasks, one for each address.
    pub tasks: BTreeMap<OverlayAddress, Task>,
}

/// One address of a task.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Task {
    /// The underlay address of its node; `None`: this node.
    pub node: Option<IpAddr>,
    /// Distinguishes the task from an earlier endpoint with its address.
    pub stamp: u32,
    /// Whether it takes new flows.
    pub is_open: bool,
}

/// A changed service; `None`: this node no longer handles it.
pub type ServiceChange = (ServiceId, Option<Balanced>);
