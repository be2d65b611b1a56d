//! The labels by which a service sets the policy of one of its networks. Pure.
//!
//! A label may replace a list that its service has set since it joined the network, and give a network its first one. Any other list it may only narrow. Without
//! the label the list stays, so that removing a proxy opens nothing.
//!
//! The temporary network of a migration has the lists of the network for which it stands in.

use std::collections::{BTreeMap, BTreeSet};

use overlay_cluster::state::{Change, ServiceEdit};
use overlay_docker::engine::EngineService;
use overlay_model::{
    ClusterNetwork, ClusterService, ClusterView,
    policy::{Direction, STACK, network_rule},
    rule,
};

use super::plan::{Plan, Survey};
use crate::{
    agent::temporary_network::{followed_by, stands_in_for},
    docker::{service_steps::Step, swarm::networks::Counterpart, translation::service_id},
    problems::Problem,
};

pub(super) fn extend(plan: &mut Plan, survey: &Survey, view: &ClusterView) {
    let temporaries = view.networks.values();
    plan.steps
        .extend(temporaries.filter_map(|it| following(it, view)));
    for service in &survey.services.objects {
        let Some(known) = view.services.get(&service_id(&service.id)) else {
            continue;
        };
        plan.steps.extend(forgetting(survey, service, known, view));
        for (label, list) in &service.labels {
            let Some((name, direction)) = network_rule(label) else {
                continue;
            };
            let outcome = match network_of(survey, service, name, view) {
                Some(network) => steps(known, network, direction, list.clone()),
                None => Err(Problem::new(
                    format!(
                        "the label {label} has no effect, because the service is on no such network of this driver"
                    ),
                    "correct the network's name",
                )),
            };
            match outcome {
                Ok(steps) => plan.steps.extend(steps),
                Err(problem) => plan.problems.push(problem.of_service(&service.name)),
            }
        }
    }
}

fn following(temporary: &ClusterNetwork, view: &ClusterView) -> Option<Step> {
    let (own, wanted) = (&temporary.options, &followed_by(temporary, view)?.options);
    let keys = own.keys().chain(wanted.keys());
    let options: BTreeMap<_, _> = keys
        .filter(|key| ClusterNetwork::is_changeable(key) && own.get(*key) != wanted.get(*key))
        .map(|key| (key.clone(), wanted.get(key).cloned()))
        .collect();
    let name = &temporary.network.name;
    (!options.is_empty()).then(|| Step {
        service: name.clone(),
        action: format!("update the options of network {name}"),
        change: Change::UpdateNetwork {
            network: temporary.id,
            options,
        },
    })
}

/// The name by which labels know a network, before, during and after a migration.
fn lasting_name(network: &ClusterNetwork) -> String {
    stands_in_for(&network.labels).unwrap_or_else(|| network.network.name.clone())
}

/// The label of a service in the cluster that has the list which the service has set last.
fn record(network: &ClusterNetwork, direction: Direction) -> String {
    format!("{}{}.{direction}", records(), lasting_name(network))
}

/// How the names of these labels begin.
fn records() -> String {
    format!("{}.set.", ClusterService::OF_DOCKER)
}

/// A service that leaves a network gives up its lists, because the name may come to mean another network.
fn forgetting(
    survey: &Survey,
    service: &EngineService,
    known: &ClusterService,
    view: &ClusterView,
) -> Option<Step> {
    let prefix = records();
    let labels = known.labels.keys().filter(|it| it.starts_with(&prefix));
    let mut stale: BTreeSet<String> = labels.cloned().collect();
    if stale.is_empty() {
        return None;
    }
    let networks = survey.resolve(service.networks.keys(), view);
    for id in service.networks.keys() {
        if survey.networks.get(id) != Some(&Counterpart::Foreign) {
            // One that the cluster does not have yet may be the new network of a migration.
            let network = networks.get(id)?;
            for direction in Direction::BOTH {
                stale.remove(&record(network, direction));
            }
        }
    }
    (!stale.is_empty()).then(|| Step {
        service: service.name.clone(),
        action: "give up the lists of its former networks".to_owned(),
        change: Change::UpdateService {
            service: known.id,
            edit: Box::new(ServiceEdit {
                remove_labels: stale,
                ..ServiceEdit::default()
            }),
        },
    })
}

/// A stack's network also has its short name.
fn network_of<'a>(
    survey: &Survey,
    service: &'a EngineService,
    name: &str,
    view: &'a ClusterView,
) -> Option<&'a ClusterNetwork> {
    let networks = survey.resolve(service.networks.keys(), view);
    let in_stack = service.labels.get(STACK).map(|it| format!("{it}_{name}"));
    let mut names = [name].into_iter().chain(in_stack.as_deref());
    let known = names.find_map(|name| networks.values().find(|it| lasting_name(it) == name))?;
    Some(followed_by(known, view).unwrap_or(known))
}

fn steps(
    service: &ClusterService,
    network: &ClusterNetwork,
    direction: Direction,
    list: String,
) -> Result<Vec<Step>, Problem> {
    let (key, name) = (direction.key(), &network.network.name);
    let present = network.options.get(key);
    // Reading the labels reports an invalid list.
    if present == Some(&list) || rule::parse(&list).is_err() {
        return Ok(Vec::new());
    }
    let record = record(network, direction);
    let other = present.filter(|it| service.labels.get(&record) != Some(it));
    if let Some(other) = other.filter(|it| !is_within(&list, it)) {
        return Err(Problem::new(
            format!("its label would widen `{key}: {other}` of network {name}, and has no effect"),
            format!(
                "to leave the list to the label, run `overlay network update --opt-rm {key} {name}`"
            ),
        ));
    }
    let mut changes = vec![Change::UpdateNetwork {
        network: network.id,
        options: [(key.to_owned(), Some(list.clone()))].into(),
    }];
    if other.is_none() {
        let edit = ServiceEdit {
            add_labels: [(record, list)].into(),
            ..ServiceEdit::default()
        };
        changes.push(Change::UpdateService {
            service: service.id,
            edit: Box::new(edit),
        });
    }
    let step = |change| Step {
        service: service.name.clone(),
        action: format!("set {key} of network {name}"),
        change,
    };
    Ok(changes.into_iter().map(step).collect())
}

/// Whether one list has no rule that another lacks.
fn is_within(list: &str, other: &str) -> bool {
    let [rules, others, all] = [list, other, "any"].map(|it| rule::parse(it).unwrap_or_default());
    [all, rules]
        .iter()
        .any(|some| some.iter().all(|it| others.contains(it)))
}
