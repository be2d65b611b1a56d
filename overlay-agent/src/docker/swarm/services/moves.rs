//! What goes wrong unnoticed when stacks move from one network to another. Pure.

use std::collections::{BTreeMap, BTreeSet};

use overlay_cluster::state::ENCRYPTED;
use overlay_docker::{
    DOCKERS_DRIVER,
    engine::{EngineNetwork, EngineService},
    is_our_driver,
};
use overlay_model::{ClusterView, policy::STACK};

use super::plan::Survey;
use crate::{docker::networks::search_rank, problems::Problem};

/// The services that have a name on a network, by Docker's identifier of the network and the name.
type Holders<'a> = BTreeMap<(&'a str, &'a str), Vec<&'a EngineService>>;

/// A network of a service, by Docker's identifier.
type Network<'a> = (&'a str, &'a EngineNetwork);

pub(super) fn problems(survey: &Survey, view: &ClusterView) -> Vec<Problem> {
    let services = &survey.services.objects;
    let mut holders = Holders::new();
    let mut short_names: BTreeMap<&String, BTreeSet<&str>> = BTreeMap::new();
    for service in services {
        for (network, aliases) in &service.networks {
            for alias in aliases {
                holders.entry((network, alias)).or_default().push(service);
            }
            if let Some(stack) = service.labels.get(STACK) {
                let names = short_names.entry(stack).or_default();
                names.extend(aliases.iter().map(String::as_str));
            }
        }
    }
    let mut problems = Vec::new();
    for service in services.iter().filter(|it| survey.is_ours(it)) {
        let networks = searched(survey, service);
        let names = service.labels.get(STACK).and_then(|it| short_names.get(it));
        let names = names.into_iter().flatten();
        let found = names.filter_map(|name| astray(service, name, &networks, &holders));
        let found = found.chain(unencrypted(survey, service, &networks, view));
        let found = found.chain(bypassed(survey, service, &networks, view));
        problems.extend(found.map(|problem| problem.of_service(&service.name)));
    }
    problems
}

/// The networks of a service, in the order in which its tasks search them.
fn searched<'a>(survey: &'a Survey, service: &'a EngineService) -> Vec<Network<'a>> {
    let ids = service.networks.keys();
    let mut networks: Vec<Network<'_>> = ids
        .filter_map(|id| Some((id.as_str(), survey.listed.get(id)?)))
        .collect();
    networks.sort_by_key(|(_, it)| search_rank(true, 0, it.is_internal, &it.name));
    networks
}

/// Whether a short name of a service's own stack leads it to another stack.
fn astray(
    service: &EngineService,
    name: &str,
    networks: &[Network<'_>],
    holders: &Holders<'_>,
) -> Option<Problem> {
    let is_own = |other: &&EngineService| other.labels.get(STACK) == service.labels.get(STACK);
    let mut found = networks
        .iter()
        .filter_map(|(id, network)| Some((network, holders.get(&(*id, name))?)));
    let (network, first) = found.clone().next()?;
    let other = first.iter().find(|it| !is_own(it))?;
    // Several stacks on a proxy's network have a `web`, and rarely ask for their own name.
    let is_meant = |it: &&EngineService| is_own(it) && it.id != service.id;
    let own = found.find_map(|(_, holders)| holders.iter().copied().find(is_meant))?;
    Some(Problem::new(
        format!(
            "the name {name} leads to service {} of another stack, on network {}",
            other.name, network.name
        ),
        format!(
            "use the full name {}, or take {} off that network",
            own.name, other.name
        ),
    ))
}

/// The names of the services that have networks of both drivers, or tasks on both.
pub(super) fn half_moved(survey: &Survey) -> Vec<String> {
    let is_half_moved = |service: &&EngineService| {
        let tasks = survey.running.get(&service.id).into_iter().flatten();
        let ids = tasks
            .flat_map(|task| &task.networks)
            .chain(service.networks.keys());
        let mut networks = ids.filter_map(|id| survey.listed.get(id));
        networks
            .clone()
            .any(|it| it.driver == DOCKERS_DRIVER && !it.is_ingress)
            && networks.any(|it| is_our_driver(&it.driver))
    };
    let services = survey.services.objects.iter().filter(is_half_moved);
    services.map(|service| service.name.clone()).collect()
}

/// A network seems to replace another if all its services have that one, too.
fn unencrypted(
    survey: &Survey,
    service: &EngineService,
    networks: &[Network<'_>],
    view: &ClusterView,
) -> Option<Problem> {
    let is_encrypted =
        |it: &EngineNetwork| it.driver == DOCKERS_DRIVER && it.options.contains_key(ENCRYPTED);
    let mut encrypted = networks.iter().filter(|(_, it)| is_encrypted(it));
    encrypted.find_map(|(old_id, old)| {
        let mut ours = survey.resolve(service.networks.keys(), view).into_iter();
        let (_, new) = ours.find(|(id, new)| {
            let mut services = survey.services.objects.iter().map(|it| &it.networks);
            !new.encrypted && services.all(|it| !it.contains_key(*id) || it.contains_key(*old_id))
        })?;
        let (old, new) = (&old.name, &new.network.name);
        Some(Problem::new(
            format!("its network {old} is encrypted, but {new} is not"),
            format!("if {new} replaces it, use a network with `--opt encrypted` instead"),
        ))
    })
}

/// Whether names lead to an unencrypted network of this driver, although an encrypted one has the same services.
fn bypassed(
    survey: &Survey,
    service: &EngineService,
    networks: &[Network<'_>],
    view: &ClusterView,
) -> Option<Problem> {
    let ours = survey.resolve(service.networks.keys(), view);
    let is_encrypted = |id: &str| Some(ours.iter().find(|(it, _)| **it == id)?.1.encrypted);
    let (plain, encrypted) = networks
        .iter()
        .enumerate()
        .find_map(|(place, (id, plain))| {
            let is_twin = |other: &str| {
                let mut services = survey.services.objects.iter().map(|it| &it.networks);
                services.all(|it| it.contains_key(*id) == it.contains_key(other))
            };
            if is_encrypted(id)? {
                return None;
            }
            let mut later = networks.iter().skip(place);
            let (_, encrypted) =
                later.find(|(it, _)| is_encrypted(it) == Some(true) && is_twin(it))?;
            Some((&plain.name, &encrypted.name))
        })?;
    Some(Problem::new(
        format!(
            "its names lead to the unencrypted network {plain}, although {encrypted} is encrypted and has the same services"
        ),
        format!("take these services off {plain}"),
    ))
}
