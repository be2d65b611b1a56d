//! The commands that lease and release addresses.

use std::{collections::BTreeSet, net::IpAddr};

use ipnet::IpNet;
use overlay_model::{
    Lease, Network, NetworkId, NodeId, OverlayAddress, Vni,
    subnet::{not_a_host, overlap},
};

use super::{
    super::{
        Change, ChangeRefusal, Cluster, Family, Reply, State, entry::Entry, family::is_single,
        history::Touch, services::Services,
    },
    Holding,
    table::Denial,
};

impl State {
    /// If a change leases an address that another node holds: the address, that node, and the refusal in case it uses
    /// the address.
    pub fn contested(&self, change: &Change) -> Option<(OverlayAddress, NodeId, ChangeRefusal)> {
        let &Change::LeaseAddress {
            node,
            network,
            address,
        } = change
        else {
            return None;
        };
        let cluster = self.cluster.as_ref()?;
        let record = cluster.networks.by_id(network)?;
        let holder = record.leases.holder(address);
        let holder = holder.filter(|holder| *holder != node && cluster.is_present(*holder))?;
        let definition = &record.network.network;
        let refusal = ChangeRefusal::AddressInUse {
            address,
            network: definition.name.clone(),
            node: holder,
        };
        let vni = definition.vni;
        Some((OverlayAddress { vni, address }, holder, refusal))
    }

    /// If a change leases an address that a node has kept when it left or was removed: the change that frees it.
    pub fn abandoned(&self, change: &Change) -> Option<Change> {
        let &Change::LeaseAddress {
            network, address, ..
        } = change
        else {
            return None;
        };
        let cluster = self.cluster.as_ref()?;
        let leases = &cluster.networks.by_id(network)?.leases;
        let &Holding { node, block, .. } = leases.get(address.into())?;
        (!cluster.is_present(node)).then(|| Change::GiveBack {
            node,
            network,
            blocks: [block].into(),
        })
    }
}

impl Cluster {
    pub(in super::super) fn lease_blocks(
        &mut self,
        entry: &mut Entry,
        node: NodeId,
        network: NetworkId,
        families: &BTreeSet<Family>,
    ) -> Result<Reply, ChangeRefusal> {
        self.present(node)?;
        let (vni, record) = self.networks.by_id_mut(network)?;
        if families.is_empty() {
            let what = "address family".to_owned();
            return Err(ChangeRefusal::NothingAsked { what });
        }
        let name = record.network.network.name.clone();
        if let Some(family) = families.iter().find(|family| !record.leases.has(**family)) {
            return Err(ChangeRefusal::NoSubnetOfFamily {
                network: name,
                family: family.name().to_owned(),
            });
        }
        let mut leases: Vec<Lease> = Vec::with_capacity(families.len());
        for family in families {
            let Some(holding) = record.leases.lease_block(node, *family, entry.index) else {
                for lease in &leases {
                    record.leases.give_back(node, lease.block);
                }
                return Err(ChangeRefusal::AddressesExhausted {
                    network: name,
                    family: family.name().to_owned(),
                });
            };
            leases.push(holding.lease(vni));
        }
        entry.touch(leases.iter().map(|lease| Touch::Lease(vni, lease.block)));
        Ok(Reply::Leases(leases))
    }

    pub(in super::super) fn lease_address(
        &mut self,
        entry: &mut Entry,
        node: NodeId,
        network: NetworkId,
        address: IpAddr,
    ) -> Result<Reply, ChangeRefusal> {
        self.present(node)?;
        let (vni, record) = self.networks.by_id_mut(network)?;
        let definition = &record.network.network;
        let network = || definition.name.clone();
        if definition.subnet_of(address).is_none() {
            let subnets: Vec<String> = definition.subnets.iter().map(IpNet::to_string).collect();
            return Err(ChangeRefusal::OutsideSubnets {
                address,
                network: network(),
                subnets: subnets.join(", "),
            });
        }
        let holding = record
            .leases
            .lease_address(node, address, entry.index)
            .map_err(|denial| match denial {
                Denial::Held(node) => ChangeRefusal::AddressInUse {
                    address,
                    network: network(),
                    node,
                },
                Denial::Reserved => Self::reserved(&self.services, definition, address),
            })?;
        if holding.index == entry.index {
            entry.touch([Touch::Lease(vni, holding.block)]);
        }
        Ok(Reply::Leases(vec![holding.lease(vni)]))
    }

    /// The refusal of a reserved address, which says what it is reserved for.
    pub(in super::super) fn reserved(
        services: &Services,
        network: &Network,
        address: IpAddr,
    ) -> ChangeRefusal {
        let subnet = network.subnet_of(address);
        let what = match subnet.and_then(|subnet| not_a_host(address, subnet)) {
            Some(what) => format!("the {what} address"),
            None if network.gateways.contains(&address) => "the gateway".to_owned(),
            None => match Self::holder_of_vip(services, network.vni, address) {
                Some(service) => format!("the virtual IP of service {service}"),
                None => "a reserved address".to_owned(),
            },
        };
        ChangeRefusal::Reserved {
            address,
            what,
            network: network.name.clone(),
        }
    }

    pub(in super::super) fn give_back(
        &mut self,
        entry: &mut Entry,
        node: NodeId,
        network: NetworkId,
        blocks: &BTreeSet<IpNet>,
    ) -> Result<Reply, ChangeRefusal> {
        let (vni, record) = self.networks.by_id_mut(network)?;
        if blocks.is_empty() {
            let what = "block".to_owned();
            return Err(ChangeRefusal::NothingAsked { what });
        }
        if let Some(net) = blocks.iter().copied().find(|net| *net != net.trunc()) {
            return Err(ChangeRefusal::HostBits { net });
        }
        // In sorted order, a block that contains another also contains its direct successor.
        let neighbours = blocks.iter().zip(blocks.iter().skip(1));
        if let Some((other, block)) = neighbours.into_iter().find(|(a, b)| overlap(**a, **b)) {
            return Err(ChangeRefusal::GivenBackTwice {
                block: *block,
                other: *other,
            });
        }
        for block in blocks.iter().copied() {
            if !record.leases.covers(node, block) {
                return Err(ChangeRefusal::NotLeased {
                    node,
                    block,
                    network: record.network.network.name.clone(),
                });
            }
        }
        for block in blocks {
            let touched = record.leases.give_back(node, *block);
            entry.touch(touched.into_iter().map(|block| Touch::Lease(vni, block)));
            // A node keeps larger blocks until nobody knows their addresses any more.
            if is_single(*block) {
                record.leases.start_cooldown(block.addr(), entry.at);
            }
        }
        Ok(Reply::Done)
    }

    /// Frees the addresses of nodes that left or were removed at least `after` seconds ago. Their leases are no longer
    /// visible to nodes, so no view changes.
    pub(in super::super) fn reap(&mut self, entry: &Entry, after: u64) -> Reply {
        let is_due = |since: &u64| since.saturating_add(after) <= entry.at;
        let gone = self.gone.extract_if(.., |_, since| is_due(since));
        let gone: Vec<NodeId> = gone.map(|(node, _)| node).collect();
        let mut count = 0;
        for record in self.networks.records_mut() {
            for node in &gone {
                count += record.leases.give_back_all(*node);
            }
        }
        Reply::Reaped(count)
    }
}

impl Holding {
    /// The lease in the form that all nodes get.
    pub(in super::super) fn lease(&self, vni: Vni) -> Lease {
        let Self { block, node, index } = *self;
        Lease {
            vni,
            block,
            node,
            index,
        }
    }
}
