//! Which networks Docker lacks, and which it should no longer have. Pure.

use std::collections::BTreeSet;

use overlay_docker::{DRIVER, engine::EngineNetwork};
use overlay_model::ClusterNetwork;

use crate::docker::networks::MANAGED;

/// What to change in Docker.
#[derive(Debug, Default, Eq, PartialEq)]
pub(super) struct Plan {
    pub(super) create: Vec<EngineNetwork>,
    pub(super) remove: Vec<EngineNetwork>,
}

/// Each attachable network of the cluster is in Docker once. One that the cluster has no longer, or has otherwise, goes,
/// if the agent made it.
pub(super) fn plan(networks: &[ClusterNetwork], present: &[EngineNetwork]) -> Plan {
    let attachable = networks
        .iter()
        .filter(|known| known.attachable && !known.ingress);
    let wanted: Vec<EngineNetwork> = attachable.map(in_docker).collect();
    let is_same = |wanted: &EngineNetwork, found: &EngineNetwork| {
        // Docker lists IPv4 subnets first.
        wanted.name == found.name
            && wanted.is_internal == found.is_internal
            && BTreeSet::from_iter(&wanted.subnets) == BTreeSet::from_iter(&found.subnets)
    };
    let outdated = |found: &&EngineNetwork| {
        found.labels.contains_key(MANAGED) && !wanted.iter().any(|wanted| is_same(wanted, found))
    };
    let remove: Vec<EngineNetwork> = present.iter().filter(outdated).cloned().collect();
    let stays = |wanted: &EngineNetwork| {
        let mut present = present.iter().filter(|found| !remove.contains(found));
        present.any(|found| found.name == wanted.name || found.network == wanted.network)
    };
    Plan {
        create: wanted
            .iter()
            .filter(|wanted| !stays(wanted))
            .cloned()
            .collect(),
        remove,
    }
}

fn in_docker(known: &ClusterNetwork) -> EngineNetwork {
    let network = &known.network;
    let gateways = network.gateways.iter().copied().map(Some);
    let mut labels = known.labels.clone();
    labels.insert(MANAGED.to_owned(), "true".to_owned());
    EngineNetwork {
        name: network.name.clone(),
        driver: DRIVER.to_owned(),
        network: Some(network.name.clone()),
        subnets: network.subnets.iter().copied().zip(gateways).collect(),
        is_internal: known.internal,
        labels,
        ..EngineNetwork::default()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use overlay_model::{Network, Vni};

    use super::*;

    fn network(name: &str, third: u8) -> ClusterNetwork {
        let network = Network {
            name: name.to_owned(),
            vni: Vni::try_from(u32::from(third)).unwrap(),
            subnets: vec![format!("10.0.{third}.0/24").parse().unwrap()],
            gateways: vec![[10, 0, third, 1].into()],
            mtu: None,
        };
        ClusterNetwork::configured(network, false, false)
    }

    fn names(networks: &[EngineNetwork]) -> Vec<&str> {
        networks
            .iter()
            .map(|network| network.name.as_str())
            .collect()
    }

    #[test]
    fn docker_gets_every_attachable_network_once() {
        let for_services = ClusterNetwork {
            attachable: false,
            ..network("services", 3)
        };
        let networks = [network("blue", 1), network("red", 2), for_services];
        let red = in_docker(&networks[1]);

        let Plan { create, remove } = plan(&networks, std::slice::from_ref(&red));

        assert_eq!((names(&create), names(&remove)), (vec!["blue"], vec![]));
        assert_eq!(
            plan(&networks, &[red, in_docker(&networks[0])]),
            Plan::default()
        );
    }

    #[test]
    fn the_order_of_subnets_does_not_matter() {
        let mut six = network("six", 1);
        six.network
            .subnets
            .insert(0, "fd00:1::/64".parse().unwrap());
        six.network.gateways.insert(0, "fd00:1::1".parse().unwrap());
        let mut listed = in_docker(&six);
        listed.subnets.reverse();

        assert_eq!(plan(&[six], &[listed]), Plan::default());
    }

    #[test]
    fn a_network_that_has_become_internal_is_replaced() {
        let before = network("blue", 1);
        let internal = ClusterNetwork {
            internal: true,
            ..before.clone()
        };

        let Plan { create, remove } = plan(&[internal], &[in_docker(&before)]);

        assert_eq!(
            (names(&create), names(&remove)),
            (vec!["blue"], vec!["blue"])
        );
    }

    #[test]
    fn a_network_that_the_cluster_has_otherwise_is_replaced_if_the_agent_made_it() {
        let before = in_docker(&network("blue", 1));
        let gone = in_docker(&network("green", 9));
        let by_hand = EngineNetwork {
            labels: BTreeMap::new(),
            ..in_docker(&network("red", 8))
        };

        let Plan { create, remove } = plan(
            &[network("blue", 2), network("red", 3)],
            &[before, gone, by_hand],
        );

        assert_eq!(names(&create), ["blue"]);
        assert_eq!(names(&remove), ["blue", "green"]);
    }
}
