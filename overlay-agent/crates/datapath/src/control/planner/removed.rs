//! Services that Docker has removed while they have tasks. Docker stops these tasks as gently as in an update, so their connections
//! continue. Those need the service's virtual IPs and ports, or another service's in their place.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use overlay_model::{ClusterService, ClusterView, PublishedPort, ServiceId, Vni};

#[derive(Clone, Debug, Default)]
pub(super) struct Removed {
    /// As they were, in the order of their removal.
    whole: Vec<Arc<ClusterService>>,
    /// Without the virtual IPs and ports that later services have.
    rest: BTreeMap<ServiceId, Arc<ClusterService>>,
}

impl Removed {
    pub(super) fn get(&self, id: ServiceId) -> Option<&Arc<ClusterService>> {
        self.rest.get(&id)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Arc<ClusterService>> {
        self.rest.values()
    }

    /// Applies a change of the managers' state. Returns the services that gain or lose something.
    pub(super) fn apply(&mut self, before: &ClusterView, after: &ClusterView) -> Vec<ServiceId> {
        let dockers = before.services.values().filter(|it| it.is_of_docker());
        let is_gone = |service: &Arc<ClusterService>| !after.services.contains_key(&service.id);
        self.whole.retain(is_gone);
        self.whole.extend(dockers.filter(|it| is_gone(it)).cloned());
        self.share_out(after)
    }

    /// Forgets services whose last task has ended. Returns those that gain something.
    pub(super) fn forget(&mut self, ended: &[ServiceId], view: &ClusterView) -> Vec<ServiceId> {
        if ended.is_empty() {
            return Vec::new();
        }
        self.whole.retain(|it| !ended.contains(&it.id));
        self.share_out(view)
    }

    fn share_out(&mut self, view: &ClusterView) -> Vec<ServiceId> {
        let before = std::mem::take(&mut self.rest);
        for (position, whole) in self.whole.iter().enumerate() {
            let later = view.services.values().chain(&self.whole[position + 1..]);
            let rest = later.fold(Arc::clone(whole), |rest, other| without(rest, other));
            self.rest.insert(whole.id, rest);
        }
        let changed = self
            .rest
            .iter()
            .filter(|(id, it)| before.get(id) != Some(it));
        changed.map(|(id, _)| *id).collect()
    }
}

fn without(mut removed: Arc<ClusterService>, other: &ClusterService) -> Arc<ClusterService> {
    let has_port = |port: &PublishedPort| other.ports.iter().any(|it| it.meets(port));
    let has_vip =
        |vni: &Vni, vip: &IpAddr| other.networks.get(vni).is_some_and(|it| it.contains(vip));
    let mut networks = removed.networks.iter();
    if networks.any(|(vni, vips)| vips.iter().any(|vip| has_vip(vni, vip)))
        || removed.ports.iter().any(has_port)
    {
        let rest = Arc::make_mut(&mut removed);
        rest.ports.retain(|port| !has_port(port));
        for (vni, vips) in &mut rest.networks {
            vips.retain(|vip| !has_vip(vni, vip));
        }
    }
    removed
}
