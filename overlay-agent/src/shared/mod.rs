//! The state of a running data plane that all tasks can read. The owner writes the endpoints, the desired state and the
//! summary; every other field has one task that writes it. Readers hold a lock just long enough to copy what they need,
//! never across an await.

mod directory;
pub(crate) mod drain_counts;
mod flow_counts;
mod names;
mod recent_drops;
mod task_states;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::{Arc, atomic::AtomicUsize},
    time::{Duration, Instant},
};

use ipnet::IpNet;
use overlay_api::types::{AuditSummary, EncryptionStatus};
use overlay_config::Settings;
use overlay_datapath::{
    bpf::{self, Features, KernelInspector, Pins},
    control::{Table, Tables, XdpStatus},
};
use overlay_kernel::netlink::Namespace;
use overlay_model::{
    ClusterNetwork, Desired, Encap, HostGateway, HostPort, NodeId, PeerId, PortKey, TransitPools,
    UnderlayRoute, Vni,
};
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::{Notify, watch};

pub(crate) use self::{
    directory::{Ambiguous, Directory},
    flow_counts::FlowCounts,
    names::{Listener, Names},
    task_states::TaskStates,
};
use self::{drain_counts::DrainCounts, recent_drops::RecentDrops};
use crate::{host_network::KernelTraffic, problems::Problems};

/// How long this node stops asking for spare addresses after the managers had none.
const SCARCE: Duration = Duration::from_secs(15);

/// Time enough to replace a DNS server that hangs.
const SERVED_WITHIN: Duration = Duration::from_secs(4);

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) settings: Settings,
    /// What the kernel can do.
    pub(crate) features: Features,
    /// Where maps and programs are pinned.
    pub(crate) pins: Pins,
    pub(crate) started: Instant,
    /// DNS names of containers.
    pub(crate) names: Arc<Names>,
    /// The namespace in which the DNS server has its sockets for containers; `None`: in the host's own.
    pub(crate) dns_namespace: Option<Arc<Namespace>>,
    /// The namespace from which a node of a swarm tests the paths to the others.
    pub(crate) probe_namespace: Option<Arc<Namespace>>,
    /// Announced states of this node's tasks.
    pub(crate) task_states: Arc<TaskStates>,
    /// Number of flows. Written by the task that sweeps them.
    pub(crate) flows: FlowCounts,
    pub(crate) drops: RecentDrops,
    /// How the connections of draining tasks ended.
    pub(crate) drained: DrainCounts,
    pub(crate) problems: Arc<Problems>,
    /// How many repairs in a row have failed. Written by the owner.
    pub(crate) failed_repairs: watch::Sender<u32>,
    /// Says that tracked connections wait for their removal.
    pub(crate) stale_connections: Notify,
    /// How many ports Docker's gateway has. Written by the task that reads netlink notifications.
    pub(crate) gateway_ports: AtomicUsize,
    /// Networks for which the managers had no addresses to spare, and when.
    scarce_leases: Mutex<BTreeMap<Vni, Instant>>,
    desired: RwLock<Arc<Desired>>,
    directory: RwLock<Directory>,
    summary: RwLock<Summary>,
    encryption: RwLock<Option<EncryptionStatus>>,
    /// The nodes with which the current keys are in use in both directions. Written by the encryption task.
    pub(crate) partners: Mutex<BTreeSet<NodeId>>,
}

/// The state of the tables, in numbers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Summary {
    /// Index of the vxlan device.
    pub(crate) tunnel: u32,
    /// Entries of each table.
    pub(crate) entries: BTreeMap<Table, usize>,
    /// The blocks of addresses that nodes have.
    pub(crate) blocks: usize,
    /// The number of entries that did not fit, per table.
    pub(crate) omitted_entries: BTreeMap<Table, usize>,
    /// Largest layer-3 packet inside each network, bytes.
    pub(crate) mtus: BTreeMap<Vni, u32>,
    /// The MTU for networks without a configured one, also for networks that do not exist here.
    pub(crate) inner_mtu: u32,
    /// The same for encrypted networks.
    pub(crate) encrypted_mtu: u32,
    /// The underlay routes to the other nodes, by underlay address.
    pub(crate) underlay_routes: BTreeMap<IpAddr, UnderlayRoute>,
    /// The numbers of the other nodes in the tables, by underlay address.
    pub(crate) peer_ids: BTreeMap<IpAddr, PeerId>,
    /// The global IPv6 subnets that rules take for private.
    pub(crate) lans: Vec<IpNet>,
    /// The pools of transit addresses; empty without outside access.
    pub(crate) transit_pools: TransitPools,
    /// The gateway of Docker's containers; `None` until a new host has started one.
    pub(crate) host_gateway: Option<HostGateway>,
    /// The published ports.
    pub(crate) ports: BTreeMap<PortKey, Option<HostPort>>,
    /// The path of published ports' clients, for IPv4 and IPv6.
    pub(crate) port_paths: [overlay_model::PortPath; 2],
    /// Whether the host forwards IPv6 for containers.
    pub(crate) forwards_ipv6: bool,
    /// How packets to most peers are encapsulated.
    pub(crate) encap: Encap,
    /// How long the first programming took.
    pub(crate) programmed: Duration,
    /// Why the gateway is missing although it is enabled.
    pub(crate) gateway_error: Option<String>,
    /// Why each published port that this node does not serve was rejected.
    pub(crate) refused_ports: Vec<String>,
    /// The published ports whose address this host does not have.
    pub(crate) ports_elsewhere: Vec<String>,
    /// Whether the endpoints of the probes are connected.
    pub(crate) has_probes: bool,
    /// Where packets for published ports are balanced first: driver (XDP) or kernel.
    pub(crate) xdp: XdpStatus,
    pub(crate) audit: AuditSummary,
}

impl Shared {
    /// This node's name, which may change while the agent runs.
    pub(crate) fn node_name(&self) -> String {
        let own = self.desired().this_node().map(|node| node.name.clone());
        own.unwrap_or_else(|| self.settings.node.clone())
    }

    pub(crate) fn new(
        settings: Settings,
        desired: Arc<Desired>,
        features: Features,
        pins: Pins,
    ) -> Self {
        Self {
            settings,
            features,
            pins,
            started: Instant::now(),
            names: Arc::default(),
            dns_namespace: None,
            probe_namespace: None,
            task_states: Arc::default(),
            flows: FlowCounts::default(),
            drops: RecentDrops::default(),
            drained: DrainCounts::default(),
            problems: Arc::default(),
            failed_repairs: watch::Sender::default(),
            stale_connections: Notify::new(),
            gateway_ports: AtomicUsize::new(0),
            scarce_leases: Mutex::default(),
            desired: RwLock::new(desired),
            directory: RwLock::default(),
            summary: RwLock::default(),
            encryption: RwLock::default(),
            partners: Mutex::default(),
        }
    }

    /// Opens the programs and maps for reading, independently of the owner.
    pub(crate) fn inspect(&self) -> Result<KernelInspector, bpf::Error> {
        KernelInspector::open(&self.pins, self.features.attach, KernelTraffic::open()?)
    }

    pub(crate) fn desired(&self) -> Arc<Desired> {
        Arc::clone(&self.desired.read())
    }

    /// For the owner.
    pub(crate) fn set_desired(&self, desired: Arc<Desired>) {
        *self.desired.write() = desired;
    }

    /// The networks of the cluster, also those that this node does not have.
    pub(crate) fn all_networks(&self) -> Vec<ClusterNetwork> {
        let zone = self.names.zone();
        let networks = &zone.view().networks;
        // A static cluster has no view.
        if networks.is_empty() {
            self.desired().networks.clone()
        } else {
            networks.values().cloned().collect()
        }
    }

    /// The managers had no addresses of a network to spare, or did not answer in time.
    pub(crate) fn note_scarce_leases(&self, vni: Vni) {
        self.scarce_leases.lock().insert(vni, Instant::now());
    }

    /// Whether that happened within [`SCARCE`].
    pub(crate) fn has_scarce_leases(&self, vni: Vni) -> bool {
        let since = self.scarce_leases.lock().get(&vni).map(Instant::elapsed);
        since.is_some_and(|since| since < SCARCE)
    }

    /// Waits until the DNS server answers with all that is known now, unless it has trouble.
    pub(crate) async fn until_names_are_served(&self) {
        if self.settings.dns.enabled {
            drop(tokio::time::timeout(SERVED_WITHIN, self.names.receipt()).await);
        }
    }

    /// Whether services are balanced once for each socket.
    pub(crate) fn balances_sockets(&self) -> bool {
        self.settings.services.socket_lb && self.features.sockets.is_some()
    }

    /// The endpoints of this node. A caller may have a guard already: with `read`, it would then wait for the owner, who
    /// waits for it.
    pub(crate) fn directory(&self) -> RwLockReadGuard<'_, Directory> {
        self.directory.read_recursive()
    }

    pub(crate) fn summary(&self) -> RwLockReadGuard<'_, Summary> {
        self.summary.read_recursive()
    }

    /// The pools of transit addresses; `None` without outside access.
    pub(crate) fn transit_pools(&self) -> Option<TransitPools> {
        let is_enabled = self.settings.outside.enabled;
        is_enabled.then(|| self.summary().transit_pools)
    }

    /// Whether only the routing mesh and the ports of labels pass our gateway.
    pub(crate) fn leaves_egress_to_docker(&self) -> bool {
        if self.summary().host_gateway != Some(HostGateway::Docker) {
            return false;
        }
        let desired = self.desired();
        self.directory().iter().all(|endpoint| {
            let network = desired.network_by_vni(endpoint.vni);
            endpoint.has_docker_gateway() || network.is_none_or(|it| it.internal)
        })
    }

    /// `None` outside a swarm.
    pub(crate) fn encryption(&self) -> Option<EncryptionStatus> {
        self.encryption.read().clone()
    }

    /// For the encryption task.
    pub(crate) fn set_encryption(&self, status: EncryptionStatus) {
        *self.encryption.write() = Some(status);
    }

    /// For the owner.
    pub(crate) fn directory_mut(&self) -> RwLockWriteGuard<'_, Directory> {
        let directory = self.directory.write();
        // Whoever wakes up waits for the lock.
        self.names.changed.notify_one();
        directory
    }

    /// For the owner.
    pub(crate) fn summary_mut(&self) -> RwLockWriteGuard<'_, Summary> {
        self.summary.write()
    }
}

impl Summary {
    pub(crate) fn count(&mut self, tables: &Tables) {
        let counts = Table::ALL.map(|table| (table, tables.len(table)));
        self.entries.extend(counts);
    }

    /// Copies the current state of the tables.
    pub(crate) fn update(
        &mut self,
        tables: &Tables,
        underlay_routes: &BTreeMap<IpAddr, UnderlayRoute>,
        configured: Encap,
    ) {
        self.count(tables);
        // The table also contains the probes' addresses, and subnets, which match unassigned addresses.
        let blocks = tables.blocks.iter();
        let of_nodes =
            blocks.filter(|((vni, _), route)| *vni != Vni::PROBES && route.peer != PeerId::NOBODY);
        self.blocks = of_nodes.count();
        self.mtus = tables
            .networks
            .iter()
            .map(|(vni, entry)| (*vni, entry.mtu))
            .collect();
        self.lans = tables.lans.keys().copied().collect();
        self.underlay_routes.clone_from(underlay_routes);
        let peers = tables.peers.iter();
        self.peer_ids = peers.map(|(number, peer)| (peer.remote, *number)).collect();
        let is_native = tables
            .peers
            .values()
            .any(|peer| peer.encap == Encap::Native);
        self.encap = match configured {
            Encap::Native | Encap::Auto if is_native || tables.peers.is_empty() => Encap::Native,
            Encap::Native | Encap::Auto | Encap::Device => Encap::Device,
        };
    }
}
