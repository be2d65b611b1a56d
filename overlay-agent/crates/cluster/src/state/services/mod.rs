//! Services: a name, virtual addresses in networks, and published ports. Tasks are not stored here: nodes exchange them
//! by gossip.

mod check;
mod ports;
mod refusal;
mod requests;
mod table;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use overlay_model::{
    ClusterService, EndpointMode, NetworkId, PublishMode, PublishedPort, ServiceId, Vni,
};

pub(super) use self::table::Services;
pub use self::{
    refusal::ServiceRefusal,
    requests::{CreateService, HealthEdit, PortPattern, ServiceEdit},
};
use super::{ChangeRefusal, Cluster, Reply, entry::Entry, history::Touch};

impl Cluster {
    pub(super) fn create_service(
        &mut self,
        entry: &mut Entry,
        spec: CreateService,
    ) -> Result<Reply, ChangeRefusal> {
        check::name(&spec.name)?;
        if self.services.by_name(&spec.name).is_some() {
            return Err(ServiceRefusal::Exists { name: spec.name }.into());
        }
        if let Some(other) = self.services.get(spec.id) {
            return Err(ServiceRefusal::IdTaken {
                id: spec.id,
                other: other.name.clone(),
            }
            .into());
        }
        check::labels(&spec.labels)?;
        let direct_return = check::direct_return(&spec.options)?;
        spec.health.as_ref().map(check::health).transpose()?;
        let networks = self.networks_of(&spec.networks)?;
        let ports = self.ports_of(spec.id, &BTreeSet::new(), &spec.ports, spec.mode)?;
        self.check_ingress(&ports)?;
        let networks = self.allocate_vips(entry, networks, spec.mode)?;
        let id = spec.id;
        self.services.insert(ClusterService {
            id,
            name: spec.name,
            networks,
            mode: spec.mode,
            ports,
            direct_return,
            drain_s: spec.drain_s,
            health: spec.health,
            labels: spec.labels,
            options: spec.options,
            created: entry.at,
            updated: entry.at,
            version: 1,
        });
        entry.touch([Touch::Service(id)]);
        Ok(Reply::Service { id })
    }

    pub(super) fn update_service(
        &mut self,
        entry: &mut Entry,
        id: ServiceId,
        edit: ServiceEdit,
    ) -> Result<(), ChangeRefusal> {
        let before = self.services.by_id(id)?.clone();
        let mut after = before.clone();
        edit_labels(&mut after, edit.add_labels, &edit.remove_labels)?;
        after.options.extend(edit.options);
        after.direct_return = check::direct_return(&after.options)?;
        match edit.health {
            HealthEdit::Keep => {}
            HealthEdit::Remove => after.health = None,
            HealthEdit::Set(health) => {
                check::health(&health)?;
                after.health = Some(health);
            }
        }
        after.drain_s = edit.drain_s.unwrap_or(after.drain_s);
        after.mode = edit.mode.unwrap_or(after.mode);
        for pattern in edit.remove_ports {
            ports::remove(&after.name, &mut after.ports, pattern)?;
        }
        after.ports = self.ports_of(id, &after.ports, &edit.add_ports, after.mode)?;
        self.check_ingress(&after.ports)?;
        let networks = self.networks_after(&before, &edit.add_networks, &edit.remove_networks)?;
        after.networks = self.move_vips(entry, &before, &networks, after.mode)?;
        after.updated = entry.at;
        after.version += 1;
        self.services.insert(after);
        entry.touch([Touch::Service(id)]);
        Ok(())
    }

    pub(super) fn remove_service(
        &mut self,
        entry: &mut Entry,
        id: ServiceId,
    ) -> Result<(), ChangeRefusal> {
        self.services.by_id(id)?;
        if let Some(service) = self.services.remove(id) {
            self.release_vips(&service.networks);
            self.start_vip_cooldown(&service.networks, entry.at);
        }
        entry.touch([Touch::Service(id)]);
        Ok(())
    }

    /// The networks of a service that requests these.
    fn networks_of(&self, requested: &[NetworkId]) -> Result<BTreeSet<Vni>, ChangeRefusal> {
        self.with_networks(BTreeSet::new(), requested)
    }

    /// The networks of a service after some were added and removed.
    fn networks_after(
        &self,
        service: &ClusterService,
        add: &[NetworkId],
        remove: &[NetworkId],
    ) -> Result<BTreeSet<Vni>, ChangeRefusal> {
        let present = service.networks.keys().copied();
        let ingress = self.networks.ingress();
        let mut networks: BTreeSet<Vni> = present.filter(|vni| Some(*vni) != ingress).collect();
        for id in remove {
            let (vni, name) = self.network_for_services(*id)?;
            if !networks.remove(&vni) {
                return Err(ServiceRefusal::NotOnNetwork {
                    service: service.name.clone(),
                    network: name.to_owned(),
                }
                .into());
            }
        }
        self.with_networks(networks, add)
    }

    /// Adds networks that a service requests, each once.
    fn with_networks(
        &self,
        mut networks: BTreeSet<Vni>,
        requested: &[NetworkId],
    ) -> Result<BTreeSet<Vni>, ChangeRefusal> {
        for id in requested {
            let (vni, name) = self.network_for_services(*id)?;
            if !networks.insert(vni) {
                return Err(ServiceRefusal::NetworkTwice {
                    network: name.to_owned(),
                }
                .into());
            }
        }
        self.or_ingress(networks)
    }

    /// A network that a service can request by name.
    fn network_for_services(&self, id: NetworkId) -> Result<(Vni, &str), ChangeRefusal> {
        let record = self
            .networks
            .by_id(id)
            .ok_or_else(|| ChangeRefusal::NoNetwork {
                network: id.to_string(),
            })?;
        let network = &record.network.network;
        if record.network.ingress {
            return Err(ServiceRefusal::IngressByHand {
                network: network.name.clone(),
            }
            .into());
        }
        Ok((network.vni, &network.name))
    }

    /// A service without a network is on the ingress network.
    fn or_ingress(&self, networks: BTreeSet<Vni>) -> Result<BTreeSet<Vni>, ChangeRefusal> {
        if !networks.is_empty() {
            return Ok(networks);
        }
        let ingress = self.networks.ingress().ok_or(ServiceRefusal::NoIngress)?;
        Ok([ingress].into())
    }

    /// Ports published in ingress mode need the ingress network.
    fn check_ingress(&self, ports: &BTreeSet<PublishedPort>) -> Result<(), ChangeRefusal> {
        let needs = ports.iter().any(|port| port.mode == PublishMode::Ingress);
        if needs && self.networks.ingress().is_none() {
            return Err(ServiceRefusal::NoIngress.into());
        }
        Ok(())
    }

    /// Reserves virtual addresses in networks, all of them or none.
    fn allocate_vips(
        &mut self,
        entry: &Entry,
        networks: impl IntoIterator<Item = Vni>,
        mode: EndpointMode,
    ) -> Result<BTreeMap<Vni, Vec<IpAddr>>, ChangeRefusal> {
        let mut given: BTreeMap<Vni, Vec<IpAddr>> = BTreeMap::new();
        for vni in networks {
            let reserved = match (mode, self.networks.get_mut(vni)) {
                (EndpointMode::Vip, Some(record)) => record
                    .leases
                    .reserve_in_each_family(entry.vips.get(&vni).map_or(&[], Vec::as_slice))
                    .map_err(|family| ChangeRefusal::AddressesExhausted {
                        network: record.network.network.name.clone(),
                        family: family.name().to_owned(),
                    }),
                (EndpointMode::Dnsrr, _) | (_, None) => Ok(Vec::new()),
            };
            match reserved {
                Ok(addresses) => {
                    given.insert(vni, addresses);
                }
                Err(refusal) => {
                    self.release_vips(&given);
                    return Err(refusal);
                }
            }
        }
        Ok(given)
    }

    /// The virtual addresses of a service whose networks or endpoint mode change; it keeps those that it can.
    fn move_vips(
        &mut self,
        entry: &Entry,
        before: &ClusterService,
        networks: &BTreeSet<Vni>,
        mode: EndpointMode,
    ) -> Result<BTreeMap<Vni, Vec<IpAddr>>, ChangeRefusal> {
        let is_kept = |vni: &Vni| mode == before.mode && networks.contains(vni);
        let (kept, lost): (BTreeMap<_, _>, BTreeMap<_, _>) = before
            .networks
            .clone()
            .into_iter()
            .partition(|(vni, _)| is_kept(vni));
        let new: Vec<Vni> = networks
            .iter()
            .copied()
            .filter(|vni| !kept.contains_key(vni))
            .collect();
        let mut all = self.allocate_vips(entry, new, mode)?;
        self.release_vips(&lost);
        self.start_vip_cooldown(&lost, entry.at);
        all.extend(kept);
        Ok(all)
    }

    fn release_vips(&mut self, networks: &BTreeMap<Vni, Vec<IpAddr>>) {
        for (vni, addresses) in networks {
            if let Some(record) = self.networks.get_mut(*vni) {
                for address in addresses {
                    record.leases.release(*address);
                }
            }
        }
    }

    /// Clients may still know the addresses of a service: others should get them last.
    fn start_vip_cooldown(&mut self, networks: &BTreeMap<Vni, Vec<IpAddr>>, at: u64) {
        for (vni, addresses) in networks {
            if let Some(record) = self.networks.get_mut(*vni) {
                for address in addresses {
                    record.leases.start_cooldown(*address, at);
                }
            }
        }
    }

    /// The service that has this virtual address.
    pub(super) fn holder_of_vip(services: &Services, vni: Vni, address: IpAddr) -> Option<&str> {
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

fn edit_labels(
    service: &mut ClusterService,
    add: BTreeMap<String, String>,
    remove: &BTreeSet<String>,
) -> Result<(), ChangeRefusal> {
    check::labels(&add)?;
    for label in remove {
        if service.labels.remove(label).is_none() {
            return Err(ServiceRefusal::NoLabel {
                service: service.name.clone(),
                label: label.clone(),
            }
            .into());
        }
    }
    service.labels.extend(add);
    Ok(())
}
