//! Which network of the cluster a network of Docker stands for. Pure.

use std::net::IpAddr;

use ipnet::IpNet;
use overlay_api::{ApiError, types::NetworkCreate};
use overlay_cluster::state::{
    ENCRYPTED, MTU, encrypted, encrypts_nevertheless, is_supported, normalise,
};
use overlay_datapath::control::planner::{overhead, within_esp};
use overlay_docker::engine::EngineNetwork;
use overlay_model::{ClusterNetwork, policy::Direction, spelling, subnet::overlap};

use crate::{
    agent::{docker::records::NetworkRecord, read_options},
    docker::translation::ORIGIN,
    problems::Problem,
};

/// How a network of Docker differs from the one of the cluster that it is to stand for; `None`: not at all.
pub(in crate::docker) fn difference(
    wanted: &NetworkRecord,
    known: &ClusterNetwork,
) -> Option<String> {
    let network = &known.network;
    let is_known =
        |subnet: &IpNet| network.subnets.contains(subnet) || is_of_one_host(subnet.addr(), known);
    if let Some(other) = wanted.subnets.iter().find(|subnet| !is_known(subnet)) {
        let subnets: Vec<String> = network.subnets.iter().map(IpNet::to_string).collect();
        let subnets = subnets.join(" and ");
        return Some(format!("it uses {subnets}, not {other}"));
    }
    let gateways = wanted.gateways.iter();
    let mut gateways = gateways.filter(|gateway| !is_of_one_host(**gateway, known));
    if let Some(other) = gateways.find(|gateway| !network.gateways.contains(gateway)) {
        return Some(format!("its gateway is not {other}"));
    }
    // On networks of Docker's swarm, the cluster has ranges of its own.
    let mut ranges = wanted
        .ranges
        .iter()
        .filter(|_| !known.labels.contains_key(ORIGIN));
    if let Some(other) = ranges.find(|range| !known.ranges.contains(range)) {
        return Some(format!("its IP range is not {other}"));
    }
    if wanted.is_internal != known.internal {
        let word = if known.internal { "" } else { "not " };
        return Some(format!("it is {word}internal"));
    }
    if encrypted(&wanted.options).unwrap_or(true) && !known.encrypted {
        return Some("it is not encrypted".to_owned());
    }
    // Once a network of Docker stands for it, `overlay network update` may change the rules.
    let is_new = wanted.network.is_none() && !known.labels.contains_key(ORIGIN);
    let differs = |key: &&str| {
        let list = wanted.options.get(*key);
        is_new && list.is_some() && list != known.options.get(*key)
    };
    let key = Direction::BOTH
        .map(Direction::key)
        .into_iter()
        .find(differs)?;
    Some(format!("its {key} is not `{}`", wanted.options[key]))
}

/// With `--ipv6` and no such subnet, each host of Docker's swarm makes one up for itself. The cluster leaves these out.
pub(in crate::docker) fn is_of_one_host(address: IpAddr, known: &ClusterNetwork) -> bool {
    let mut subnets = known.network.subnets.iter();
    address.is_ipv6()
        && known.labels.contains_key(ORIGIN)
        && subnets.all(|subnet| subnet.addr().is_ipv4())
}

/// Why a network of Docker cannot stand for this one of the cluster, and what to do; `None`: it can.
pub(in crate::docker) fn conflict(
    wanted: &NetworkRecord,
    known: &ClusterNetwork,
) -> Option<String> {
    let (name, difference) = (&known.network.name, difference(wanted, known)?);
    Some(if known.docker_network().is_some() {
        format!(
            "the cluster's copy of network {name} differs from Docker's: {difference}; a manager replaces it when no container \
             uses it, if every dockerd has the same default-network-opts"
        )
    } else {
        format!(
            "the cluster already has a different network named {name}: {difference}; remove Docker's with `docker \
             network rm {name}`, or the cluster's with `overlay network rm {name}`"
        )
    })
}

/// The mistake in the options of one of Docker's networks that keeps it out of the cluster.
pub(in crate::docker) fn mistake(mut request: NetworkCreate) -> Option<ApiError> {
    let error = read_options(&mut request).err()?.error;
    let name = request.name;
    Some(
        ApiError::bad_request(format!("network {name} cannot be used: {error}")).with_help(
            "Docker cannot change a network, so correct the option and give the network a new `name` in the stack file, or remove \
             the network and create it again",
        ),
    )
}

/// The options that this node's Docker has for a network of its swarm, and that do not do what they say.
///
/// dockerd adds its `default-network-opts` on each node, so the swarm's record, from which the cluster has the network, lacks them.
/// Only a manager lists that record; a worker cannot tell such an option from one that `network update` has removed.
pub(in crate::docker) fn surprises(
    record: &NetworkRecord,
    listed: &EngineNetwork,
    known: &ClusterNetwork,
) -> Vec<Problem> {
    let name = &known.network.name;
    let may_be_removed =
        |key: &str| ClusterNetwork::is_changeable(key) && listed.options.contains_key(key);
    let is_ignored =
        |key: &str| is_supported(key) && !known.options.contains_key(key) && !may_be_removed(key);
    let ignored = record.options.iter().filter(|(key, _)| is_ignored(key));
    let ignored = ignored.map(|(key, value)| {
        Problem::new(
            format!(
                "network {name}: {key}={value} from dockerd's default-network-opts has no effect"
            ),
            "set the option on the network itself, with `driver_opts` or `--opt`",
        )
    });
    let encrypting = encrypts_nevertheless(&record.options).map(|warning| {
        Problem::new(
            format!("network {name}: {warning}"),
            "to turn encryption off, create the network again without the option",
        )
    });
    ignored.chain(encrypting).collect()
}

/// What Docker reports of a network that the agent has no record of, such as one of Docker's swarm.
pub(in crate::docker) fn record(found: &EngineNetwork) -> NetworkRecord {
    let subnets = found.subnets.iter();
    NetworkRecord {
        subnets: subnets.clone().map(|(subnet, _)| *subnet).collect(),
        gateways: subnets.filter_map(|(_, gateway)| *gateway).collect(),
        ranges: found.ranges.clone(),
        reserved: found.reserved.clone(),
        is_internal: found.is_internal,
        options: found.options.clone(),
        network: found.network.clone(),
        ..NetworkRecord::default()
    }
}

/// The record of a network of Docker's swarm without the IPv6 subnet that this host has made up. The driver may hear of
/// that before the cluster has the network; a manager's list does not have it.
pub(in crate::docker) fn of_all_hosts(
    record: &NetworkRecord,
    listed: &EngineNetwork,
) -> NetworkRecord {
    let mut record = record.clone();
    if listed
        .subnets
        .iter()
        .all(|(subnet, _)| subnet.addr().is_ipv4())
    {
        record.subnets.retain(|subnet| subnet.addr().is_ipv4());
        record.gateways.retain(IpAddr::is_ipv4);
    }
    record
}

/// The request for a network of the cluster like one of Docker's swarm.
pub(in crate::docker) fn request_of_swarm(
    record: &NetworkRecord,
    found: &EngineNetwork,
) -> NetworkCreate {
    let mut record = of_all_hosts(record, found);
    // The record has this dockerd's defaults only if a task has come here first.
    let options = &mut record.options;
    options.retain(|key, _| key == ENCRYPTED || found.options.contains_key(key));
    let mut request = request(&record, found);
    let subnets = request.subnets.iter();
    request.ranges = subnets
        .filter_map(|subnet| own_quarter(*subnet, &record.ranges))
        .collect();
    request.labels.insert(ORIGIN.to_owned(), found.id.clone());
    request
}

/// Docker's option names the MTU between the hosts, and the cluster's that of the containers. `node` is any data-path address.
///
/// It is converted once, so that all nodes agree on it. Any node may get behind NAT later, so it leaves room for ESP in UDP.
pub(in crate::docker) fn convert_mtu(request: &mut NetworkCreate, node: IpAddr) {
    let is_encrypted = encrypted(&request.options).unwrap_or(true);
    let Some(value) = request.options.get_mut(MTU) else {
        return;
    };
    normalise(MTU, value);
    // Anything else is refused later.
    if let Ok(mut outer) = value.trim().parse() {
        if is_encrypted {
            outer = within_esp(node, outer, true);
        }
        *value = outer.saturating_sub(overhead(node)).to_string();
    }
}

/// A record with the addresses that Docker's swarm has now. It gives a network another subnet if it has lost the former one.
pub(in crate::docker) fn with_listed_subnets(
    saved: NetworkRecord,
    listed: &EngineNetwork,
) -> NetworkRecord {
    let now = record(listed);
    if now.subnets.iter().all(|it| saved.subnets.contains(it)) {
        return saved;
    }
    NetworkRecord {
        options: saved.options,
        network: saved.network,
        is_origin: saved.is_origin,
        ..now
    }
}

/// The request for a network of the cluster like one of Docker's.
pub(in crate::docker) fn request(record: &NetworkRecord, found: &EngineNetwork) -> NetworkCreate {
    let has = |is_ipv4| {
        let mut subnets = record.subnets.iter();
        subnets.any(|subnet| subnet.addr().is_ipv4() == is_ipv4)
    };
    let (mut options, mut labels) = (record.options.clone(), found.labels.clone());
    spelling::adopt_labels(&mut options, &mut labels);
    NetworkCreate {
        name: record.network.as_ref().unwrap_or(&found.name).clone(),
        subnets: record.subnets.clone(),
        ranges: record.ranges.clone(),
        gateways: record.gateways.clone(),
        reserved: record.reserved.clone(),
        ipv4: has(true),
        ipv6: has(false),
        attachable: true,
        ingress: false,
        internal: record.is_internal,
        labels,
        options,
    }
}

/// Where the cluster's own endpoints get their addresses on a network of Docker's swarm. Docker's managers give theirs away
/// from the lowest up, within `ranges` if there are any. So it is the last quarter outside of these, or else the last one.
fn own_quarter(subnet: IpNet, ranges: &[IpNet]) -> Option<IpNet> {
    let quarters = subnet.subnets(subnet.prefix_len() + 2).ok()?;
    quarters.max_by_key(|quarter| !ranges.iter().any(|range| overlap(*range, *quarter)))
}

#[cfg(test)]
mod tests {
    use overlay_model::{Network, Vni};

    use super::*;

    fn known() -> ClusterNetwork {
        let network = Network {
            name: "blue".to_owned(),
            vni: Vni::LEAST,
            subnets: vec![
                "10.0.1.0/24".parse().unwrap(),
                "fd00:1::/64".parse().unwrap(),
            ],
            gateways: vec![[10, 0, 1, 1].into(), "fd00:1::1".parse().unwrap()],
            mtu: None,
        };
        ClusterNetwork::configured(network, false, false)
    }

    fn record() -> NetworkRecord {
        NetworkRecord {
            subnets: vec!["10.0.1.0/24".parse().unwrap()],
            gateways: vec![[10, 0, 1, 1].into()],
            ..NetworkRecord::default()
        }
    }

    #[test]
    fn a_network_of_docker_may_leave_out_a_family() {
        assert_eq!(difference(&record(), &known()), None);
    }

    #[test]
    fn an_ipv6_subnet_that_only_this_host_knows_stays_out_of_the_cluster() {
        let network = known().network;
        let announced = NetworkRecord {
            subnets: network.subnets.clone(),
            gateways: network.gateways,
            ..record()
        };
        let listed = |count| EngineNetwork {
            subnets: network
                .subnets
                .iter()
                .take(count)
                .map(|it| (*it, None))
                .collect(),
            ..EngineNetwork::default()
        };

        assert_eq!(of_all_hosts(&announced, &listed(1)), record());
        assert_eq!(of_all_hosts(&announced, &listed(2)), announced);
    }

    #[test]
    fn encryption_that_is_switched_off_is_no_difference() {
        let plain = NetworkRecord {
            options: [(ENCRYPTED.to_owned(), "false".to_owned())].into(),
            ..record()
        };

        assert_eq!(difference(&plain, &known()), None);
    }

    #[test]
    fn rules_must_agree_only_until_the_networks_are_linked() {
        let closed = NetworkRecord {
            options: [("allow-from".to_owned(), "none".to_owned())].into(),
            ..record()
        };
        let linked = NetworkRecord {
            network: Some("blue".to_owned()),
            ..closed.clone()
        };

        assert_eq!(
            difference(&closed, &known()).as_deref(),
            Some("its allow-from is not `none`")
        );
        assert_eq!(difference(&linked, &known()), None);
    }

    #[test]
    fn every_difference_is_named() {
        let encrypted = [(ENCRYPTED.to_owned(), String::new())].into();
        for (record, difference) in [
            (
                NetworkRecord {
                    subnets: vec!["10.0.2.0/24".parse().unwrap()],
                    ..record()
                },
                "it uses 10.0.1.0/24 and fd00:1::/64, not 10.0.2.0/24",
            ),
            (
                NetworkRecord {
                    gateways: vec![[10, 0, 1, 9].into()],
                    ..record()
                },
                "its gateway is not 10.0.1.9",
            ),
            (
                NetworkRecord {
                    ranges: vec!["10.0.1.64/26".parse().unwrap()],
                    ..record()
                },
                "its IP range is not 10.0.1.64/26",
            ),
            (
                NetworkRecord {
                    is_internal: true,
                    ..record()
                },
                "it is not internal",
            ),
            (
                NetworkRecord {
                    options: encrypted,
                    ..record()
                },
                "it is not encrypted",
            ),
        ] {
            assert_eq!(
                super::difference(&record, &known()).as_deref(),
                Some(difference)
            );
        }
    }

    fn red() -> EngineNetwork {
        EngineNetwork {
            name: "red".to_owned(),
            ..EngineNetwork::default()
        }
    }

    #[test]
    fn the_cluster_gets_a_network_like_dockers() {
        let request = request(&record(), &red());

        assert_eq!(request.name, "red");
        assert_eq!(request.subnets, record().subnets);
        assert!(request.attachable && request.ipv4 && !request.ipv6);
        assert!(request.ranges.is_empty());
    }

    #[test]
    fn a_network_that_docker_only_lists_keeps_its_options() {
        let listed = EngineNetwork {
            options: [(ENCRYPTED.to_owned(), String::new())].into(),
            ..EngineNetwork::default()
        };

        let request = request_of_swarm(&super::record(&listed), &listed);

        assert_eq!(request.options, listed.options);
    }

    #[test]
    fn of_the_defaults_that_a_task_has_brought_only_encryption_counts() {
        let local = NetworkRecord {
            options: [ENCRYPTED, MTU]
                .map(|it| (it.to_owned(), "1".to_owned()))
                .into(),
            ..record()
        };

        let request = request_of_swarm(&local, &red());

        assert!(request.options.keys().eq([ENCRYPTED]));
    }

    #[test]
    fn dockers_mtu_is_that_between_the_hosts() {
        for (node, option, is_encrypted, expected) in [
            ("192.0.2.1", "1400", false, "1350"),
            ("2001:db8::1", "'1400'", false, "1330"),
            ("192.0.2.1", "1500", true, "1408"),
            ("192.0.2.1", "large", false, "large"),
        ] {
            let mut request = request(&record(), &red());
            let options = [
                (MTU, option.to_owned()),
                (ENCRYPTED, is_encrypted.to_string()),
            ];
            request.options = options.map(|(key, value)| (key.to_owned(), value)).into();

            convert_mtu(&mut request, node.parse().unwrap());

            assert_eq!(request.options[MTU], expected);
        }
    }

    #[test]
    fn a_record_takes_dockers_new_subnet_but_not_its_loss() {
        let saved = NetworkRecord {
            network: Some("blue".to_owned()),
            ..record()
        };
        let moved = EngineNetwork {
            subnets: vec![("10.0.2.0/24".parse().unwrap(), Some([10, 0, 2, 1].into()))],
            ..red()
        };

        let now = with_listed_subnets(saved.clone(), &moved);

        assert_eq!(now.subnets, [moved.subnets[0].0]);
        assert_eq!(now.gateways, [IpAddr::from([10, 0, 2, 1])]);
        assert_eq!(now.network, saved.network);
        assert_eq!(with_listed_subnets(saved.clone(), &red()), saved);
    }

    #[test]
    fn dockers_swarm_has_the_first_addresses_for_itself() {
        let request = request_of_swarm(&record(), &red());

        assert_eq!(request.ranges, ["10.0.1.192/26".parse().unwrap()]);
    }

    #[test]
    fn a_range_is_the_clusters_unless_dockers_swarm_uses_it() {
        for (range, is_of_swarm, expected) in [
            ("10.0.1.128/25", false, "10.0.1.128/25"),
            ("10.0.1.128/25", true, "10.0.1.64/26"),
            ("10.0.1.0/25", true, "10.0.1.192/26"),
            ("10.0.1.0/24", true, "10.0.1.192/26"),
        ] {
            let record = NetworkRecord {
                ranges: vec![range.parse().unwrap()],
                ..record()
            };

            let request = if is_of_swarm {
                request_of_swarm
            } else {
                request
            }(&record, &red());

            assert_eq!(request.ranges, [expected.parse().unwrap()], "{range}");
        }
    }

    #[test]
    fn a_default_of_dockerd_is_named_but_not_an_option_that_was_removed() {
        let options = ["com.docker.network.driver.mtu", "direct-routing", "other"];
        let local = NetworkRecord {
            options: options.map(|it| (it.to_owned(), "1".to_owned())).into(),
            ..record()
        };
        let with_options = EngineNetwork {
            options: local.options.clone(),
            ..red()
        };

        assert_eq!(surprises(&local, &red(), &known()).len(), 2);
        assert_eq!(surprises(&local, &with_options, &known()).len(), 1);
        assert_eq!(surprises(&record(), &red(), &known()), []);
    }
}
