//! The virtual addresses of services: one for each network and family, fixed by the user or taken from the free ones.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use overlay_model::{ClusterService, EndpointMode, Vni};

use super::{
    super::{ChangeRefusal, Cluster, entry::Entry, networks::NetworkRecord},
    ServiceRefusal, Services,
};

/// Virtual addresses by network, IPv4 first.
type Vips = BTreeMap<Vni, Vec<IpAddr>>;

/// What decides about the virtual addresses of a new or changed service.
pub(super) struct Wanted<'a> {
    pub(super) networks: &'a BTreeSet<Vni>,
    pub(super) mode: EndpointMode,
    pub(super) fixed: &'a [IpAddr],
    pub(super) labels: &'a BTreeMap<String, String>,
}

impl Cluster {
    /// Reserves the virtual addresses of a service, all of them or none, and frees those that it loses. It keeps those
    /// that it can, except addresses that are no longer fixed: another service may want them.
    pub(super) fn assign_vips(
        &mut self,
        entry: &Entry,
        before: Option<&ClusterService>,
        wanted: &Wanted<'_>,
    ) -> Result<Vips, ChangeRefusal> {
        let mut held = before.map_or_else(Vips::new, |before| before.networks.clone());
        let were_fixed = before.map_or_else(Vec::new, ClusterService::fixed_vips);
        let fixed = self.fixed_by_network(wanted, &held, &were_fixed)?;
        let mut vips = fixed.clone();
        if wanted.mode == EndpointMode::Vip
            && !wanted.labels.contains_key(ClusterService::ONLY_CHOSEN)
        {
            for (vni, addresses) in &mut vips {
                for address in held.get(vni).into_iter().flatten() {
                    if !were_fixed.contains(address) && !has_family(addresses, *address) {
                        addresses.push(*address);
                    }
                }
            }
            for (vni, new) in self.allocate_vips(entry, &vips)? {
                vips.entry(vni).or_default().extend(new);
            }
        }
        for (vni, addresses) in fixed {
            if let Some(record) = self.networks.get_mut(vni) {
                for address in addresses {
                    record.leases.reserve(address);
                }
            }
        }
        for (vni, addresses) in &mut vips {
            addresses.sort_unstable();
            if let Some(held) = held.get_mut(vni) {
                held.retain(|address| !addresses.contains(address));
            }
        }
        self.release_vips(&held);
        self.start_vip_cooldown(&held, entry.at);
        Ok(vips)
    }

    /// Every network of a service, with the fixed addresses in it. Fails unless the service may have them all.
    fn fixed_by_network(
        &self,
        wanted: &Wanted<'_>,
        held: &Vips,
        were_fixed: &[IpAddr],
    ) -> Result<Vips, ChangeRefusal> {
        let records = || {
            wanted
                .networks
                .iter()
                .filter_map(|vni| self.networks.get(*vni))
        };
        let mut fixed: Vips = wanted
            .networks
            .iter()
            .map(|vni| (*vni, Vec::new()))
            .collect();
        for address in wanted.fixed.iter().copied() {
            let refuse = |problem: String| ServiceRefusal::Option {
                option: ClusterService::VIP.to_owned(),
                value: address.to_string(),
                problem,
            };
            let is_around =
                |record: &&NetworkRecord| record.network.network.subnet_of(address).is_some();
            let Some(record) = records().find(is_around) else {
                let subnets = records().flat_map(|record| &record.network.network.subnets);
                let subnets: Vec<String> = subnets.map(ToString::to_string).collect();
                let subnets = subnets.join(", ");
                return Err(refuse(format!(
                    "not in a subnet of the service's networks ({subnets})"
                ))
                .into());
            };
            let network = &record.network.network;
            let there = fixed.entry(network.vni).or_default();
            if has_family(there, address) {
                let name = &network.name;
                return Err(
                    refuse(format!("a second address of its family in network {name}")).into(),
                );
            }
            let is_held = held
                .get(&network.vni)
                .is_some_and(|held| held.contains(&address));
            if !is_held || !were_fixed.contains(&address) {
                self.check_not_of_docker(record, address, wanted.labels)?;
                self.check_free(record, address, is_held)?;
            }
            there.push(address);
        }
        Ok(fixed)
    }

    /// Fails if Docker's swarm has given an address to a service: to another one, or to the one with these labels.
    fn check_not_of_docker(
        &self,
        record: &NetworkRecord,
        address: IpAddr,
        labels: &BTreeMap<String, String>,
    ) -> Result<(), ChangeRefusal> {
        let network = &record.network.network;
        let services = self.services.iter();
        let there = services.filter(|service| service.networks.contains_key(&network.vni));
        let all = there.map(|service| &service.labels).chain([labels]);
        let mut chosen = all.filter_map(ClusterService::chosen_addresses).flatten();
        if chosen.any(|chosen| chosen == address) {
            return Err(ChangeRefusal::Reserved {
                address,
                what: "a virtual IP that Docker has assigned to a service".to_owned(),
                network: network.name.clone(),
            });
        }
        Ok(())
    }

    /// Fails if an address is leased, or belongs to anything but the service that asks for it.
    fn check_free(
        &self,
        record: &NetworkRecord,
        address: IpAddr,
        is_held: bool,
    ) -> Result<(), ChangeRefusal> {
        let network = &record.network.network;
        // Outside the ranges, a service may have an address that is not reserved.
        let is_taken = record.leases.is_reserved(address)
            || Self::holder_of_vip(&self.services, network.vni, address).is_some();
        if is_taken && !is_held {
            return Err(Self::reserved(&self.services, network, address));
        }
        let Some(node) = record.leases.holder(address) else {
            return Ok(());
        };
        let known = self.members.get(&node);
        let node = known.map_or_else(|| node.to_string(), |known| known.member.hostname.clone());
        Err(ChangeRefusal::Reserved {
            address,
            what: format!("leased to node {node} for containers"),
            network: network.name.clone(),
        })
    }

    /// Reserves an address for each family that these networks lack, all of them or none.
    fn allocate_vips(&mut self, entry: &Entry, settled: &Vips) -> Result<Vips, ChangeRefusal> {
        let mut given = Vips::new();
        for (vni, settled) in settled {
            let Some(record) = self.networks.get_mut(*vni) else {
                continue;
            };
            let preferred = entry.vips.get(vni).map_or(&[][..], Vec::as_slice);
            match record.leases.reserve_in_each_family(preferred, settled) {
                Ok(addresses) => {
                    given.insert(*vni, addresses);
                }
                Err(family) => {
                    let network = record.network.network.name.clone();
                    self.release_vips(&given);
                    let family = family.name().to_owned();
                    return Err(ChangeRefusal::AddressesExhausted { network, family });
                }
            }
        }
        Ok(given)
    }

    pub(super) fn release_vips(&mut self, networks: &Vips) {
        for (vni, addresses) in networks {
            if let Some(record) = self.networks.get_mut(*vni) {
                for address in addresses {
                    record.leases.release(*address);
                }
            }
        }
    }

    /// Clients may still know the addresses of a service: others should get them last.
    pub(super) fn start_vip_cooldown(&mut self, networks: &Vips, at: u64) {
        for (vni, addresses) in networks {
            if let Some(record) = self.networks.get_mut(*vni) {
                for address in addresses {
                    record.leases.start_cooldown(*address, at);
                }
            }
        }
    }

    /// The service that has this virtual address.
    pub(in super::super) fn holder_of_vip(
        services: &Services,
        vni: Vni,
        address: IpAddr,
    ) -> Option<&str> {
        let has = |service: &&ClusterService| {
            let vips = service.networks.get(&vni);
            vips.is_some_and(|vips| vips.contains(&address))
        };
        services
            .iter()
            .find(has)
            .map(|service| service.name.as_str())
    }
}

fn has_family(addresses: &[IpAddr], of: IpAddr) -> bool {
    addresses
        .iter()
        .any(|address| address.is_ipv4() == of.is_ipv4())
}
