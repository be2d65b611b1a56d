//! The state of the cluster that the managers send to every node.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use ipnet::{IpNet, Ipv4Net};
use serde::{Deserialize, Serialize};

use super::{
    ClusterService, KeyRing, LaneUse, MacAddress, Member, Network, NetworkId, NodeId, Pool,
    ServiceId, SourceCheck, TaskClaim, Vni, policy::Origin,
};

/// A network with all settings of `network create`.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "they are what can be chosen")]
pub struct ClusterNetwork {
    pub id: NetworkId,
    /// Name, VNI, subnets, gateways and MTU.
    pub network: Network,
    /// Parts of the subnets for automatically assigned addresses; empty: the whole subnets.
    pub ranges: Vec<IpNet>,
    /// Whether standalone containers may attach to it.
    pub attachable: bool,
    /// Whether it is without external access.
    pub internal: bool,
    /// Whether its traffic between nodes is encrypted.
    pub encrypted: bool,
    /// Whether it is the ingress network, through which nodes forward traffic from published ports.
    #[serde(default)]
    pub ingress: bool,
    pub labels: BTreeMap<String, String>,
    /// Driver options by name, as typed.
    pub options: BTreeMap<String, String>,
    /// When it was created, seconds since 1970.
    pub created: u64,
}

impl ClusterNetwork {
    /// Its ID in Docker's swarm, if it comes from there.
    pub fn docker_network(&self) -> Option<&str> {
        let label = self.labels.get(ClusterService::OF_DOCKER);
        label.map(String::as_str)
    }

    /// How the labels begin by which Docker Compose recognises its networks.
    pub const COMPOSE_LABELS: &str = "com.docker.compose.";

    /// The option that lets multicast and broadcast reach other nodes.
    pub const MULTICAST: &str = "multicast";

    /// The option that turns lanes on for every NIC, or off.
    pub const DIRECT_ROUTING: &str = "direct-routing";

    /// Whether `network update` can change an option.
    pub fn is_changeable(option: &str) -> bool {
        crate::policy::OPTIONS.contains(&option) || option == Self::DIRECT_ROUTING
    }

    /// Whether its multicast and broadcast reach other nodes.
    pub fn has_multicast(&self) -> bool {
        self.has_option(Self::MULTICAST)
    }

    /// Earlier releases store the option for any network.
    pub fn lanes(&self) -> LaneUse {
        let value = self.options.get(Self::DIRECT_ROUTING);
        match value.map(|value| crate::typed::stored_switch(value)) {
            _ if self.encrypted || self.ingress => LaneUse::Never,
            None => LaneUse::WithoutOffload,
            Some(Some(true)) => LaneUse::Always,
            Some(Some(false) | None) => LaneUse::Never,
        }
    }

    fn has_option(&self, name: &str) -> bool {
        let value = self.options.get(name);
        value.and_then(|value| crate::typed::stored_switch(value)) == Some(true)
    }

    /// That of endpoints that ask for none.
    pub fn source_check(&self) -> SourceCheck {
        let value = self.options.get(SourceCheck::NAME);
        // Early releases stored any value, and no other one turned the check off.
        if value.is_some_and(|value| value.eq_ignore_ascii_case("off")) {
            SourceCheck::Off
        } else {
            SourceCheck::On
        }
    }

    /// A network of a configuration file. Any container may join it, and all its addresses are given away.
    pub fn configured(network: Network, internal: bool, encrypted: bool) -> Self {
        Self {
            id: NetworkId::from_random(u32::from(network.vni).into()),
            network,
            ranges: Vec::new(),
            attachable: true,
            internal,
            encrypted,
            ingress: false,
            labels: BTreeMap::new(),
            options: BTreeMap::new(),
            created: 0,
        }
    }

    /// The part of a subnet for automatically assigned addresses.
    pub fn range_of(&self, subnet: IpNet) -> IpNet {
        let mut ranges = self.ranges.iter().copied();
        let range = ranges.find(|range| subnet.contains(range));
        range.unwrap_or(subnet)
    }
}

/// A block of a network's addresses from which one node assigns addresses to its endpoints.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
pub struct Lease {
    pub vni: Vni,
    /// The addresses.
    pub block: IpNet,
    pub node: NodeId,
    /// Position in the managers' log at which the lease was granted; decides between claims on one address.
    pub index: u64,
}

/// The state of the cluster at one position of the managers' log.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct ClusterView {
    /// Position in the managers' log; a later view has a greater one.
    pub index: u64,
    /// Every node, by identifier.
    pub members: BTreeMap<NodeId, Member>,
    /// Every network, by VNI.
    pub networks: BTreeMap<Vni, ClusterNetwork>,
    /// Every lease, in the order of networks and blocks.
    pub leases: BTreeSet<Lease>,
    /// Every service, by identifier. There may be thousands, and successive views share most of them.
    #[serde(default)]
    pub services: BTreeMap<ServiceId, Arc<ClusterService>>,
    pub data_path_port: u16,
    /// The key ring that protects the gossip protocol and encrypted networks.
    pub keys: KeyRing,
    /// The certificate authorities for nodes.
    #[serde(default)]
    pub roots: Roots,
    /// The default address pools, in the order in which they are used; empty if the manager's release does not send them.
    #[serde(default)]
    pub pools: Vec<Pool>,
}

/// Certificate authorities of the cluster.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Roots {
    /// The name of the one that signs. A node whose certificate another one signed requests a new one.
    pub signer: String,
    /// The trusted certificates, PEM.
    pub bundle: String,
}

impl ClusterView {
    /// Whether a network follows one of Docker Swarm, whose managers allocate its addresses.
    pub fn is_dockers_network(&self, vni: Vni) -> bool {
        let network = self.networks.get(&vni);
        network.is_some_and(|network| network.docker_network().is_some())
    }

    /// Whether Docker's managers have decided to end the task of a claim.
    pub fn is_ending(&self, claim: &Claim) -> bool {
        let service = claim.task.and_then(|task| self.services.get(&task.service));
        service.is_some_and(|service| service.is_ending(&claim.name))
    }

    pub fn network(&self, name: &str) -> Option<&ClusterNetwork> {
        self.networks
            .values()
            .find(|network| network.network.name == name)
    }

    /// The service with this name, ignoring case as DNS does; else the one with this identifier.
    pub fn service(&self, name: &str) -> Option<&ClusterService> {
        let mut services = self.services.values();
        let named = services.find(|service| service.name.eq_ignore_ascii_case(name));
        let found = named.or_else(|| self.services.get(&name.parse().ok()?));
        found.map(Arc::as_ref)
    }

    pub fn ingress(&self) -> Option<&ClusterNetwork> {
        self.networks.values().find(|network| network.ingress)
    }

    /// Whether a restore or `--force-new-cluster` lies between this view and a later position of the log. Only these
    /// skip positions, and more than two thousand million.
    pub fn is_taken_over_by(&self, index: u64) -> bool {
        index.saturating_sub(self.index) >= 1 << 31
    }

    /// The leases of a network, in the order of blocks.
    pub fn leases_of(&self, vni: Vni) -> impl Iterator<Item = &Lease> {
        let first = Lease {
            vni,
            block: IpNet::V4(Ipv4Net::default()),
            node: NodeId::from_random(0),
            index: 0,
        };
        let from_there = self.leases.range(first..);
        from_there.take_while(move |lease| lease.vni == vni)
    }

    /// The blocks of a node in a network.
    pub fn blocks(&self, node: NodeId, vni: Vni) -> impl Iterator<Item = IpNet> + '_ {
        self.leases_of(vni)
            .filter(move |lease| lease.node == node)
            .map(|lease| lease.block)
    }
}

/// One address of an endpoint, as its node announces it to the others.
#[derive(Clone, Debug, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
pub struct Claim {
    pub vni: Vni,
    pub address: IpAddr,
    pub name: String,
    pub endpoint: String,
    /// Its Ethernet address, if that is not derived from the IP address.
    pub mac: Option<MacAddress>,
    pub aliases: Vec<String>,
    /// Its task, if it belongs to a service.
    pub task: Option<TaskClaim>,
    #[serde(default)]
    pub origin: Origin,
    /// Position of its lease in the managers' log.
    pub index: u64,
}

/// What the gossip protocol reports about the other nodes.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Observed {
    /// Nodes that do not answer. The claims below leave out their endpoints.
    pub failed: BTreeSet<NodeId>,
    /// The winning claims of the nodes that answer, by network and address, without this node's own.
    pub claims: BTreeMap<(Vni, IpAddr), (NodeId, Claim)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leases_of_a_network_and_of_no_other() {
        let lease = |vni: u32, block: &str, node: u128| Lease {
            vni: Vni::try_from(vni).unwrap(),
            block: block.parse().unwrap(),
            node: NodeId::from_random(node),
            index: 7,
        };
        let view = ClusterView {
            leases: [
                lease(4095, "10.0.0.0/30", 1),
                lease(4096, "0.0.0.0/0", 0),
                lease(4096, "10.0.0.4/30", 1),
                lease(4096, "10.0.0.8/30", 2),
                lease(4096, "fd00::/122", 1),
                lease(4097, "10.0.0.4/30", 1),
            ]
            .into(),
            ..ClusterView::default()
        };
        let vni = Vni::try_from(4096).unwrap();

        assert_eq!(view.leases_of(vni).count(), 4);
        let blocks: Vec<IpNet> = view.blocks(NodeId::from_random(1), vni).collect();
        assert_eq!(format!("{blocks:?}"), "[10.0.0.4/30, fd00::/122]");
    }
}
