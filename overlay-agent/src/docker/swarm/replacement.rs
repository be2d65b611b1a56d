//! Docker's swarm uses the name and the subnet of a removed network again at once. Pure.

use ipnet::IpNet;
use overlay_cluster::state::MTU;
use overlay_docker::engine::EngineNetwork;
use overlay_model::{ClusterNetwork, subnet::overlap};

use crate::{
    agent::docker::records::NetworkRecord,
    docker::{networks::adoption::difference, translation::ORIGIN},
};

/// Whether Docker's swarm has replaced a network. A host lists the old one until its last container there has gone.
pub(super) fn is_replaced(found: &EngineNetwork, all: &[EngineNetwork]) -> bool {
    let mut newer = all.iter().filter(|it| it.created_ns > found.created_ns);
    newer.any(|it| it.name == found.name || overlaps(it, found))
}

/// The networks of the cluster that are in the way of a new one of Docker's swarm.
/// One that is just like the new one stays, and stands for that.
pub(super) fn predecessors<'a>(
    (found, record): (&EngineNetwork, &NetworkRecord),
    present: &[EngineNetwork],
    networks: &'a [ClusterNetwork],
) -> Vec<&'a ClusterNetwork> {
    let is_predecessor = |known: &&ClusterNetwork| {
        let origin = known.labels.get(ORIGIN);
        let is_gone = origin.is_some_and(|origin| present.iter().all(|it| it.id != *origin));
        let is_same = known.network.subnets.len() == record.subnets.len()
            && known.options == record.options
            // In the cluster, the same number means another MTU.
            && !record.options.contains_key(MTU)
            && difference(record, known).is_none();
        let is_in_the_way = if known.network.name == found.name {
            !is_same
        } else {
            meet(&known.network.subnets, &record.subnets)
        };
        is_gone && is_in_the_way
    };
    networks.iter().filter(is_predecessor).collect()
}

pub(super) fn overlaps(one: &EngineNetwork, other: &EngineNetwork) -> bool {
    let subnets = |network: &EngineNetwork| -> Vec<IpNet> {
        network.subnets.iter().map(|(subnet, _)| *subnet).collect()
    };
    meet(&subnets(one), &subnets(other))
}

fn meet(some: &[IpNet], others: &[IpNet]) -> bool {
    some.iter()
        .any(|one| others.iter().any(|other| overlap(*one, *other)))
}

#[cfg(test)]
mod tests {
    use overlay_model::{Network, Vni};

    use super::*;
    use crate::docker::networks::adoption::record;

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

    fn in_docker(known: &ClusterNetwork) -> EngineNetwork {
        EngineNetwork {
            name: known.network.name.clone(),
            subnets: vec![(known.network.subnets[0], None)],
            ..EngineNetwork::default()
        }
    }

    #[test]
    fn a_network_that_dockers_swarm_has_made_again_replaces_those_in_its_way() {
        let of_swarm = |name: &str, third| ClusterNetwork {
            labels: [(ORIGIN.to_owned(), format!("old-{name}"))].into(),
            ..network(name, third)
        };
        let networks = [of_swarm("blue", 1), of_swarm("red", 2), network("own", 3)];
        let replaced = |name, third| -> Vec<&str> {
            let found = in_docker(&network(name, third));
            let saved = record(&found);
            let present = std::slice::from_ref(&found);
            let replaced = predecessors((&found, &saved), present, &networks).into_iter();
            replaced.map(|known| known.network.name.as_str()).collect()
        };

        assert_eq!(replaced("blue", 1), [""; 0]);
        assert_eq!(replaced("blue", 2), ["blue", "red"]);
        assert_eq!(replaced("green", 2), ["red"]);
        assert_eq!(replaced("own", 3), [""; 0]);

        let swapped = [network("blue", 2), network("red", 1)].map(|it| in_docker(&it));
        let record = record(&swapped[0]);
        let replaced = predecessors((&swapped[0], &record), &swapped, &networks);
        assert_eq!(replaced, [&networks[0], &networks[1]]);
    }

    #[test]
    fn the_newer_of_two_listed_networks_counts() {
        let created = |name, third, created_ns| EngineNetwork {
            created_ns,
            ..in_docker(&network(name, third))
        };
        let all = [
            created("blue", 1, 1),
            created("red", 2, 2),
            created("blue", 2, 3),
        ];

        assert_eq!(
            all.each_ref().map(|it| is_replaced(it, &all)),
            [true, true, false]
        );
    }
}
