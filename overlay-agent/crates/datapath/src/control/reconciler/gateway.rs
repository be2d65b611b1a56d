//! The gateway to the outside: its devices, and its entry in the tables. Everything else works without it.

use std::collections::BTreeSet;

use overlay_model::{Attachment, NodeEntry, PortKey, TransitPools, chain};

use super::{
    Change, Datapath, Gateway, Hook, OperationError, Plumbing, Program, Reconciler, Underlay,
    planner,
};
use crate::control::{Key, Repair, Row, Tables};

impl<D: Datapath, U: Underlay, P: Plumbing> Reconciler<D, U, P> {
    /// Why there is no gateway although there should be one.
    pub fn gateway_error(&self) -> Option<&str> {
        self.gateway_error.as_deref()
    }

    pub fn gateway(&self) -> Option<Gateway> {
        self.gateway
    }

    /// The pools of transit addresses; empty without a gateway.
    pub fn transit_pools(&self) -> TransitPools {
        self.pools
    }

    /// Gives all endpoints transit addresses of other pools; returns how many entries and hooks were changed. A failure
    /// leaves the rest to the next audit.
    pub fn move_transit<'a>(
        &mut self,
        pools: TransitPools,
        attachments: impl IntoIterator<Item = &'a Attachment> + Clone,
    ) -> Result<usize, OperationError> {
        self.pools = pools;
        // The gateway needs other routes.
        self.gateway_mtu = None;
        self.sync(attachments)
    }

    /// Makes sure that the gateway exists; returns what had to be done. Without it, packets for the outside are
    /// dropped at the containers.
    pub(super) fn update_gateway(&mut self, mtu: u32) -> Vec<Repair> {
        self.gateway_mtu = Some(mtu);
        match self.plumbing.ensure_gateway(mtu, &self.port_targets) {
            Ok((gateway, repairs)) => {
                self.gateway = gateway;
                self.gateway_error = None;
                repairs
            }
            Err(error) => {
                self.gateway = None;
                self.report(&error);
                Vec::new()
            }
        }
    }

    /// Warns about a new error; every audit tries again.
    fn report(&mut self, error: &OperationError) {
        let message = chain(error);
        if self.gateway_error.as_ref() != Some(&message) {
            tracing::warn!(
                error = message,
                "could not set up outside access for containers; will retry at the next audit"
            );
        }
        self.gateway_error = Some(message);
    }

    /// This node's entry for the programs.
    pub(super) fn node_entry(&self) -> Option<NodeEntry> {
        let ingress = self.desired.ingress;
        let Some(gateway) = self.gateway else {
            let alone = NodeEntry {
                ingress,
                ..NodeEntry::default()
            };
            return ingress.map(|_| alone);
        };
        Some(NodeEntry {
            gateway_ifindex: gateway.far,
            gateway_near: gateway.near,
            gateway_mac: Some(gateway.mac),
            gateway_mtu: self.gateway_mtu.unwrap_or_default(),
            checks: gateway.checks,
            dns_ifindex: gateway.dns.unwrap_or_default(),
            ingress,
        })
    }

    /// The hooks at the gateway's near end: for the host's packets to its containers, and for packets of containers
    /// to the host, which are outside clients at published ports. Another one is for answers of the DNS server.
    pub(super) fn gateway_hooks(&self) -> BTreeSet<Hook> {
        let Some(gateway) = self.gateway else {
            return BTreeSet::new();
        };
        let near =
            [Program::FromHost, Program::FromUnderlay].map(|program| (program, gateway.near));
        let dns = gateway.dns.map(|ifindex| (Program::FromDns, ifindex));
        let hooks = near.into_iter().chain(dns);
        hooks
            .map(|(program, ifindex)| Hook { program, ifindex })
            .collect()
    }

    /// Adapts the gateway to the host's forward rules.
    pub fn follow_firewall(&mut self) -> Result<(), OperationError> {
        self.repair_gateway(&mut Vec::new())
    }

    /// Lets the host's forward rules see the ports of tasks, if they see anything and these have changed.
    pub fn follow_ports(&mut self) -> Result<(), OperationError> {
        let checks = |gateway: Gateway| gateway.checks.contains(&true);
        let Some(tables) = self
            .applied
            .as_ref()
            .filter(|_| self.gateway.is_some_and(checks))
        else {
            return Ok(());
        };
        if port_targets(tables).eq(self.port_targets.iter().map(|(key, port)| (*key, *port))) {
            return Ok(());
        }
        self.follow_firewall()
    }

    /// Repairs the gateway, and updates everything that depends on it.
    pub(super) fn repair_gateway(
        &mut self,
        repairs: &mut Vec<Repair>,
    ) -> Result<(), OperationError> {
        let Some(tables) = &self.applied else {
            return Ok(());
        };
        let mtu = planner::gateway_mtu(&tables.networks);
        let current = tables.get(&Key::Node(()));
        self.port_targets = port_targets(tables).collect();
        let before = self.gateway_hooks();
        repairs.extend(self.update_gateway(mtu));
        let row = self.node_entry().map(|entry| Row::Node((), entry));
        if row != current {
            let change = row.map_or(Change::Remove(Key::Node(())), Change::Put);
            self.write(&change)?;
            self.record(&change);
        }
        let wanted = self.gateway_hooks();
        for hook in before.difference(&wanted) {
            if self.hooks.remove(hook) {
                self.datapath.detach(*hook)?;
            }
        }
        for hook in wanted {
            if self.hooks.insert(hook) {
                self.attach_or_forget(hook)?;
            }
        }
        Ok(())
    }
}

/// Docker's routing mesh shows the host's rules the published port, and so does ours.
pub(super) fn port_targets(tables: &Tables) -> impl Iterator<Item = (PortKey, u16)> {
    let ports = tables.ports.iter();
    let translated = ports.filter(|(key, entry)| entry.is_host && entry.target != key.port);
    translated.map(|(key, entry)| (*key, entry.target))
}
