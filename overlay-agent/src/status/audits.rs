//! Whose network policies are not enforced, because a network is in audit mode.

use std::collections::BTreeSet;

use overlay_model::{
    ClusterNetwork, ClusterView,
    policy::{self, Rules},
};

use crate::shared::Shared;

/// The most names in a message. A proxy's network may have every stack on it.
const SHOWN: usize = 30;

/// `None` unless the network is audited and has policies. Of containers, only those of this node are known.
pub(crate) fn lifted(
    network: &ClusterNetwork,
    view: &ClusterView,
    shared: &Shared,
) -> Option<String> {
    if !network.is_audited() {
        return None;
    }
    let (vni, has_own) = (
        network.network.vni,
        !Rules::of_options(&network.options).is_empty(),
    );
    let services = view
        .services
        .values()
        .filter(|it| it.networks.contains_key(&vni));
    let services = services.filter(|it| has_own || policy::is_in_labels(&it.labels));
    let services: BTreeSet<String> = services.map(|it| format!("service {}", it.name)).collect();
    let directory = shared.directory();
    let containers = directory.iter().filter(|it| it.vni == vni);
    let containers = containers
        .filter(|it| has_own && it.service.is_none() || !it.policy.container_rules().is_empty());
    let containers: BTreeSet<String> = containers
        .map(|it| format!("container {}", it.name))
        .collect();
    let own = has_own.then(|| "the network itself".to_owned());
    let mut owners: Vec<String> = own.into_iter().chain(services).chain(containers).collect();
    if owners.len() > SHOWN {
        let more = owners.split_off(SHOWN).len();
        owners.push(format!("{more} more"));
    }
    (!owners.is_empty()).then(|| {
        format!(
            "network {} is in audit mode, so it enforces no network policy of {}",
            network.network.name,
            owners.join(", ")
        )
    })
}

pub(crate) fn remedy(network: &ClusterNetwork) -> String {
    format!(
        "to end the audit, run `overlay network update --opt policy=enforce {}` on a manager",
        network.network.name
    )
}
