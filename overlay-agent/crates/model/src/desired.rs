//! The desired state of the cluster.

use std::net::IpAddr;

use super::{ClusterNetwork, MacAddress, Node, Vni};

/// The cluster, as the configuration file or the managers describe it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Desired {
    /// The underlay address of this node among `nodes`. Names need not be unique, addresses are.
    pub this: IpAddr,
    /// Every node, this one included, sorted by name.
    pub nodes: Vec<Node>,
    /// Every network that this node has, sorted by name.
    pub networks: Vec<ClusterNetwork>,
    /// The ingress network, through which nodes forward traffic from published ports, whether this node has it or
    /// not.
    pub ingress: Option<Vni>,
}

/// The location of a single address that no block of its node covers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Exact {
    /// The node's underlay address.
    pub node: IpAddr,
    /// The Ethernet address, if it is not derived from the IP address.
    pub mac: Option<MacAddress>,
}

impl Desired {
    pub fn is_this(&self, node: &Node) -> bool {
        node.address == self.this
    }

    pub fn this_node(&self) -> Option<&Node> {
        self.node_at(self.this)
    }

    pub fn others(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| !self.is_this(node))
    }

    pub fn node_at(&self, address: IpAddr) -> Option<&Node> {
        self.nodes.iter().find(|node| node.address == address)
    }

    pub fn network(&self, name: &str) -> Option<&ClusterNetwork> {
        self.networks
            .iter()
            .find(|known| known.network.name == name)
    }

    pub fn network_by_vni(&self, vni: Vni) -> Option<&ClusterNetwork> {
        self.networks.iter().find(|known| known.network.vni == vni)
    }
}
