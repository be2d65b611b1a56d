//! The commands in the managers' Raft log.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use ipnet::IpNet;
use overlay_model::{
    Availability, ClusterId, ClusterNetwork, ClusterService, NetworkId, NodeId, PortSpec, Role,
    ServiceId, Vni,
};
use serde::{Deserialize, Serialize};

use super::{CreateService, Family, Pool, Secret, ServiceEdit, State, Times};

/// An entry of the log. A new format gets a new variant; old variants stay because they are on disks.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum Command {
    V1(Request),
}

/// A requested change.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Request {
    /// Identifies the request and its sender. A repeated request gets the same reply and is not executed again.
    pub id: u128,
    /// When it was requested, seconds since 1970.
    pub at: u64,
    pub change: Change,
    /// Free addresses that the leader prefers for new virtual addresses, by network: the ones that would be next were in
    /// use until recently.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub vips: BTreeMap<Vni, Vec<IpAddr>>,
    /// Whether the change needs newer rules than those of the first release that knew it (`needs_new_rules`), and the leader knew them. What earlier
    /// releases refused must be refused again when their entries are replayed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_new_rules: bool,
    /// Whether a service with `dnsrr` may have ports in the routing mesh. Releases before 0.7.0 refuse that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_dnsrr_ports: bool,
    /// Whether the ingress network and a network of Docker Swarm may overlap. Releases before 0.8.0 refuse that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub overlaps_ingress: bool,
}

impl Command {
    /// An entry in the newest format.
    pub fn new(id: u128, at: u64, change: Change) -> Self {
        Self::with_vips(id, at, change, BTreeMap::new())
    }

    /// The same with preferred virtual addresses.
    pub fn with_vips(id: u128, at: u64, change: Change, vips: BTreeMap<Vni, Vec<IpAddr>>) -> Self {
        Self::V1(Request {
            id,
            at,
            has_new_rules: change.needs_new_rules(),
            change,
            vips,
            has_dnsrr_ports: false,
            overlaps_ingress: false,
        })
    }

    /// The entry with which a leader proposes a change in this state.
    pub fn of_leader(id: u128, at: u64, change: Change, state: &State) -> Self {
        let vips = state.preferred_vips(&change, at);
        let Self::V1(request) = Self::with_vips(id, at, change, vips);
        Self::V1(Request {
            has_dnsrr_ports: state.may_have_dnsrr_ports(&request.change),
            overlaps_ingress: state.overlaps_ingress(&request.change),
            ..request
        })
    }
}

impl Change {
    /// Whether old logs may have it with another result: a change of `direct-routing` before 0.6.0, or of a service before 0.2.0.
    pub(crate) fn needs_new_rules(&self) -> bool {
        let (options, ports, labels) = if let Self::CreateService(spec) = self {
            (&spec.options, &spec.ports, &spec.labels)
        } else if let Self::UpdateService { edit, .. } = self {
            (&edit.options, &edit.add_ports, &edit.add_labels)
        } else {
            return matches!(self, Self::UpdateNetwork { options, .. } if options.contains_key(ClusterNetwork::DIRECT_ROUTING));
        };
        ClusterService::has_vip_or_balance(options)
            || ports.iter().any(|port| high_port(port).is_some())
            || labels.contains_key(ClusterService::ONLY_CHOSEN)
    }
}

/// The first of these ports that releases before 0.2.0 kept for masquerading.
pub(super) fn high_port(port: &PortSpec) -> Option<u16> {
    const LEAST: u16 = 61_000;
    let first = port.published?;
    (first.saturating_add(port.following) >= LEAST).then_some(first.max(LEAST))
}

/// A change of the cluster's state.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum Change {
    /// Creates the cluster. Its first node joins with a separate [`Change::Join`].
    Init(Box<Init>),
    /// One manager continues alone with its state; all others become workers.
    ForceNewCluster {
        /// The manager that continues.
        node: NodeId,
    },
    /// A node joins, or returns with other addresses.
    Join(Box<Join>),
    /// A node leaves by its own request. It stays in the list until it is removed.
    Leave {
        node: NodeId,
        /// Leave even if the managers lose their majority.
        force: bool,
        /// Nodes that do not answer.
        down: BTreeSet<NodeId>,
    },
    SetRole {
        node: NodeId,
        role: Role,
        /// Nodes that do not answer.
        down: BTreeSet<NodeId>,
    },
    SetAvailability {
        node: NodeId,
        availability: Availability,
    },
    SetLabels {
        node: NodeId,
        /// New labels, or new values of existing ones.
        add: BTreeMap<String, String>,
        /// Names of the labels to remove.
        remove: BTreeSet<String>,
    },
    /// Removes a node. The gossip key changes at once.
    RemoveNode {
        node: NodeId,
        /// Remove it even if it answers.
        force: bool,
        /// Whether it does not answer.
        is_down: bool,
        /// 256 random bits.
        secret: Secret<[u8; 32]>,
    },
    /// Replaces a join token; the old one becomes invalid.
    RotateToken {
        /// The role that it grants.
        role: Role,
        secret: Secret<String>,
    },
    /// Another authority signs certificates from now on; both are trusted.
    StartAuthorityRotation {
        next: Authority,
        /// Certificates that are trusted during the rotation, PEM.
        bundle: String,
    },
    /// A node has received a certificate.
    ReportCertificate {
        node: NodeId,
        /// The authority that signed it, by [`Authority::name`].
        authority: String,
    },
    /// Only the new authority is trusted from now on.
    FinishAuthorityRotation {
        /// Finish even if nodes still have certificates of the old authority.
        force: bool,
    },
    /// Rotates the gossip keys by one generation.
    RotateKeys {
        /// 256 random bits.
        secret: Secret<[u8; 32]>,
    },
    /// Stops accepting old generations of the gossip keys.
    RetireKeys {
        /// The oldest generation that is still accepted.
        oldest: u32,
    },
    CreateNetwork(Box<CreateNetwork>),
    RemoveNetwork {
        network: NetworkId,
        /// Number of its known endpoints.
        endpoints: u64,
    },
    /// A node needs more addresses in a network.
    LeaseBlocks {
        node: NodeId,
        network: NetworkId,
        /// One block for each family; all are leased or none.
        families: BTreeSet<Family>,
    },
    /// A node needs a specific address.
    LeaseAddress {
        node: NodeId,
        network: NetworkId,
        address: IpAddr,
    },
    /// A node returns addresses: leases, or parts of them.
    GiveBack {
        node: NodeId,
        network: NetworkId,
        blocks: BTreeSet<IpNet>,
    },
    /// Frees the addresses of nodes that left or were removed long enough ago.
    Reap {
        /// Minimum age, seconds.
        after: u64,
    },
    /// Sets intervals and lifetimes; those left out stay as they are.
    SetTimes(Times),
    CreateService(Box<CreateService>),
    UpdateService {
        service: ServiceId,
        edit: Box<ServiceEdit>,
    },
    RemoveService {
        service: ServiceId,
    },
    /// Limits the networks that a worker may create.
    SetWorkerNetworks {
        /// The limit for each worker.
        limit: u32,
    },
    /// Turns autolock on or off, or replaces its key.
    SetAutolock {
        /// The unlock key, 256 random bits; `None`: off.
        key: Option<Secret<[u8; 32]>>,
    },
    /// Changes options of a network that only nodes read.
    UpdateNetwork {
        network: NetworkId,
        /// `None` removes an option.
        options: BTreeMap<String, Option<String>>,
    },
}

/// The initial settings of a cluster.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Init {
    pub cluster: ClusterId,
    /// Pools for networks without `--subnet`; a family without a pool gets its default.
    pub pools: Vec<Pool>,
    /// UDP port of VXLAN.
    pub data_path_port: u16,
    /// The authority that signs certificates.
    pub authority: Authority,
    /// The secret of the join token for workers.
    pub worker_token: Secret<String>,
    /// The secret of the join token for managers.
    pub manager_token: Secret<String>,
    /// 256 random bits, the first gossip key.
    pub gossip_secret: Secret<[u8; 32]>,
    /// 128 random bits as the identifier of the ingress network. `None` in logs from before that network existed: the
    /// leader creates it later.
    #[serde(default)]
    pub ingress: Option<NetworkId>,
    /// Routes of the first host: the ingress network's subnet must not overlap them.
    #[serde(default)]
    pub host_routes: Vec<IpNet>,
}

/// A certificate authority, opaque to the state.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Authority {
    /// Distinguishes it from others, for example the digest of its certificate.
    pub name: String,
    /// Its own certificate, PEM.
    pub certificate: String,
    /// Its signing key.
    pub material: Secret<String>,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Join {
    pub node: NodeId,
    pub hostname: String,
    /// The role that its token grants.
    pub role: Role,
    /// Source address of its encapsulated packets.
    pub data_path: IpAddr,
    /// The address where it gossips.
    pub gossip: SocketAddr,
    /// The address where it answers if it is a manager.
    pub control: SocketAddr,
    /// Nodes whose data-path addresses can be taken over, which ends their membership. Only a restore and
    /// logs of 0.1.0 name any.
    pub down: BTreeSet<NodeId>,
    /// Its availability; a node that returns keeps the one that it had.
    #[serde(default)]
    pub availability: Availability,
    /// It is a node already and only has another name or other addresses: its role stays, whatever `role` says.
    #[serde(default)]
    pub is_move: bool,
}

/// `network create`.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct CreateNetwork {
    /// 128 random bits as an identifier.
    pub id: NetworkId,
    pub name: String,
    /// `--subnet`; a requested family without a subnet gets one from the default pools.
    pub subnets: Vec<IpNet>,
    /// `--ip-range`, each inside a subnet.
    pub ranges: Vec<IpNet>,
    /// `--gateway`, each inside a subnet; a subnet without one uses its first host address.
    pub gateways: Vec<IpAddr>,
    /// Addresses that are never leased (`--aux-address`).
    pub kept: Vec<IpAddr>,
    /// Address families that it has even without `--subnet`: IPv4, and IPv6 with `--ipv6`.
    pub families: BTreeSet<Family>,
    pub internal: bool,
    pub attachable: bool,
    /// `--ingress`: carries traffic from published ports between the nodes.
    #[serde(default)]
    pub ingress: bool,
    pub labels: BTreeMap<String, String>,
    /// `--opt`; unknown ones are kept.
    pub options: BTreeMap<String, String>,
    /// Routes of the requesting host: subnets must not overlap them. Default routes are ignored.
    pub host_routes: Vec<IpNet>,
    /// The worker that has asked for it; `None`: a manager. The leader sets this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub creator: Option<NodeId>,
}
