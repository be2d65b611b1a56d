//! Keeps policies in the tables. An endpoint's entry in [`Table::Policy`](super::Table::Policy) is the switch: it is
//! written after everything else that its policy needs, and removed before.

use std::{collections::BTreeSet, fmt, sync::Arc};

use ipnet::IpNet;
use overlay_model::{
    Attachment, Desired, InterfaceEntry, Network, OverlayAddress, ServiceId, Vni, policy,
};

use super::{
    Change, Datapath, Hook, HostNetwork, Key, OperationError, OperationErrorKind, Program,
    Reconciler, Row, Tables, Underlay,
};
use crate::control::policy::{IdentityChanges, Policies};

/// Tells the programs of the connections that an endpoint has opened or accepted before it had a policy.
pub trait OpenConnections: fmt::Debug + Send {
    fn register(&mut self, endpoint: &Attachment, network: &Network);
}

pub(super) fn hook(ifindex: u32) -> Hook {
    Hook {
        program: Program::ToContainer,
        ifindex,
    }
}

/// Both directions of a port of Docker's bridge.
pub(super) fn bridge_hooks(ifindex: u32) -> [Hook; 2] {
    [Program::FromBridged, Program::ToBridged].map(|program| Hook { program, ifindex })
}

/// The networks whose policies differ.
pub(super) fn changed_networks(before: &Desired, after: &Desired) -> BTreeSet<Vni> {
    let of = |desired: &Desired| -> BTreeSet<(Vni, [Option<String>; 3])> {
        let networks = desired.networks.iter();
        let networks = networks.filter(|known| policy::is_in_options(&known.options));
        networks
            .map(|known| {
                (
                    known.network.vni,
                    policy::OPTIONS.map(|it| known.options.get(it).cloned()),
                )
            })
            .collect()
    };
    of(before)
        .symmetric_difference(&of(after))
        .map(|(vni, _)| *vni)
        .collect()
}

impl<D: Datapath, U: Underlay, P: HostNetwork> Reconciler<D, U, P> {
    #[must_use]
    pub fn with_open_connections(mut self, connections: Box<dyn OpenConnections>) -> Self {
        self.open_connections = Some(connections);
        self
    }

    /// Has the frames of this node's endpoints carry their stamps. Only other agents can read these.
    #[must_use]
    pub fn with_stamps(mut self, has_stamps: bool, has_balanced_sockets: bool) -> Self {
        self.policies.has_balanced_sockets = has_balanced_sockets;
        self.policies.has_stamps = has_stamps;
        self
    }

    pub fn policies(&self) -> &Policies {
        &self.policies
    }

    /// Whether the programs see the packets of a port of Docker's bridge.
    pub fn watches_bridge_port(&self, ifindex: u32) -> bool {
        bridge_hooks(ifindex)
            .iter()
            .all(|it| self.hooks.contains(it))
    }

    /// Takes over the names of other nodes' endpoints and of services. Returns the services that have changed, and
    /// whether all was written.
    pub fn identify(
        &mut self,
        changes: IdentityChanges,
    ) -> (BTreeSet<ServiceId>, Result<usize, OperationError>) {
        let services = self.policies.identify(changes);
        (services, self.write_policies([]))
    }

    /// Removes the names that only the previous agent has heard of, `except` in these blocks.
    pub fn forget_inherited_names(
        &mut self,
        except: &BTreeSet<(Vni, IpNet)>,
    ) -> Result<usize, OperationError> {
        self.policies.forget_inherited(except);
        self.write_policies([])
    }

    /// Takes over the rules and names of connected endpoints.
    pub fn update_policies<'a>(
        &mut self,
        attachments: impl IntoIterator<Item = &'a Attachment> + Clone,
    ) -> Result<usize, OperationError> {
        attachments
            .clone()
            .into_iter()
            .for_each(|it| self.plan_policy(it));
        self.write_policies(attachments)
    }

    pub(super) fn plan_policy(&mut self, attachment: &Attachment) {
        let network = self.desired.network_by_vni(attachment.vni);
        self.policies.set_endpoint(attachment, network);
    }

    /// Writes what was planned. `running`: the endpoints that may get their first policy, and have connections. After a
    /// failure, the next audit compares everything.
    pub(super) fn write_policies<'a>(
        &mut self,
        running: impl IntoIterator<Item = &'a Attachment>,
    ) -> Result<usize, OperationError> {
        let changes = self.policies.take_changes(self.applied.as_ref());
        let written = self.write_in_order(&changes, running);
        if written.is_err() {
            self.applied = None;
        }
        written.map(|()| changes.len())
    }

    fn write_in_order<'a>(
        &mut self,
        changes: &[Change],
        running: impl IntoIterator<Item = &'a Attachment>,
    ) -> Result<(), OperationError> {
        let mut first = BTreeSet::new();
        for change in changes {
            if let Change::Put(Row::Policy(ifindex, _)) = *change
                && self.stored(&change.key())?.is_none()
            {
                first.insert(ifindex);
            } else if let Change::Put(Row::BridgePort(_, entry)) = *change
                && self.policies.has(entry.endpoint)
            {
                // The connections at that port are new to this endpoint.
                first.insert(entry.endpoint);
            }
        }
        let running = running
            .into_iter()
            .filter(|it| first.contains(&it.host_ifindex));
        let running: Vec<&Attachment> = if first.is_empty() {
            Vec::new()
        } else {
            running.collect()
        };
        first
            .iter()
            .try_for_each(|ifindex| self.lead_through_policy(*ifindex))?;
        // Before, so that no packet is lost, and afterwards for the connections that were opened in between.
        self.register_connections(&running);
        for change in changes {
            if self.write_unless_full(change)? {
                self.record(change);
            }
            if let Change::Remove(Key::Policy(ifindex)) = *change {
                self.lead_through_policy(ifindex)?;
            }
        }
        // Last, so that the first packet finds its policy.
        changes
            .iter()
            .try_for_each(|it| self.follow_bridge_port(it))?;
        self.register_connections(&running);
        Ok(())
    }

    fn follow_bridge_port(&mut self, change: &Change) -> Result<(), OperationError> {
        let Key::BridgePort(ifindex) = change.key() else {
            return Ok(());
        };
        let is_wanted = matches!(change, Change::Put(_));
        for hook in bridge_hooks(ifindex) {
            if is_wanted && !self.hooks.contains(&hook) && self.attach_or_forget(hook)? {
                self.hooks.insert(hook);
            } else if !is_wanted && self.hooks.remove(&hook) {
                self.datapath.detach(hook)?;
            }
        }
        Ok(())
    }

    fn register_connections(&mut self, endpoints: &[&Attachment]) {
        for endpoint in endpoints {
            if let Some(connections) = &mut self.open_connections
                && let Some(known) = self.desired.network_by_vni(endpoint.vni)
            {
                connections.register(endpoint, &known.network);
            }
        }
    }

    /// Has the packets of an endpoint pass its policy if it has one, and not otherwise.
    fn lead_through_policy(&mut self, ifindex: u32) -> Result<(), OperationError> {
        let (hook, has_policy) = (hook(ifindex), self.policies.has(ifindex));
        if has_policy && !self.hooks.contains(&hook) {
            match self.datapath.attach(hook) {
                Ok(()) => drop(self.hooks.insert(hook)),
                Err(error) if error.kind == OperationErrorKind::Gone => {}
                Err(error) => return Err(error),
            }
        }
        if let Some(interface @ Row::Interface(_, entry)) = self.stored(&Key::Interface(ifindex))? {
            let vni = entry.vni;
            self.put(self.with_way(interface))?;
            for address in entry.ipv4.into_iter().chain(entry.ipv6) {
                if let Some(endpoint) =
                    self.stored(&Key::Endpoint(OverlayAddress { vni, address }))?
                {
                    self.put(self.with_way(endpoint))?;
                }
            }
        }
        if !has_policy && self.hooks.remove(&hook) {
            self.datapath.detach(hook)?;
        }
        Ok(())
    }

    /// A row of an endpoint, with the flags that say what its packets must pass.
    pub(super) fn with_way(&self, mut row: Row) -> Row {
        if let Row::Interface(ifindex, entry) = &mut row {
            *entry = self.marked(*ifindex, *entry);
        } else if let Row::Endpoint(_, entry) = &mut row {
            entry.passes_host_end = self.passes_host_end(entry.ifindex);
        }
        row
    }

    fn marked(&self, ifindex: u32, entry: InterfaceEntry) -> InterfaceEntry {
        let has_policy = self.policies.has(ifindex);
        let known = self.desired.network_by_vni(entry.vni);
        InterfaceEntry {
            gateway: known
                .and_then(|it| crate::control::planner::further_gateway(&it.network, entry.ipv4?)),
            has_policy,
            // Decrypted packets only lose their xfrm states at the host end.
            has_shortcut: has_policy && !entry.is_encrypted && !self.captures.include(ifindex),
            ..entry
        }
    }

    fn passes_host_end(&self, ifindex: u32) -> bool {
        self.policies.has(ifindex) || self.captures.include(ifindex)
    }

    /// Does [`Self::with_way`] to all rows.
    pub(super) fn mark_ways(&self, tables: &mut Tables) {
        for entry in Arc::make_mut(&mut tables.endpoints).values_mut() {
            entry.passes_host_end = self.passes_host_end(entry.ifindex);
        }
        let mut interfaces = tables.interfaces.iter();
        if interfaces.any(|(ifindex, entry)| *entry != self.marked(*ifindex, *entry)) {
            for (ifindex, entry) in Arc::make_mut(&mut tables.interfaces) {
                *entry = self.marked(*ifindex, *entry);
            }
        }
    }

    /// What the kernel holds under a key.
    pub(super) fn stored(&self, key: &Key) -> Result<Option<Row>, OperationError> {
        match &self.applied {
            Some(tables) => Ok(tables.get(key)),
            None => self.datapath.get(key),
        }
    }
}
