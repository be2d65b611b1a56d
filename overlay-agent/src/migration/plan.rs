//! What a migration would do, and what stands in its way.

use std::collections::BTreeSet;

use overlay_api::{
    ApiError,
    types::{ContainerMove, Migration, MigrationPlan, NetworkMove, ServiceMove},
};
use overlay_cluster::state::ENCRYPTED;
use overlay_docker::{
    engine::{EngineNode, NetworkSpec, WholeService},
    is_our_driver,
};
use overlay_model::{
    Member,
    policy::{Direction, network_rule},
    spelling::LABELS,
};
use serde_json::json;

use super::{
    nodes,
    route::Route,
    survey::{Survey, unavailable},
};
use crate::{
    agent::Agent,
    member::migration::{Action, Leg, PlainContainer},
};

pub(crate) async fn plan(agent: &Agent, call: Migration) -> Result<MigrationPlan, ApiError> {
    let survey = Survey::take(agent, &call).await?;
    let mut plan = MigrationPlan {
        networks: survey.routes.iter().map(network).collect(),
        ..MigrationPlan::default()
    };
    let open: Vec<&Route> = survey
        .routes
        .iter()
        .filter(|it| !it.is_finished())
        .collect();
    if open.is_empty() {
        return Ok(plan);
    }
    let listed = survey.engine.nodes().await.map_err(unavailable)?.objects;
    let unready = listed
        .iter()
        .filter_map(|it| unready(it, &survey.nodes, call.back));
    refuse(unready.collect())?;

    let (mut obstacles, mut differences) = (Vec::new(), BTreeSet::new());
    let legs: Vec<_> = open.iter().map(|it| it.leg()).collect();
    for (route, leg) in open.iter().zip(&legs) {
        let name = route.name();
        if route.temporary.is_none() {
            route.temporary_spec(&survey.pools, &survey.taken())?;
        }
        obstacles.extend(survey.rival(route).map(|rival| {
            format!("the subnet of network {name} would overlap that of {rival}; choose another one with --subnet")
        }));
        differences.extend(of_network(route));
        let change = Change::of(route);
        for service in survey.services().on(&leg.ids()) {
            differences.extend(of_service(service, change));
        }
        for (node, report) in nodes::ask(agent, &survey.nodes, Action::Examine, leg).await? {
            obstacles.extend(
                report
                    .obstacles
                    .iter()
                    .map(|it| format!("on node {node}, {it}")),
            );
            for container in report.containers {
                differences.extend(of_container(&container, name, change));
                let (name, node) = (container.name, node.clone());
                let container = ContainerMove { name, node };
                if !plan.containers.contains(&container) {
                    plan.containers.push(container);
                }
            }
        }
        obstacles.extend(own_services(agent, name));
    }
    let ids: Vec<&str> = legs.iter().flat_map(Leg::ids).collect();
    for service in survey.services().on(&ids) {
        if service.spec.is_job() {
            let name = &service.spec.name;
            obstacles.push(format!(
                "job {name} would run again with each update; remove it first"
            ));
        }
        let tasks = survey.services().tasks_of(service).len() as u64;
        plan.services.push(service_move(service, tasks, call.fast));
    }
    refuse(obstacles)?;
    plan.services
        .sort_by(|one, other| one.name.cmp(&other.name));
    plan.differences = differences.into_iter().collect();
    Ok(plan)
}

fn refuse(obstacles: Vec<String>) -> Result<(), ApiError> {
    match obstacles
        .into_iter()
        .reduce(|all, next| format!("{all}\n  {next}"))
    {
        None => Ok(()),
        Some(all) => Err(ApiError::conflict(format!(
            "cannot migrate; nothing was changed:\n  {all}"
        ))),
    }
}

/// A node without an agent has no containers on this driver, and so does not keep a network from going back.
fn unready(node: &EngineNode, agents: &[Member], is_back: bool) -> Option<String> {
    let name = &node.hostname;
    let has_agent = agents.iter().any(|it| it.docker_node() == Some(&node.id));
    if !node.is_ready {
        Some(format!(
            "node {name} is not ready; start it, or run `docker node rm {name}`"
        ))
    } else if is_back || has_agent && node.plugin.is_some() {
        None
    } else {
        Some(format!(
            "node {name} does not have the driver; install the package there, and run `overlay setup`"
        ))
    }
}

/// Those of `overlay service create` would keep the cluster's copy of a network from being replaced.
fn own_services(agent: &Agent, network: &str) -> Vec<String> {
    let view = agent.view().unwrap_or_default();
    let vni = view.network(network).map(|it| it.network.vni);
    let services = view.services.values().filter(|it| !it.is_of_docker());
    let there = services.filter(|it| vni.is_some_and(|vni| it.networks.contains_key(&vni)));
    there
        .map(|it| {
            format!(
                "Docker does not know the service {0}; run `overlay service rm {0}` first",
                it.name
            )
        })
        .collect()
}

fn network(route: &Route) -> NetworkMove {
    let wanted = &route.wanted;
    NetworkMove {
        name: wanted.name.clone(),
        driver: wanted.driver.clone(),
        subnets: wanted.subnets().map(|it| it.to_string()).collect(),
        encrypted: wanted.options.contains_key(ENCRYPTED),
        temporary: (!route.is_finished()).then(|| route.temporary_name()),
        begun: route.temporary.is_some(),
        stack_file: stack_file(route.original(), wanted),
    }
}

/// JSON's strings are YAML's, too.
fn stack_file(from: &NetworkSpec, to: &NetworkSpec) -> String {
    let mut keys = vec![format!("driver: {}", json!(to.driver))];
    if !to.options.is_empty() {
        let options = to
            .options
            .iter()
            .map(|(name, value)| format!("{}: {}", json!(name), json!(value)));
        keys.push(format!(
            "driver_opts: {{{}}}",
            options.collect::<Vec<_>>().join(", ")
        ));
    }
    if let Some(subnet) = to.subnets().next().filter(|_| to.ipam != from.ipam) {
        keys.push(format!("ipam: {{config: [{{subnet: {subnet}}}]}}"));
    }
    format!("{{{}}}", keys.join(", "))
}

fn service_move(service: &WholeService, tasks: u64, is_fast: bool) -> ServiceMove {
    let spec = &service.spec;
    let stops_all = !spec.starts_first() && !(1..tasks).contains(&spec.parallelism());
    ServiceMove {
        name: spec.name.clone(),
        tasks,
        restarts: if is_fast { 2 } else { 4 },
        interrupted: tasks > 0 && (is_fast || stops_all),
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Change {
    ToOurs,
    ToDockers,
    SameDriver,
}

impl Change {
    fn of(route: &Route) -> Self {
        let mut specs = route
            .named
            .iter()
            .chain(&route.temporary)
            .map(|it| &it.spec);
        let is_ours = is_our_driver(&route.wanted.driver);
        if specs.all(|it| is_our_driver(&it.driver) == is_ours) {
            Self::SameDriver
        } else if is_ours {
            Self::ToOurs
        } else {
            Self::ToDockers
        }
    }

    /// What becomes of a setting that only this driver reads.
    fn effect(self, setting: &str) -> Option<String> {
        match self {
            Self::ToOurs => Some(format!("{setting} takes effect.")),
            Self::ToDockers => Some(format!("{setting} lapses.")),
            Self::SameDriver => None,
        }
    }
}

fn of_network(route: &Route) -> Vec<String> {
    let (name, wanted) = (route.name(), &route.wanted);
    let lists = Direction::BOTH.into_iter().filter_map(|it| {
        let list = wanted
            .options
            .get(it.key())
            .or(wanted.labels.get(it.label()))?;
        Change::of(route).effect(&format!(
            "The policy `{}: {list}` of network {name}",
            it.key()
        ))
    });
    let is_laid_open =
        route.original().options.contains_key(ENCRYPTED) && !wanted.options.contains_key(ENCRYPTED);
    let open = is_laid_open.then(|| format!("Network {name} is no longer encrypted."));
    lists.chain(open).collect()
}

fn of_service(service: &WholeService, change: Change) -> Vec<String> {
    let (name, labels) = (&service.spec.name, service.spec.all_labels());
    let ours = labels
        .iter()
        .filter(|(label, _)| LABELS.contains(&label.as_str()) || network_rule(label).is_some());
    let effect =
        |(label, value)| change.effect(&format!("The label `{label}: {value}` of service {name}"));
    let clients = match change {
        Change::ToOurs => {
            Some("the real addresses of its clients, and no longer one of the ingress network")
        }
        Change::ToDockers => {
            Some("an address of the ingress network, and no longer those of its clients")
        }
        Change::SameDriver => None,
    };
    let clients = clients.filter(|_| service.spec.has_mesh_ports());
    let clients = clients.map(|it| format!("Service {name} sees {it}."));
    ours.filter_map(effect).chain(clients).collect()
}

fn of_container(container: &PlainContainer, network: &str, change: Change) -> Vec<String> {
    let name = &container.name;
    let policy = change.effect(&format!("The policy of container {name}"));
    let addresses = format!(
        "The containers on {network} get other addresses, their open connections there end, and they may be unable to start until \
         the migration has finished. Afterwards, restart those that keep addresses which they have looked up, as nginx does."
    );
    let traefik = format!(
        "Traefik may call container {name} on one of its other networks, and fail, until {network} is there again."
    );
    let all = [
        policy.filter(|_| container.has_policy),
        Some(addresses),
        container.may_confuse_traefik.then_some(traefik),
    ];
    all.into_iter().flatten().collect()
}
