//! State that the owner shares with the rest of the agent. Only the owner writes; readers hold a lock just long
//! enough to copy what they need, never across an await.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
    time::{Duration, Instant},
};

use overlay_api::types::{AuditSummary, EncryptionStatus};
use overlay_config::Settings;
use overlay_datapath::{
    bpf::{Features, Pins},
    control::{Table, Tables, XdpStatus},
};
use overlay_kernel::netlink::Namespace;
use overlay_model::{Desired, Encap, PeerId, TransitPools, UnderlayRoute, Vni};

use super::{
    directory::Directory, drain::DrainCounts, flows::FlowCounts, names::Names,
    task_states::TaskStates,
};

/// How long this node does without spare addresses after the managers had none.
const SCARCE: Duration = Duration::from_secs(15);

/// State for every part of the agent.
#[derive(Debug)]
pub(super) struct Shared {
    /// The configuration.
    pub(super) settings: Settings,
    /// What the kernel can do.
    pub(super) features: Features,
    /// Where maps and programs are pinned.
    pub(super) pins: Pins,
    /// When the agent started.
    pub(super) started: Instant,
    /// DNS names of containers.
    pub(super) names: Arc<Names>,
    /// The namespace in which the DNS server has its sockets for containers; `None`: in the host's own.
    pub(super) dns_namespace: Option<Arc<Namespace>>,
    /// Announced states of this node's tasks.
    pub(super) task_states: Arc<TaskStates>,
    /// Number of flows. Written by the task that sweeps them.
    pub(super) flows: FlowCounts,
    /// What became of the connections of draining tasks.
    pub(super) drained: DrainCounts,
    /// Networks for which the managers had no addresses to spare, and when.
    scarce_leases: Mutex<BTreeMap<Vni, Instant>>,
    desired: RwLock<Arc<Desired>>,
    directory: RwLock<Directory>,
    summary: RwLock<Summary>,
    encryption: RwLock<Option<EncryptionStatus>>,
}

/// The state of the tables, in numbers.
#[derive(Clone, Debug, Default)]
pub(super) struct Summary {
    /// The vxlan device.
    pub(super) tunnel: u32,
    /// Entries of each table.
    pub(super) entries: BTreeMap<Table, usize>,
    /// Number of entries that found no room, for each table.
    pub(super) entries_without_room: BTreeMap<Table, usize>,
    /// Largest layer-3 packet inside each network, bytes.
    pub(super) mtus: BTreeMap<Vni, u32>,
    /// The MTU for networks without a configured one, also for networks that do not exist here.
    pub(super) inner_mtu: u32,
    /// The same for encrypted networks.
    pub(super) encrypted_mtu: u32,
    /// The underlay routes to the other nodes, by underlay address.
    pub(super) underlay_routes: BTreeMap<IpAddr, UnderlayRoute>,
    /// The numbers of the other nodes in the tables, by underlay address.
    pub(super) numbers: BTreeMap<IpAddr, PeerId>,
    /// The pools of transit addresses; empty without outside access.
    pub(super) transit_pools: TransitPools,
    /// How packets to most peers are encapsulated.
    pub(super) encap: Encap,
    /// How long the first programming took.
    pub(super) programmed: Duration,
    /// Why the gateway is missing although it is enabled.
    pub(super) gateway_error: Option<String>,
    /// Published ports that are not answered here, each with the reason.
    pub(super) refused_ports: Vec<String>,
    /// Where packets for published ports are balanced first: driver (XDP) or kernel.
    pub(super) early: XdpStatus,
    /// What audits found.
    pub(super) audit: AuditSummary,
}

impl Shared {
    /// This node's name, which may change while the agent runs.
    pub(super) fn node_name(&self) -> String {
        let own = self.desired().this_node().map(|node| node.name.clone());
        own.unwrap_or_else(|| self.settings.node.clone())
    }

    /// The state at the start of the agent.
    pub(super) fn new(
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
            task_states: Arc::default(),
            flows: FlowCounts::default(),
            drained: DrainCounts::default(),
            scarce_leases: Mutex::default(),
            desired: RwLock::new(desired),
            directory: RwLock::default(),
            summary: RwLock::default(),
            encryption: RwLock::default(),
        }
    }

    /// The present desired state of the cluster.
    pub(super) fn desired(&self) -> Arc<Desired> {
        let desired = self.desired.read();
        Arc::clone(&desired.unwrap_or_else(PoisonError::into_inner))
    }

    /// For the owner.
    pub(super) fn set_desired(&self, desired: Arc<Desired>) {
        let mut present = self.desired.write().unwrap_or_else(PoisonError::into_inner);
        *present = desired;
    }

    /// The managers had no addresses of a network to spare, or did not answer in time.
    pub(super) fn note_scarce_leases(&self, vni: Vni) {
        let scarce = self.scarce_leases.lock();
        let mut scarce = scarce.unwrap_or_else(PoisonError::into_inner);
        scarce.insert(vni, Instant::now());
    }

    /// Whether that was not long ago.
    pub(super) fn has_scarce_leases(&self, vni: Vni) -> bool {
        let scarce = self.scarce_leases.lock();
        let scarce = scarce.unwrap_or_else(PoisonError::into_inner);
        let since = scarce.get(&vni).map(Instant::elapsed);
        since.is_some_and(|since| since < SCARCE)
    }

    /// Whether services are balanced once for each socket.
    pub(super) fn balances_sockets(&self) -> bool {
        self.settings.services.socket_lb && self.features.sockets.is_some()
    }

    /// The endpoints of this node.
    pub(super) fn directory(&self) -> RwLockReadGuard<'_, Directory> {
        self.directory
            .read()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// The state of the tables.
    pub(super) fn summary(&self) -> RwLockReadGuard<'_, Summary> {
        self.summary.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// The pools of transit addresses; `None` without outside access.
    pub(super) fn transit_pools(&self) -> Option<TransitPools> {
        let is_enabled = self.settings.outside.enabled;
        is_enabled.then(|| self.summary().transit_pools)
    }

    /// The status of encryption; `None` outside a swarm.
    pub(super) fn encryption(&self) -> Option<EncryptionStatus> {
        let encryption = self.encryption.read();
        encryption.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// For the task that encrypts.
    pub(super) fn set_encryption(&self, status: EncryptionStatus) {
        let present = self.encryption.write();
        *present.unwrap_or_else(PoisonError::into_inner) = Some(status);
    }

    /// For the owner.
    pub(super) fn directory_mut(&self) -> RwLockWriteGuard<'_, Directory> {
        self.directory
            .write()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// For the owner.
    pub(super) fn summary_mut(&self) -> RwLockWriteGuard<'_, Summary> {
        self.summary.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Summary {
    /// Takes over what the tables hold now.
    pub(super) fn follow(
        &mut self,
        tables: &Tables,
        underlay_routes: &BTreeMap<IpAddr, UnderlayRoute>,
        configured: Encap,
    ) {
        self.entries = Table::ALL
            .into_iter()
            .map(|table| (table, tables.len(table)))
            .collect();
        // The table also has subnets, for addresses that nobody has.
        let blocks = tables.blocks.values();
        let of_nodes = blocks.filter(|route| route.peer != PeerId::NOBODY).count();
        self.entries.insert(Table::Block, of_nodes);
        self.mtus = tables
            .networks
            .iter()
            .map(|(vni, entry)| (*vni, entry.mtu))
            .collect();
        self.underlay_routes.clone_from(underlay_routes);
        let peers = tables.peers.iter();
        self.numbers = peers.map(|(number, peer)| (peer.remote, *number)).collect();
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
