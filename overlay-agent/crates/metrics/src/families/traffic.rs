//! Traffic of networks, services and tasks.
//!
//! A host may have thousands of each, so a page has only [`LIMIT`] of each, and says how many are missing.

use std::collections::{BTreeMap, BTreeSet};

use overlay_api::types::{NetworkTraffic, ServiceTraffic, Traffic, Volume};
use overlay_model::TaskState;

use crate::{
    family::Family,
    service_totals::{ServiceVolumes, Volumes},
    snapshot::Plane,
};

/// How many networks, services and tasks a page has.
pub(super) const LIMIT: usize = 500;

pub(super) fn families(plane: &Plane) -> Vec<Family> {
    let Plane {
        traffic,
        service_volumes,
        endpoints,
        tasks,
        ..
    } = plane;
    let Traffic {
        networks, services, ..
    } = traffic;
    let broken_down = broken_down(services);
    let shown_tasks: usize = broken_down.iter().map(|service| service.tasks.len()).sum();
    let all_tasks: usize = services.iter().map(|service| service.tasks.len()).sum();
    let omitted = [
        ("networks", networks.len().saturating_sub(LIMIT)),
        ("services", services.len().saturating_sub(LIMIT)),
        (
            "service_networks",
            service_volumes.len().saturating_sub(LIMIT),
        ),
        ("tasks", all_tasks - shown_tasks),
    ];
    let endpoints = endpoints.iter().take(LIMIT);
    let mut families = vec![Family::by(
        "network",
        "overlay_endpoints",
        "Endpoints on this node",
        endpoints.map(|(network, count)| (network.as_str(), *count)),
    )];
    families.extend(of_networks(&networks[..networks.len().min(LIMIT)]));
    families.extend(of_services(service_volumes));
    let shown = &services[..services.len().min(LIMIT)];
    families.extend([
        connections(shown),
        drained(shown),
        task_connections(&broken_down),
        task_states(tasks),
        Family::by(
            "kind",
            "overlay_omitted_series",
            "Networks, services and tasks that have no time series of their own because the series limit was exceeded",
            omitted.map(|(kind, count)| (kind, count as u64)),
        ),
    ]);
    families
}

fn of_networks(networks: &[NetworkTraffic]) -> [Family; 2] {
    let mut families = [
        Family::new(
            "overlay_network_packets_total",
            "Packets sent and received by this node's endpoints, by network",
        ),
        Family::new(
            "overlay_network_bytes_total",
            "Bytes sent and received by this node's endpoints, by network, including Ethernet headers",
        ),
    ];
    for NetworkTraffic {
        name,
        sent,
        received,
        ..
    } in networks
    {
        add(&mut families, [*sent, *received], |direction| {
            [("network", name.clone()), direction]
        });
    }
    families
}

fn of_services(sums: &ServiceVolumes) -> [Family; 2] {
    let mut families = [
        Family::new(
            "overlay_service_packets_total",
            "Packets sent and received by a service's tasks on this node",
        ),
        Family::new(
            "overlay_service_bytes_total",
            "Bytes sent and received by a service's tasks on this node, including Ethernet headers",
        ),
    ];
    for ((service, network), Volumes { sent, received }) in sums.iter().take(LIMIT) {
        add(&mut families, [*sent, *received], |direction| {
            [
                ("service", service.clone()),
                ("network", network.clone()),
                direction,
            ]
        });
    }
    families
}

/// Adds what was sent and received to the metrics of packets and bytes. `labels` gets the label of the direction.
fn add<const N: usize>(
    [packets, bytes]: &mut [Family; 2],
    [sent, received]: [Volume; 2],
    labels: impl Fn((&'static str, String)) -> [(&'static str, String); N],
) {
    for (direction, volume) in [("sent", sent), ("received", received)] {
        let labels = labels(("direction", direction.to_owned()));
        packets.add(labels.clone(), volume.packets);
        bytes.add(labels, volume.bytes);
    }
}

fn connections(services: &[ServiceTraffic]) -> Family {
    let family = Family::new(
        "overlay_service_connections_total",
        "Connections to a service that this node had to load-balance",
    );
    by_outcome(family, services, |service| {
        [
            ("opened", service.opened),
            ("refused", service.refused),
            ("failed", service.failed),
        ]
    })
}

fn drained(services: &[ServiceTraffic]) -> Family {
    let family = Family::new(
        "overlay_drained_connections_total",
        "TCP connections held by tasks on this node while they were draining",
    );
    by_outcome(family, services, |service| {
        [("ended", service.drained), ("cut", service.cut)]
    })
}

fn by_outcome<const N: usize>(
    mut family: Family,
    services: &[ServiceTraffic],
    outcomes: impl Fn(&ServiceTraffic) -> [(&'static str, u64); N],
) -> Family {
    for service in services {
        for (outcome, count) in outcomes(service) {
            let labels = [
                ("service", service.name.clone()),
                ("outcome", outcome.to_owned()),
            ];
            family.add(labels, count);
        }
    }
    family
}

/// The services whose tasks have series of their own: those with the fewest tasks, and no more than [`LIMIT`] tasks.
fn broken_down(services: &[ServiceTraffic]) -> Vec<&ServiceTraffic> {
    let mut sorted: Vec<&ServiceTraffic> = services.iter().collect();
    sorted.sort_by_key(|service| (service.tasks.len(), &service.name));
    let mut tasks = 0;
    sorted.retain(|service| {
        tasks += service.tasks.len();
        tasks <= LIMIT
    });
    sorted
}

fn task_connections(services: &[&ServiceTraffic]) -> Family {
    // Containers may have the same name, and a series must be unique.
    let mut counts: BTreeMap<[String; 4], u64> = BTreeMap::new();
    for service in services {
        for task in &service.tasks {
            let address = || task.addresses.first().map(ToString::to_string);
            let name = task.name.clone().or_else(address).unwrap_or_default();
            let labels = [
                service.name.clone(),
                task.network.clone(),
                name,
                task.node.clone(),
            ];
            *counts.entry(labels).or_default() += task.opened;
        }
    }
    let mut family = Family::new(
        "overlay_task_connections_total",
        "Connections that this node has assigned to a task",
    );
    for ([service, network, task, node], count) in counts {
        let labels = [
            ("service", service),
            ("network", network),
            ("task", task),
            ("node", node),
        ];
        family.add(labels, count);
    }
    family
}

fn task_states(tasks: &BTreeMap<(String, TaskState), u64>) -> Family {
    let mut family = Family::new(
        "overlay_tasks",
        "Service tasks on this node; a task on two networks is counted twice",
    );
    let services: BTreeSet<&String> = tasks.keys().map(|(service, _)| service).collect();
    let first_omitted = services.into_iter().nth(LIMIT);
    let is_shown = |service: &String| first_omitted.is_none_or(|omitted| service < omitted);
    for ((service, state), count) in tasks.iter().filter(|((service, _), _)| is_shown(service)) {
        let labels = [("service", service.clone()), ("state", state.to_string())];
        family.add(labels, *count);
    }
    family
}
