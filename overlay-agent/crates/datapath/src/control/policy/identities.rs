//! Which names each address has, and which endpoint.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use overlay_common::holder::{NO_ENDPOINT, stamp_of};
use overlay_model::{
    Claim, ClusterService, OverlayAddress, ServiceId, Vni,
    policy::{Names, Origin, ServicePolicy},
};

/// What the swarm has changed. `None`: it is gone.
#[derive(Debug, Default)]
pub struct IdentityChanges {
    pub services: Vec<(ServiceId, Option<Arc<ClusterService>>)>,
    pub claims: Vec<(OverlayAddress, Option<Claimed>)>,
}

impl IdentityChanges {
    pub fn is_empty(&self) -> bool {
        self.services.is_empty() && self.claims.is_empty()
    }
}

/// An endpoint of another node.
#[derive(Clone, Debug)]
pub struct Claimed {
    name: String,
    service: Option<ServiceId>,
    origin: Origin,
    stamp: u32,
}

impl From<&Claim> for Claimed {
    fn from(claim: &Claim) -> Self {
        Self {
            name: claim.name.clone(),
            service: claim.task.map(|task| task.service),
            origin: claim.origin.clone(),
            stamp: stamp_of(&claim.endpoint),
        }
    }
}

#[derive(Debug, Eq, PartialEq)]
struct Service {
    policy: ServicePolicy,
    vips: Vec<OverlayAddress>,
}

#[derive(Debug, Default)]
pub(super) struct Identities {
    local: BTreeMap<OverlayAddress, Option<Names>>,
    remote: BTreeMap<OverlayAddress, Claimed>,
    /// The tasks among them.
    tasks: BTreeMap<ServiceId, BTreeSet<OverlayAddress>>,
    services: BTreeMap<ServiceId, Service>,
    vips: BTreeMap<OverlayAddress, ServiceId>,
}

impl Identities {
    pub(super) fn set_local(&mut self, place: OverlayAddress, names: Option<Names>) {
        self.local.insert(place, names);
    }

    pub(super) fn remove_local(&mut self, place: OverlayAddress) {
        self.local.remove(&place);
    }

    pub(super) fn set_claim(&mut self, place: OverlayAddress, claimed: Option<Claimed>) {
        if let Some(service) = self.remote.remove(&place).and_then(|it| it.service)
            && let Some(tasks) = self.tasks.get_mut(&service)
            && tasks.remove(&place)
            && tasks.is_empty()
        {
            self.tasks.remove(&service);
        }
        let Some(claimed) = claimed else { return };
        if let Some(service) = claimed.service {
            self.tasks.entry(service).or_default().insert(place);
        }
        self.remote.insert(place, claimed);
    }

    /// Returns the addresses whose names may have changed; `None` if the service is as it was.
    pub(super) fn set_service(
        &mut self,
        id: ServiceId,
        service: Option<&ClusterService>,
    ) -> Option<Vec<OverlayAddress>> {
        let service = service.map(|service| {
            let networks = service.networks.iter();
            let vips = networks.flat_map(|(&vni, all)| {
                all.iter()
                    .map(move |&address| OverlayAddress { vni, address })
            });
            Service {
                policy: service.into(),
                vips: vips.collect(),
            }
        });
        if self.services.get(&id) == service.as_ref() {
            return None;
        }
        let mut touched = self
            .services
            .remove(&id)
            .map_or_else(Vec::new, |it| it.vips);
        for vip in &touched {
            if self.vips.get(vip) == Some(&id) {
                self.vips.remove(vip);
            }
        }
        if let Some(service) = service {
            self.vips.extend(service.vips.iter().map(|vip| (*vip, id)));
            touched.extend(&service.vips);
            self.services.insert(id, service);
        }
        touched.extend(self.tasks.get(&id).into_iter().flatten());
        Some(touched)
    }

    pub(super) fn service(&self, id: ServiceId) -> Option<&ServicePolicy> {
        self.services.get(&id).map(|service| &service.policy)
    }

    /// The service of a virtual address, or of another node's task.
    pub(super) fn service_at(&self, place: OverlayAddress) -> Option<&ServicePolicy> {
        let of_task = || self.remote.get(&place)?.service;
        self.service(self.vips.get(&place).copied().or_else(of_task)?)
    }

    pub(super) fn names(&self, place: OverlayAddress) -> Option<Names> {
        if let Some(names) = self.local.get(&place) {
            return names.clone();
        }
        let Some(claimed) = self.holder(place) else {
            return self.service_at(place).map(Names::of_vip);
        };
        let service = match claimed.service {
            Some(id) => Some(self.service(id)?),
            None => None,
        };
        Names::of(&claimed.name, service, &claimed.origin)
    }

    /// The stamp of another node's endpoint or of a virtual address.
    pub(super) fn stamp(&self, place: OverlayAddress) -> Option<u32> {
        let of_vip = || self.vips.contains_key(&place).then_some(NO_ENDPOINT);
        self.holder(place).map(|it| it.stamp).or_else(of_vip)
    }

    /// A node that is down cannot withdraw its claims, and Docker may give such an address to a service. If the virtual address is
    /// the outdated one, its stamp keeps the endpoint from using the service's names.
    fn holder(&self, place: OverlayAddress) -> Option<&Claimed> {
        self.remote
            .get(&place)
            .filter(|_| !self.vips.contains_key(&place))
    }

    pub(super) fn is_remote_task(&self, place: OverlayAddress) -> bool {
        self.remote
            .get(&place)
            .is_some_and(|it| it.service.is_some())
    }

    pub(super) fn all(&self) -> impl Iterator<Item = OverlayAddress> {
        self.local
            .keys()
            .chain(self.remote.keys())
            .chain(self.vips.keys())
            .copied()
    }

    pub(super) fn places(&self, vni: Vni) -> Vec<OverlayAddress> {
        let places = places_in(&self.local, vni).chain(places_in(&self.remote, vni));
        places.chain(places_in(&self.vips, vni)).collect()
    }
}

pub(super) fn places_in<T>(
    all: &BTreeMap<OverlayAddress, T>,
    vni: Vni,
) -> impl Iterator<Item = OverlayAddress> {
    let address = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
    let from_there = all
        .range(OverlayAddress { vni, address }..)
        .map(|(place, _)| *place);
    from_there.take_while(move |place| place.vni == vni)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::planner::testing;

    #[test]
    fn a_virtual_address_never_has_the_names_of_a_claim() {
        let vni = Vni::try_from(7).unwrap();
        let service = testing::service(1, vni, "10.1.0.5");
        let address = service.networks[&vni][0];
        let place = OverlayAddress { vni, address };
        let claimed = Claimed {
            name: "friend".to_owned(),
            service: None,
            origin: Origin::Plain,
            stamp: 5,
        };
        let mut identities = Identities::default();
        identities.set_claim(place, Some(claimed));
        let holder =
            |it: &Identities| (it.names(place).unwrap().name().to_owned(), it.stamp(place));

        identities.set_service(service.id, Some(&service));
        assert_eq!(holder(&identities), ("s1".to_owned(), Some(NO_ENDPOINT)));

        identities.set_service(service.id, None);
        assert_eq!(holder(&identities), ("friend".to_owned(), Some(5)));
    }
}
