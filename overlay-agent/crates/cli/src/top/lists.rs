//! The panels for nodes, networks, services and traffic pairs.

use std::{collections::BTreeMap, net::IpAddr};

use overlay_api::types::{ManagerInfo, NodeInfo, NodeState, Reachability, Traffic, Volume};
use overlay_model::{Availability, Role};

use super::{
    board::{Column, Panel, Row},
    history::History,
    rate::short,
    sample::Sample,
};
use crate::{
    output::{manager, state},
    plain::plain,
};

const NODE: &[Column] = &[Column::text("STATUS"), Column::text("ROLE")];
const KNOWN_MANAGER: &[Column] = &[Column::text("STATUS"), Column::text("ADDRESS")];

/// All nodes or, on a worker, only the managers.
pub(super) fn nodes(history: &History) -> Panel {
    let sample = &history.latest;
    let cluster = sample.status.cluster.as_ref();
    let (title, columns, rows, placeholder) = match (&sample.lists.nodes, cluster) {
        (Err(_a_worker), Some(cluster)) => {
            let managers = cluster.managers.iter().map(known_manager);
            ("MANAGERS", KNOWN_MANAGER, managers.collect(), String::new())
        }
        (nodes, _) => {
            let rows = nodes.iter().flatten().map(node);
            ("NODES", NODE, rows.collect(), placeholder(nodes, "none"))
        }
    };
    Panel {
        title,
        columns,
        rows,
        is_ordered: false,
        placeholder,
    }
}

fn node(node: &NodeInfo) -> Row {
    let role = match (node.spec.role, &node.manager_status) {
        (Role::Manager, Some(status)) if status.leader => "Leader",
        (Role::Manager, _) => "Manager",
        (Role::Worker, _) => "Worker",
    };
    let role = match node.spec.availability {
        Availability::Active => role.to_owned(),
        Availability::Pause | Availability::Drain => format!("{role}, {}", node.spec.availability),
    };
    let cells = vec![
        plain(&node.description.hostname),
        state(node.status.state).to_owned(),
        role,
    ];
    let is_ready = node.status.state == NodeState::Ready;
    Row::new(cells, !is_ready, 0)
}

fn known_manager(known: &ManagerInfo) -> Row {
    let cells = vec![
        plain(&known.hostname),
        manager(known.leader, known.reachability).to_owned(),
        known.addr.ip().to_string(),
    ];
    Row::new(cells, known.reachability == Reachability::Unreachable, 0)
}

/// Every network with the traffic of this node's containers.
pub(super) fn networks(history: &History) -> Panel {
    let lists = &history.latest.lists;
    let rates = history.rates(|sample| {
        counters(sample, |traffic| {
            let networks = traffic.networks.iter();
            networks.map(|network| (network.vni, bits(network.sent) + bits(network.received)))
        })
    });
    let networks = lists.networks.iter().flatten().map(|network| {
        let rate = rates.get(&network.vni).copied().unwrap_or_default();
        let subnets: Vec<String> = network.subnets.iter().map(ToString::to_string).collect();
        let text = counted(history, rate);
        let cells = vec![plain(&network.name), subnets.join(","), text];
        Row::new(cells, false, rate)
    });
    Panel {
        title: "NETWORKS",
        columns: const { &[Column::text("SUBNET"), Column::number("BIT/S")] },
        rows: networks.collect(),
        is_ordered: false,
        placeholder: placeholder(
            &lists.networks,
            "none; run `overlay network create` to create one",
        ),
    }
}

/// All services or, on a worker, those with traffic on it.
pub(super) fn services(history: &History) -> Panel {
    let lists = &history.latest.lists;
    let opened = history.rates(|sample| {
        counters(sample, |traffic| {
            let services = traffic.services.iter();
            services.map(|service| (service.name.as_str(), service.opened))
        })
    });
    let refused = history.rates(|sample| {
        counters(sample, |traffic| {
            let services = traffic.services.iter();
            services.map(|service| (service.name.as_str(), service.refused + service.failed))
        })
    });
    let row = |name: &str, tasks: String, is_short: bool| {
        let rate = |rates: &BTreeMap<&str, u64>| rates.get(name).copied().unwrap_or_default();
        let (opened, refused) = (rate(&opened), rate(&refused));
        let texts = [opened, refused].map(|rate| counted(history, rate));
        let cells = [plain(name), tasks].into_iter().chain(texts).collect();
        Row::new(cells, is_short || refused > 0, opened)
    };
    let rows = match (&lists.services, &history.latest.traffic) {
        (Ok(services), _) => services
            .iter()
            .map(|service| {
                let status = service.service_status;
                let tasks = format!("{}/{}", status.running_tasks, status.desired_tasks);
                row(&service.spec.name, tasks, status.is_short())
            })
            .collect(),
        (Err(_a_worker), Ok(traffic)) => {
            let services = traffic.services.iter();
            services
                .map(|service| row(&service.name, "?".to_owned(), false))
                .collect()
        }
        (Err(_), Err(_)) => Vec::new(),
    };
    Panel {
        title: "SERVICES",
        columns: const {
            &[
                Column::number("TASKS"),
                Column::number("CONN/S"),
                Column::number("FAIL/S"),
            ]
        },
        rows,
        is_ordered: false,
        placeholder: placeholder(
            &lists.services,
            "none; run `overlay service create` to create one",
        ),
    }
}

/// Recent traffic between pairs of addresses.
pub(super) fn talks(history: &History) -> Panel {
    let traffic = &history.latest.traffic;
    let rates = history.averages(|sample| {
        counters(sample, |traffic| {
            let talks = traffic.talks.iter();
            talks.map(|talk| {
                let key = (talk.network.as_str(), talk.source, talk.destination);
                (key, talk.bytes.saturating_mul(8))
            })
        })
    });
    let talks = traffic.iter().flat_map(|traffic| &traffic.talks);
    let rows = talks.filter_map(|talk| {
        let key = (talk.network.as_str(), talk.source, talk.destination);
        let rate = *rates.get(&key).filter(|rate| **rate > 0)?;
        let cells = vec![
            named(talk.source_name.as_deref(), talk.source),
            named(talk.destination_name.as_deref(), talk.destination),
            plain(&talk.network),
            short(rate),
        ];
        Some(Row::new(cells, false, rate))
    });
    Panel {
        title: "FROM",
        columns: const {
            &[
                Column::text("TO"),
                Column::extra("NETWORK"),
                Column::number("BIT/S"),
            ]
        },
        rows: rows.collect(),
        is_ordered: false,
        placeholder: placeholder(traffic, "no traffic"),
    }
}

/// An address by its name, where it has one. A task of Docker Swarm is called `SERVICE.SLOT.ID`, and loses its ID.
fn named(name: Option<&str>, address: IpAddr) -> String {
    const ID_LENGTH: usize = 25;
    let Some(name) = name else {
        return address.to_string();
    };
    let task = name
        .rsplit_once('.')
        .filter(|(_, id)| id.len() == ID_LENGTH);
    plain(task.map_or(name, |(task, _)| task))
}

/// A traffic rate, or `?` if the agent does not report traffic.
fn counted(history: &History, rate: u64) -> String {
    match &history.latest.traffic {
        Ok(_) => short(rate),
        Err(_) => "?".to_owned(),
    }
}

pub(super) fn bits(volume: Volume) -> u64 {
    volume.bytes.saturating_mul(8)
}

fn counters<'a, K: Ord, I: Iterator<Item = (K, u64)>>(
    sample: &'a Sample,
    read: impl FnOnce(&'a Traffic) -> I,
) -> BTreeMap<K, u64> {
    sample
        .traffic
        .as_ref()
        .map_or_else(|_| BTreeMap::new(), |traffic| read(traffic).collect())
}

/// The text for an empty panel: the agent's error, or `nothing`.
fn placeholder<T>(fetched: &Result<T, String>, nothing: &str) -> String {
    fetched
        .as_ref()
        .err()
        .cloned()
        .unwrap_or_else(|| nothing.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_is_shown_without_its_id() {
        let shown = |name| named(Some(name), [10, 0, 1, 2].into());

        assert_eq!(shown("shop_web.2.jufcf8pru639plkpyfnd00w5x"), "shop_web.2");
        assert_eq!(shown("db.internal"), "db.internal");
    }
}
