//! Services of Docker's swarm on networks of the cluster: the cluster has each of them as well, and so their virtual
//! addresses and published ports lead to their tasks on every node.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use overlay_cluster::state::{Change, CreateService, HealthEdit, PortPattern, ServiceEdit};
use overlay_docker::engine::{Engine, EngineError, EngineService};
use overlay_model::{
    ClusterService, ClusterView, EndpointMode, NetworkId, PortSpec, PublishedPort, ServiceId,
};
use tracing::{debug, warn};

use super::{ORIGIN, driver::DockerDriver, service_id};

/// Seconds for which connections to a task may go on when it is about to end: as long as `docker stop` waits.
const DRAIN_S: u32 = 10;

/// The label with the tasks that Docker's managers are about to end, separated by commas.
const ENDING: &str = "overlay.docker.ending";

/// Time between two looks while Docker still chooses ports and addresses.
const PENDING_INTERVAL: Duration = Duration::from_millis(100);

/// Time between two looks for tasks that are about to end.
const TASK_INTERVAL: Duration = Duration::from_millis(400);

/// Time between two looks on a node that cannot manage: it may be promoted, and Docker's swarm may get a leader again.
const ROLE_INTERVAL: Duration = Duration::from_secs(5);

/// Has the cluster know the services of Docker's swarm. Only managers of both swarms can do that. Returns how soon to look
/// again.
pub(super) async fn sync(
    driver: &DockerDriver,
    engine: &Engine,
) -> Result<Option<Duration>, EngineError> {
    if !driver.is_for_swarm() {
        return Ok(None);
    }
    let Ok(access) = driver.agent.manager() else {
        return Ok(Some(ROLE_INTERVAL));
    };
    let Some(services) = engine.services().await? else {
        return Ok(Some(ROLE_INTERVAL));
    };
    let ending = engine.ending_tasks().await?;
    let records = driver.records.networks.all().into_iter();
    let names: BTreeMap<String, String> = records
        .filter_map(|(id, record)| Some((id, record.network?)))
        .collect();
    let view = access.view.borrow().clone();
    let mut has_failed = false;
    for change in changes(&services, &ending, &names, &view) {
        debug!(?change, "syncing a Docker service");
        if let Err(error) = access.managers.change(change).await {
            warn!(%error, "could not sync a Docker service; will retry");
            has_failed = true;
        }
    }
    Ok(next_sync(&services, has_failed))
}

/// How soon to look again; `None`: at Docker's next event.
fn next_sync(services: &[EngineService], has_failed: bool) -> Option<Duration> {
    if services.is_empty() {
        has_failed.then_some(ROLE_INTERVAL)
    } else if services.iter().any(|service| service.is_pending) {
        Some(PENDING_INTERVAL)
    } else {
        Some(TASK_INTERVAL)
    }
}

pub(super) fn is_ending(service: &ClusterService, task: &str) -> bool {
    let ending = service.labels.get(ENDING);
    ending.is_some_and(|ending| ending.split(',').any(|other| other == task))
}

/// What the cluster has to change. `names` has the networks of the cluster by Docker's identifiers.
fn changes(
    services: &[EngineService],
    ending: &[(String, String)],
    names: &BTreeMap<String, String>,
    view: &ClusterView,
) -> Vec<Change> {
    let mut changes = Vec::new();
    let mut wanted: BTreeSet<ServiceId> = BTreeSet::new();
    for service in services {
        let ours = service.networks.iter().filter_map(|id| names.get(id));
        let networks = ours.filter_map(|name| view.network(name));
        let networks: BTreeSet<NetworkId> = networks.map(|network| network.id).collect();
        let id = service_id(&service.id);
        if networks.is_empty() {
            continue;
        }
        wanted.insert(id);
        if service.is_pending {
            continue;
        }
        match view.services.get(&id) {
            Some(known) => {
                let ending = ending.iter().filter(|(of, _)| *of == service.id);
                let ending: Vec<&str> = ending.map(|(_, task)| task.as_str()).collect();
                changes.extend(update(service, &ending, &networks, known, view));
            }
            None => changes.push(Change::CreateService(Box::new(CreateService {
                id,
                name: service.name.clone(),
                networks: networks.into_iter().collect(),
                mode: mode(service),
                ports: service.ports.clone(),
                drain_s: DRAIN_S,
                health: None,
                labels: labels(service),
                options: BTreeMap::new(),
            }))),
        }
    }
    let known = view.services.values();
    let of_docker = known.filter(|service| service.is_of_docker());
    let gone = of_docker.filter(|known| !wanted.contains(&known.id));
    changes.extend(gone.map(|known| Change::RemoveService { service: known.id }));
    changes
}

fn update(
    service: &EngineService,
    ending: &[&str],
    networks: &BTreeSet<NetworkId>,
    known: &ClusterService,
    view: &ClusterView,
) -> Option<Change> {
    let present = known
        .networks
        .keys()
        .filter_map(|vni| view.networks.get(vni));
    let present: BTreeSet<NetworkId> = present.map(|network| network.id).collect();
    let published = |port: &PortSpec| port.at(0);
    let ports: BTreeSet<PublishedPort> = service.ports.iter().map(published).collect();
    let mut new_labels = labels(service);
    new_labels.retain(|name, value| known.labels.get(name) != Some(value));
    if !ending.iter().all(|task| is_ending(known, task)) {
        new_labels.insert(ENDING.to_owned(), ending.join(","));
    }
    let is_new = |port: &&PortSpec| !known.ports.contains(&published(port));
    let edit = ServiceEdit {
        add_networks: networks.difference(&present).copied().collect(),
        remove_networks: present.difference(networks).copied().collect(),
        add_ports: service.ports.iter().filter(is_new).cloned().collect(),
        remove_ports: known.ports.difference(&ports).map(pattern).collect(),
        add_labels: new_labels,
        mode: Some(mode(service)).filter(|mode| *mode != known.mode),
        health: HealthEdit::Keep,
        ..ServiceEdit::default()
    };
    (edit != ServiceEdit::default()).then(|| Change::UpdateService {
        service: known.id,
        edit: Box::new(edit),
    })
}

fn mode(service: &EngineService) -> EndpointMode {
    if service.is_virtual {
        EndpointMode::Vip
    } else {
        EndpointMode::Dnsrr
    }
}

/// What the managers keep of Docker's choices.
fn labels(service: &EngineService) -> BTreeMap<String, String> {
    let addresses: Vec<String> = service.addresses.iter().map(IpAddr::to_string).collect();
    BTreeMap::from([
        (ORIGIN.to_owned(), service.id.clone()),
        (ClusterService::ADDRESSES.to_owned(), addresses.join(",")),
    ])
}

fn pattern(port: &PublishedPort) -> PortPattern {
    PortPattern {
        target: port.target,
        following: port.following,
        protocol: port.protocol,
        mode: port.mode,
        published: Some(port.published),
        address: None,
    }
}

#[cfg(test)]
mod tests {
    use overlay_model::{ClusterNetwork, Network, Protocol, PublishMode, Vni};

    use super::*;

    fn view() -> ClusterView {
        let network = Network {
            name: "blue".to_owned(),
            vni: Vni::LEAST,
            subnets: vec!["10.0.1.0/24".parse().unwrap()],
            gateways: vec![[10, 0, 1, 1].into()],
            mtu: None,
        };
        ClusterView {
            networks: [(
                Vni::LEAST,
                ClusterNetwork::configured(network, false, false),
            )]
            .into(),
            ..ClusterView::default()
        }
    }

    fn names() -> BTreeMap<String, String> {
        [("n1".to_owned(), "blue".to_owned())].into()
    }

    fn web(published: u16) -> EngineService {
        EngineService {
            id: "jazkdyiuet39ewzas9k94au7c".to_owned(),
            name: "web".to_owned(),
            networks: vec!["n1".to_owned()],
            addresses: vec![[10, 0, 0, 4].into(), [10, 0, 1, 2].into()],
            is_virtual: true,
            ports: vec![PortSpec {
                protocol: Protocol::Tcp,
                published: Some(published),
                target: 80,
                mode: PublishMode::Ingress,
                address: None,
                following: 0,
                from: BTreeSet::new(),
            }],
            is_pending: false,
        }
    }

    /// The view after the managers have created the service.
    fn with(service: &EngineService) -> ClusterView {
        let [Change::CreateService(created)] =
            &changes(std::slice::from_ref(service), &[], &names(), &view())[..]
        else {
            panic!("one service is to be made");
        };
        let known = ClusterService {
            id: created.id,
            name: created.name.clone(),
            networks: [(Vni::LEAST, vec![[10, 0, 1, 254].into()])].into(),
            mode: created.mode,
            ports: created.ports.iter().map(|port| port.at(0)).collect(),
            direct_return: false,
            drain_s: created.drain_s,
            health: None,
            labels: created.labels.clone(),
            options: BTreeMap::new(),
            created: 0,
            updated: 0,
            version: 1,
        };
        ClusterView {
            services: [(known.id, known.into())].into(),
            ..view()
        }
    }

    #[test]
    fn the_cluster_has_each_service_once_with_dockers_addresses() {
        let view = with(&web(8080));

        assert_eq!(changes(&[web(8080)], &[], &names(), &view), []);
        let known = view.services.values().next().unwrap();
        let subnets = |_| vec!["10.0.1.0/24".parse().unwrap()];
        let chosen = known.with_chosen_addresses(subnets).unwrap();
        assert_eq!(chosen.networks[&Vni::LEAST], [IpAddr::from([10, 0, 1, 2])]);
    }

    #[test]
    fn a_changed_port_is_replaced_and_a_removed_service_goes() {
        let view = with(&web(8080));

        let changed = changes(&[web(8081)], &[], &names(), &view);
        let [Change::UpdateService { edit, .. }] = &changed[..] else {
            panic!("{changed:?}");
        };
        assert_eq!(edit.add_ports[0].published, Some(8081));
        assert_eq!(edit.remove_ports[0].published, Some(8080));
        assert!(edit.add_labels.is_empty());

        let gone = changes(&[], &[], &names(), &view);
        assert!(matches!(gone[..], [Change::RemoveService { .. }]));
    }

    #[test]
    fn services_on_networks_of_other_drivers_and_pending_ones_are_left_alone() {
        let other = EngineService {
            networks: vec!["n2".to_owned()],
            ..web(80)
        };
        let pending = EngineService {
            is_pending: true,
            ..web(80)
        };

        assert_eq!(changes(&[other, pending], &[], &names(), &view()), []);
    }

    #[test]
    fn a_failed_removal_of_the_last_service_is_tried_again() {
        assert_eq!(next_sync(&[], true), Some(ROLE_INTERVAL));
        assert_eq!(next_sync(&[], false), None);
        assert_eq!(next_sync(&[web(80)], false), Some(TASK_INTERVAL));
    }

    #[test]
    fn the_nodes_hear_of_tasks_that_are_about_to_end() {
        let view = with(&web(80));
        let ending = [(web(80).id, "t1".to_owned()), (web(80).id, "t2".to_owned())];

        let changed = changes(&[web(80)], &ending, &names(), &view);

        let [Change::UpdateService { edit, .. }] = &changed[..] else {
            panic!("{changed:?}");
        };
        let ending_label = edit.add_labels.get(ENDING).map(String::as_str);
        assert_eq!(ending_label, Some("t1,t2"));
    }
}
