//! Services: a name, virtual addresses in networks, and published ports. Tasks are not stored here: nodes exchange them
//! by gossip.

mod check;
mod ports;
mod refusal;
mod requests;
mod table;
mod vips;

use std::collections::{BTreeMap, BTreeSet};

use overlay_model::{ClusterService, NetworkId, PublishMode, PublishedPort, ServiceId, Vni};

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
        mut spec: CreateService,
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
        let options = check::options(&mut spec.options, spec.mode, entry)?;
        spec.health.as_ref().map(check::health).transpose()?;
        let networks = self.networks_of(&spec.networks)?;
        check::former_ports(&spec.ports, entry)?;
        let ports = self.ports_of(spec.id, &BTreeSet::new(), &spec.ports, spec.mode, entry)?;
        self.check_ingress(&ports)?;
        let wanted = vips::Wanted {
            networks: &networks,
            mode: spec.mode,
            fixed: &options.fixed_vips,
            labels: &spec.labels,
        };
        let networks = self.assign_vips(entry, None, &wanted)?;
        let id = spec.id;
        self.services.insert(ClusterService {
            id,
            name: spec.name,
            networks,
            mode: spec.mode,
            ports,
            direct_return: options.direct_return,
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
        after.mode = edit.mode.unwrap_or(after.mode);
        let options = check::options(&mut after.options, after.mode, entry)?;
        after.direct_return = options.direct_return;
        match edit.health {
            HealthEdit::Keep => {}
            HealthEdit::Remove => after.health = None,
            HealthEdit::Set(health) => {
                check::health(&health)?;
                after.health = Some(health);
            }
        }
        after.drain_s = edit.drain_s.unwrap_or(after.drain_s);
        for pattern in edit.remove_ports {
            ports::remove(&after.name, &mut after.ports, pattern)?;
        }
        check::former_ports(&edit.add_ports, entry)?;
        after.ports = self.ports_of(id, &after.ports, &edit.add_ports, after.mode, entry)?;
        self.check_ingress(&after.ports)?;
        let networks = self.networks_after(&before, &edit.add_networks, &edit.remove_networks)?;
        let wanted = vips::Wanted {
            networks: &networks,
            mode: after.mode,
            fixed: &options.fixed_vips,
            labels: &after.labels,
        };
        after.networks = self.assign_vips(entry, Some(&before), &wanted)?;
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
        if let Some(service) = self.forget_service(id) {
            self.start_vip_cooldown(&service.networks, entry.at);
        }
        entry.touch([Touch::Service(id)]);
        Ok(())
    }

    pub(super) fn forget_service(&mut self, id: ServiceId) -> Option<ClusterService> {
        let service = self.services.remove(id)?;
        self.release_vips(&service.networks);
        Some(service)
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
