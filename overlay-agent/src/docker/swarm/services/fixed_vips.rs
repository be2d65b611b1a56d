//! Keeps fixed virtual IPs out of Docker's way. Docker does not know them, and goes through the addresses of a network in order. Pure.
//!
//! An address that Docker may assign is refused. A service that has one from an earlier release keeps it until Docker assigns it.

use std::net::IpAddr;

use overlay_cluster::state::{Change, ServiceEdit};
use overlay_docker::engine::EngineNetwork;
use overlay_model::{ClusterService, ClusterView};

use super::plan::{Plan, Survey};
use crate::{
    agent::docker::assignable_vip,
    docker::{labels::Labels, service_steps::Step, swarm::networks::Counterpart},
    problems::Problem,
};

impl Survey {
    /// The network of the cluster in which Docker may assign an address.
    fn assigning(&self, address: IpAddr) -> Option<&EngineNetwork> {
        let is_ours =
            |it: &&EngineNetwork| matches!(self.networks.get(&it.id), Some(Counterpart::Named(_)));
        self.listed
            .values()
            .filter(is_ours)
            .find(|it| it.may_assign(address))
    }

    fn is_assigned(&self, address: IpAddr) -> bool {
        let mut services = self.services.objects.iter();
        self.task_addresses.contains(&address)
            || services.any(|service| service.addresses.values().any(|it| *it == address))
    }

    /// Whether Docker may assign the fixed virtual IP of any service.
    pub(super) fn has_endangered_vips(&self, view: &ClusterView) -> bool {
        let mut all = view.services.values().flat_map(|it| it.fixed_vips());
        all.any(|address| self.assigning(address).is_some())
    }

    /// Takes the addresses out of a service's label that it cannot get, or cannot keep.
    pub(super) fn refuse_dockers_addresses(
        &self,
        asked: &mut Labels,
        known: Option<&ClusterService>,
    ) {
        let Some(value) = asked.options.get_mut(ClusterService::VIP) else {
            return;
        };
        let held = known.map(ClusterService::fixed_vips).unwrap_or_default();
        let (mut accepted, mut is_refused) = (Vec::new(), false);
        for address in ClusterService::parse_vips(value).unwrap_or_default() {
            match self.assigning(address) {
                Some(network) if !held.contains(&address) || self.is_assigned(address) => {
                    let action = "could not apply the label overlay.vip";
                    let problem = Problem::failed(action, assignable_vip(address, network));
                    asked.problems.push(problem.outage());
                    is_refused = true;
                }
                Some(_) | None => accepted.push(address),
            }
        }
        // A mistake in a new label must not cost the clients of the former addresses their service.
        if is_refused && accepted.is_empty() {
            accepted.extend(held.into_iter().filter(|it| !self.is_assigned(*it)));
        }
        *value = option(&accepted);
    }

    /// Releases the fixed virtual IPs that Docker has assigned, and warns of those that it may assign.
    pub(super) fn protect_dockers_addresses(&self, view: &ClusterView, plan: &mut Plan) {
        for known in view.services.values() {
            let (mut kept, mut lost) = (Vec::new(), None);
            for address in known.fixed_vips() {
                let Some(network) = self.assigning(address) else {
                    kept.push(address);
                    continue;
                };
                if self.is_assigned(address) {
                    lost = Some(address);
                    continue;
                }
                let action = "it will lose its fixed virtual IP";
                let problem = Problem::failed(action, assignable_vip(address, network));
                plan.problems.push(problem.of_service(&known.name));
                kept.push(address);
            }
            if let Some(address) = lost {
                let edit = Box::new(ServiceEdit {
                    options: [(ClusterService::VIP.to_owned(), option(&kept))].into(),
                    ..ServiceEdit::default()
                });
                plan.steps.push(Step {
                    service: known.name.clone(),
                    action: format!(
                        "release its fixed virtual IP {address}, which Docker has assigned"
                    ),
                    change: Change::UpdateService {
                        service: known.id,
                        edit,
                    },
                });
            }
        }
    }
}

fn option(addresses: &[IpAddr]) -> String {
    let addresses: Vec<String> = addresses.iter().map(IpAddr::to_string).collect();
    addresses.join(",")
}
