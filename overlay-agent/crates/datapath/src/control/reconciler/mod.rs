//! The only writer of the kernel's tables, hooks and devices.
//!
//! The same code makes the first sync and repairs: it compares what the kernel holds with the plan, and
//! writes the differences in a safe order.

mod captures;
mod desired;
mod endpoint;
mod gateway;
mod guard;
mod listeners;
mod policies;
mod publish;
mod repair;
mod services;
#[cfg(test)]
mod tests;
mod xdp;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

pub use captures::Captures;
use ipnet::IpNet;
use overlay_model::{
    Attachment, Desired, DirectPath, Encap, Exact, Forwarded, NamespaceEntry, OverlayAddress,
    PeerId, PortKey, TransitPools, UnderlayRoute, chain,
};
pub use policies::OpenConnections;
pub use services::{BackendCleanup, Ended};
use tracing::error;
use xdp::XdpState;
pub use xdp::XdpStatus;

use super::{
    Balancer, Change, Datapath, Expected, Gateway, Hook, HostNetwork, Key, OperationError,
    OperationErrorKind, Program, Row, SocketCall, Table, Tables, Underlay, UnderlayDevice, changes,
    numbers,
    planner::{self, Facts, Listeners, probes::ProbeEndpoint},
    policy::Policies,
};

/// What the reconciler works with.
#[derive(Debug)]
pub struct Dependencies<D, U, P> {
    pub datapath: D,
    pub underlay: U,
    pub host_network: P,
}

/// Owns the [`Dependencies`], and tracks the state that it has written through them.
#[derive(Debug)]
pub struct Reconciler<D, U, P> {
    datapath: D,
    underlay: U,
    host_network: P,
    desired: Arc<Desired>,
    /// Single addresses whose block's route is wrong or incomplete for them.
    exact: Arc<BTreeMap<OverlayAddress, Exact>>,
    encap: Encap,
    numbers: BTreeMap<IpAddr, PeerId>,
    underlay_routes: BTreeMap<IpAddr, UnderlayRoute>,
    own_device: Option<UnderlayDevice>,
    own_addresses: BTreeMap<IpAddr, u32>,
    own_ranges: BTreeSet<IpNet>,
    client_devices: Vec<UnderlayDevice>,
    probes: Vec<ProbeEndpoint>,
    /// Ports that are reserved on the host.
    held_ports: BTreeMap<PortKey, publish::Holder>,
    /// Ports that another process has, with the reason.
    refused_ports: BTreeMap<PortKey, String>,
    /// Entries that were left out because their tables are full. No other entry needs them.
    omitted_entries: BTreeSet<Key>,
    /// What the tables hold; `None` while that is unknown, after a write failed.
    applied: Option<Tables>,
    /// Services, and what of them is in the tables.
    balancer: Balancer,
    listeners: Listeners,
    captures: Captures,
    policies: Policies,
    open_connections: Option<Box<dyn OpenConnections>>,
    /// Whether the tables were ever read.
    has_synced: bool,
    /// Backends that were removed and are not reported yet.
    ended: Vec<Ended>,
    /// What is attached.
    hooks: BTreeSet<Hook>,
    tunnel: u32,
    /// The pools of transit addresses; empty without a gateway.
    pools: TransitPools,
    gateway: Option<Gateway>,
    /// The MTU with which it was made, or should have been.
    gateway_mtu: Option<u32>,
    /// What the gateway was last set up with.
    forwarded: Forwarded,
    /// Whether the tables may have changed since that was planned.
    is_forwarded_stale: bool,
    /// For IPv4 and IPv6.
    direct: [DirectPath; 2],
    /// Whether the host forwards no client of a published port.
    are_ports_closed: bool,
    /// Why there is no gateway although there should be one.
    gateway_error: Option<String>,
    sockets: Sockets,
    xdp: XdpState,
}

/// Whether sockets are balanced, which depends on the configuration and the kernel.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Sockets {
    pub are_balanced: bool,
    /// The cookie of the host's own namespace, if its sockets are.
    pub host: Option<u64>,
}

impl<D: Datapath, U: Underlay, P: HostNetwork> Reconciler<D, U, P> {
    /// Nothing is read or written before [`Self::sync`]. `tunnel` is the vxlan
    /// device for which the programs were loaded.
    pub fn new(
        dependencies: Dependencies<D, U, P>,
        desired: impl Into<Arc<Desired>>,
        encap: Encap,
        tunnel: u32,
    ) -> Self {
        Self {
            datapath: dependencies.datapath,
            underlay: dependencies.underlay,
            host_network: dependencies.host_network,
            desired: desired.into(),
            exact: Arc::default(),
            encap,
            numbers: BTreeMap::new(),
            underlay_routes: BTreeMap::new(),
            own_device: None,
            own_addresses: BTreeMap::new(),
            own_ranges: BTreeSet::new(),
            client_devices: Vec::new(),
            probes: Vec::new(),
            held_ports: BTreeMap::new(),
            refused_ports: BTreeMap::new(),
            omitted_entries: BTreeSet::new(),
            applied: None,
            balancer: Balancer::default(),
            listeners: Listeners::default(),
            captures: Captures::default(),
            policies: Policies::default(),
            open_connections: None,
            has_synced: false,
            ended: Vec::new(),
            hooks: BTreeSet::new(),
            tunnel,
            pools: TransitPools::default(),
            gateway: None,
            gateway_mtu: None,
            forwarded: Forwarded::default(),
            is_forwarded_stale: true,
            direct: [DirectPath::Open; 2],
            are_ports_closed: false,
            gateway_error: None,
            sockets: Sockets::default(),
            xdp: XdpState::default(),
        }
    }

    #[must_use]
    pub fn with_transit_pools(mut self, pools: TransitPools) -> Self {
        self.pools = pools;
        self
    }

    #[must_use]
    pub fn with_sockets(self, sockets: Sockets) -> Self {
        Self { sockets, ..self }
    }

    /// Takes the endpoints of the probes. Returns whether they differ, so that [`Self::sync`] is due.
    pub fn set_probes(&mut self, probes: &[ProbeEndpoint]) -> bool {
        std::mem::replace(&mut self.probes, probes.to_vec()) != probes
    }

    pub fn desired(&self) -> &Arc<Desired> {
        &self.desired
    }

    /// The location of a single address that no block of its node covers, or only incompletely.
    pub fn exact(&self, place: OverlayAddress) -> Option<Exact> {
        self.exact.get(&place).copied()
    }

    /// The underlay routes to the other nodes, by underlay address.
    pub fn underlay_routes(&self) -> &BTreeMap<IpAddr, UnderlayRoute> {
        &self.underlay_routes
    }

    /// What the tables hold, if that is known.
    pub fn tables(&self) -> Option<&Tables> {
        self.applied.as_ref()
    }

    /// Tables and hooks. Writing to them behind the reconciler's back is drift.
    pub fn datapath(&mut self) -> &mut D {
        &mut self.datapath
    }

    pub fn host_network(&mut self) -> &mut P {
        &mut self.host_network
    }

    pub fn tunnel(&self) -> u32 {
        self.tunnel
    }

    /// Whether this is the vxlan device, or a device that the gateway or the probes use.
    pub fn is_own_device(&self, ifindex: u32) -> bool {
        let is_end = |gateway: Gateway| {
            [gateway.near, gateway.far].contains(&ifindex)
                || [gateway.dns, gateway.bridge].contains(&Some(ifindex))
        };
        ifindex == self.tunnel
            || self.gateway.is_some_and(is_end)
            || self.probes.iter().any(|probe| probe.ifindex == ifindex)
    }

    /// What the kernel should hold now, to be compared elsewhere.
    pub fn expected(&self) -> Option<Expected> {
        let tables = self.applied.clone()?;
        let hooks = self.hooks.clone();
        Some(Expected { tables, hooks })
    }

    /// Makes the kernel hold what the cluster and these endpoints ask for; returns how many entries
    /// and hooks were changed. A failure leaves the rest to the next call, which starts from what
    /// the kernel really holds.
    pub fn sync<'a>(
        &mut self,
        attachments: impl IntoIterator<Item = &'a Attachment> + Clone,
    ) -> Result<usize, OperationError> {
        let known = self.applied.take();
        let is_known = known.is_some();
        let actual = match known {
            Some(tables) => tables,
            None => Tables::read(&self.datapath)?,
        };
        self.number(&actual);
        self.read_underlay()?;
        self.listeners.set_endpoints(attachments.clone());
        if !std::mem::replace(&mut self.has_synced, true) {
            self.policies.inherit(&actual);
        }
        attachments
            .clone()
            .into_iter()
            .for_each(|it| self.plan_policy(it));
        self.policies.touch_all(&actual);
        let host = self.sockets.host;
        let desired = planner::local_tables(attachments.clone(), self.pools)
            .with_rows(host.map(|cookie| Row::Namespace(cookie, NamespaceEntry::HOST)))
            .with_rows(self.probes.iter().flat_map(|probe| probe.rows()))
            .with_policies_of(&actual)
            .with_remote_of(&planner::remote_tables(self.facts()));
        let desired = if is_known {
            desired
                .with_services_of(&actual)
                .with_published(self.balancer.ports())
        } else {
            self.balancer.adopt(&actual);
            let update = self.balancer.plan_all(&self.numbers);
            desired.with_rows(update.rows)
        };
        let written = self.apply(&actual, desired)?;
        self.balancer.commit();
        let attached = self.attach_hooks(&self.wanted_hooks(attachments.clone()), Stale::Listed)?;
        Ok(written + attached + self.write_policies(attachments)?)
    }

    /// Reads the underlay again and applies its changes. Routes to containers stay as they are.
    pub fn refresh(&mut self) -> Result<usize, OperationError> {
        self.read_underlay()?;
        let Some(actual) = self.applied.take() else {
            return Ok(0);
        };
        let underlay = planner::underlay_tables(self.facts());
        let desired = actual.clone().with_underlay_of(&underlay);
        let desired = desired.with_published(self.balancer.ports());
        let written = self.apply(&actual, desired)?;
        Ok(written + self.attach_to_underlay()?)
    }

    fn attach_to_underlay(&mut self) -> Result<usize, OperationError> {
        let mut hooks: BTreeSet<Hook> = self.hooks.iter().copied().collect();
        hooks.retain(|hook| match hook.program {
            Program::FromUnderlay
            | Program::FromLayer3
            | Program::ToUnderlay
            | Program::XdpUnderlay => false,
            Program::FromContainer
            | Program::FromTunnel
            | Program::FromHost
            | Program::FromDns
            | Program::ToContainer
            | Program::FromBridged
            | Program::ToBridged
            | Program::Socket(_) => true,
        });
        hooks.extend(planner::underlay_hooks(self.facts()));
        hooks.extend(self.egress_hooks());
        hooks.extend(self.gateway_hooks());
        hooks.extend(self.xdp_hooks());
        self.attach_hooks(&hooks, Stale::Remembered)
    }

    /// The largest packet inside a network for which no other size was chosen, bytes.
    pub fn inner_mtu(&self, is_encrypted: bool) -> u32 {
        self.facts().inner_mtu(is_encrypted)
    }

    fn facts(&self) -> Facts<'_> {
        Facts {
            desired: &self.desired,
            exact: &self.exact,
            encap: self.encap,
            numbers: &self.numbers,
            underlay_routes: &self.underlay_routes,
            own_device: self.own_device,
            own_addresses: &self.own_addresses,
            own_ranges: &self.own_ranges,
            client_devices: &self.client_devices,
            has_probes: !self.probes.is_empty(),
        }
    }

    /// Keeps the numbers that peers have in the tables.
    fn number(&mut self, actual: &Tables) {
        let known = actual
            .peers
            .iter()
            .map(|(id, peer)| (peer.remote, *id))
            .collect();
        let others = self.desired.others().map(|node| node.address);
        self.numbers = numbers::assign(&known, others);
    }

    fn read_underlay(&mut self) -> Result<(), OperationError> {
        let own = self.desired.this;
        self.own_device = self.underlay.device_of(own)?;
        self.own_addresses = self.underlay.own_addresses()?;
        self.own_ranges = self.underlay.own_ranges(&self.own_addresses)?;
        self.client_devices = self.underlay.client_devices()?;
        self.underlay_routes = self
            .underlay
            .underlay_routes(own, &mut self.numbers.keys().copied())?;
        Ok(())
    }

    /// Writes all differences. `applied` stays unknown unless all of them are written.
    fn apply(&mut self, actual: &Tables, mut desired: Tables) -> Result<usize, OperationError> {
        let mut count = 0;
        self.is_forwarded_stale = true;
        self.hold_wanted(actual, &mut desired);
        let mtu = planner::gateway_mtu(&desired.networks);
        if self.gateway_mtu != Some(mtu) {
            if self.gateway.is_none() {
                self.forwarded = self.to_forward(&desired);
            }
            self.update_gateway(mtu);
        }
        desired.set_node(self.node_entry());
        desired.mark_balanced();
        self.mark_ways(&mut desired);
        self.plan_listeners(actual, &mut desired);
        count += self.guard(&desired)?;
        for change in changes(actual, &desired) {
            count += usize::from(self.write_unless_full(&change)?);
            self.note_removed(actual, &change);
        }
        for key in &self.omitted_entries {
            desired.record(&Change::Remove(*key));
        }
        self.release_unwanted(&desired);
        self.applied = Some(desired);
        Ok(count)
    }

    /// Writes a change, but leaves out a virtual address, a listener or what belongs to a port or a rule if its table is
    /// full; false if it did. Other services need not wait for these.
    fn write_unless_full(&mut self, change: &Change) -> Result<bool, OperationError> {
        let key = change.key();
        match self.write(change) {
            Err(error)
                if error.kind == OperationErrorKind::Full
                    && matches!(
                        key,
                        Key::Vip(_)
                            | Key::Port(_)
                            | Key::PortRange(_)
                            | Key::Client(_)
                            | Key::Listener(_)
                            | Key::Ports(_)
                            | Key::Rule(_)
                            | Key::Identity(_)
                            | Key::Holder(_)
                    ) =>
            {
                if self.omitted_entries.is_empty() {
                    error!(
                        error = chain(&error),
                        "a service, a multicast group or what a rule allows is unavailable on this node"
                    );
                }
                self.omitted_entries.insert(key);
                Ok(false)
            }
            written => {
                self.omitted_entries.remove(&key);
                written.map(|()| true)
            }
        }
    }

    /// How many entries were left out of each table because it is full.
    pub fn omitted_entries(&self) -> BTreeMap<Table, usize> {
        let mut counts = BTreeMap::new();
        for key in &self.omitted_entries {
            *counts.entry(key.table()).or_default() += 1;
        }
        counts
    }

    fn write(&mut self, change: &Change) -> Result<(), OperationError> {
        self.is_forwarded_stale = true;
        match change {
            Change::Put(row) => self.datapath.put(row),
            Change::Remove(key) => self.datapath.remove(key),
        }
    }

    fn wanted_hooks<'a>(
        &self,
        attachments: impl IntoIterator<Item = &'a Attachment>,
    ) -> BTreeSet<Hook> {
        let mut hooks = planner::underlay_hooks(self.facts());
        hooks.extend(self.egress_hooks());
        hooks.extend(self.xdp_hooks());
        hooks.insert(Hook {
            program: Program::FromTunnel,
            ifindex: self.tunnel,
        });
        hooks.extend(attachments.into_iter().map(endpoint::hook));
        hooks.extend(self.probes.iter().map(|probe| Hook {
            program: Program::FromContainer,
            ifindex: probe.ifindex,
        }));
        hooks.extend(self.policies.interfaces().map(policies::hook));
        hooks.extend(
            self.policies
                .bridge_ports()
                .flat_map(policies::bridge_hooks),
        );
        hooks.extend(self.gateway_hooks());
        if self.sockets.are_balanced {
            hooks.extend(SocketCall::ALL.map(Hook::of_sockets));
        }
        hooks
    }

    /// Attaches what is wanted and not attached yet, and detaches the rest. A device that disappeared meanwhile is
    /// skipped: its removal is handled separately.
    fn attach_hooks(
        &mut self,
        wanted: &BTreeSet<Hook>,
        stale: Stale,
    ) -> Result<usize, OperationError> {
        let mut count = 0;
        let attached = match stale {
            Stale::Listed => self.datapath.hooks()?,
            Stale::Remembered => self.hooks.iter().copied().collect(),
        };
        for hook in wanted.difference(&self.hooks.clone()) {
            match self.datapath.attach(*hook) {
                Ok(()) => {
                    self.hooks.insert(*hook);
                    count += 1;
                }
                Err(error) if error.kind == OperationErrorKind::Gone => {}
                Err(error) if hook.program == Program::XdpUnderlay => {
                    self.disable_xdp(*hook, &error);
                }
                Err(error) => return Err(error),
            }
        }
        for hook in attached {
            if !wanted.contains(&hook) {
                self.datapath.detach(hook)?;
                self.hooks.remove(&hook);
                count += 1;
            }
        }
        self.follow_xdp_outputs()?;
        Ok(count)
    }
}

/// Where to look for attachments that are not wanted.
#[derive(Clone, Copy, Debug)]
enum Stale {
    /// Among all that this or an earlier agent made.
    Listed,
    /// Among those that this agent knows of.
    Remembered,
}
