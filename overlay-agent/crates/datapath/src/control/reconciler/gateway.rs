//! The gateway to the outside: its devices, and its entry in the tables. Everything else works without it.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use overlay_model::{
    Attachment, DirectPath, Forwarded, NodeEntry, PortKey, RingSpan, TransitPools, chain,
};

use super::{
    Change, Datapath, Gateway, Hook, HostNetwork, OperationError, Program, Reconciler, Underlay,
    planner,
};
use crate::control::{Key, Repair, Row, Tables};

impl<D: Datapath, U: Underlay, P: HostNetwork> Reconciler<D, U, P> {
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
        let (before, bridge) = (std::mem::replace(&mut self.pools, pools), pools.bridge);
        if (TransitPools { bridge, ..before }) == pools {
            // No endpoint changes.
            let mut repairs = Vec::new();
            return self.repair_gateway(&mut repairs).map(|()| repairs.len());
        }
        // The gateway needs other routes.
        self.gateway_mtu = None;
        self.sync(attachments)
    }

    /// Makes sure that the gateway exists; returns what had to be done. Without it, packets for the outside are
    /// dropped at the containers.
    pub(super) fn update_gateway(&mut self, mtu: u32) -> Vec<Repair> {
        self.gateway_mtu = Some(mtu);
        match self.host_network.ensure_gateway(mtu, &self.forwarded) {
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
                may_redirect: self.may_redirect(),
                ..NodeEntry::default()
            };
            return ingress.map(|_| alone);
        };
        Some(NodeEntry {
            gateway_far: gateway.far,
            gateway_near: gateway.near,
            gateway_mac: Some(gateway.mac),
            front: match planner::front(self.pools, true) {
                IpAddr::V4(front) if !self.pools.are_legacy => Some(front),
                IpAddr::V4(_) | IpAddr::V6(_) => self.pools.sandbox(),
            },
            direct: self.direct,
            dns_ifindex: gateway.dns.unwrap_or_default(),
            ingress,
            may_redirect: self.may_redirect(),
        })
    }

    /// The hooks at the gateway's near end: for the host's packets to its containers, and for packets of containers
    /// to the host, which are outside clients at published ports. The far end gets the clients that the host has forwarded.
    /// Another hook is for answers of the DNS server.
    pub(super) fn gateway_hooks(&self) -> BTreeSet<Hook> {
        let Some(gateway) = self.gateway else {
            return BTreeSet::new();
        };
        let near =
            [Program::FromHost, Program::FromUnderlay].map(|program| (program, gateway.near));
        let dns = gateway.dns.map(|ifindex| (Program::FromDns, ifindex));
        let hooks = near
            .into_iter()
            .chain([(Program::FromUnderlay, gateway.far)])
            .chain(dns);
        hooks
            .map(|(program, ifindex)| Hook { program, ifindex })
            .collect()
    }

    pub fn forwarded(&self) -> &Forwarded {
        &self.forwarded
    }

    pub fn is_own_address(&self, address: IpAddr) -> bool {
        address.is_loopback()
            || self.own_addresses.contains_key(&address)
            || self.own_ranges.iter().any(|range| range.contains(&address))
    }

    /// For IPv4 and IPv6.
    pub fn direct(&self) -> [DirectPath; 2] {
        self.direct
    }

    pub fn set_direct(&mut self, direct: [DirectPath; 2]) -> Result<(), OperationError> {
        let before = std::mem::replace(&mut self.direct, direct);
        self.write_node().inspect_err(|_| self.direct = before)
    }

    pub fn are_ports_closed(&self) -> bool {
        self.are_ports_closed
    }

    /// Takes effect with [`Self::follow_ports`].
    pub fn set_ports_closed(&mut self, are_closed: bool) {
        self.is_forwarded_stale = true;
        self.are_ports_closed = are_closed;
    }

    /// Has the host forward the ports that are published now.
    pub fn follow_ports(&mut self) -> Result<(), OperationError> {
        if let (Some(tables), Some(_)) = (&self.applied, self.gateway) {
            // This runs after every command, and planning takes time for each task behind a port.
            if !self.is_forwarded_stale
                && self.forwarded.taken == self.unpublished_ports(tables)
                && self.forwarded.yielded == self.yielded_ports()
            {
                return Ok(());
            }
            let wanted = self.to_forward(tables);
            if wanted != self.forwarded {
                self.host_network.forward(&wanted)?;
                self.forwarded = wanted;
            }
            self.is_forwarded_stale = false;
        }
        Ok(())
    }

    pub(super) fn to_forward(&self, tables: &Tables) -> Forwarded {
        let open = if self.are_ports_closed {
            Forwarded::default()
        } else {
            planner::forwarded(tables)
        };
        Forwarded {
            yielded: self.yielded_ports(),
            taken: self.unpublished_ports(tables),
            has_direct_path: (self.direct.iter())
                .any(|it| matches!(it, DirectPath::All | DirectPath::DirectReturn)),
            has_ipv6: self.forwarded.has_ipv6
                || tables.networks.values().any(|it| it.gateway_ipv6.is_some())
                || (tables.ports.iter())
                    .any(|(key, it)| key.address.is_ipv6() && it.everywhere != RingSpan::default()),
            ..open
        }
    }

    fn unpublished_ports(&self, tables: &Tables) -> BTreeSet<PortKey> {
        let mut taken = self.taken_ports();
        taken.retain(|key| !tables.ports.contains_key(key));
        taken
    }

    fn yielded_ports(&self) -> BTreeSet<PortKey> {
        let families: [IpAddr; 2] = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
        let yielded = self.balancer.yielded();
        let yielded = yielded.flat_map(|port| planner::port_keys(port, families.into_iter()));
        yielded.collect()
    }

    pub(super) fn write_node(&mut self) -> Result<(), OperationError> {
        let row = self.node_entry().map(|entry| Row::Node((), entry));
        if self
            .applied
            .as_ref()
            .is_some_and(|tables| tables.get(&Key::Node(())) != row)
        {
            let change = row.map_or(Change::Remove(Key::Node(())), Change::Put);
            self.write(&change)?;
            self.record(&change);
        }
        Ok(())
    }

    /// Repairs the gateway, and updates everything that depends on it.
    pub fn repair_gateway(&mut self, repairs: &mut Vec<Repair>) -> Result<(), OperationError> {
        // Other ports are no drift. If this fails, all rules are written anew below.
        drop(self.follow_ports());
        let Some(tables) = &self.applied else {
            return Ok(());
        };
        let mtu = planner::gateway_mtu(&tables.networks);
        self.forwarded = self.to_forward(tables);
        let before = self.gateway_hooks();
        repairs.extend(self.update_gateway(mtu));
        self.write_node()?;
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
