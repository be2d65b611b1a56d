//! Cuts off containers whose policies no agent applies: it is down, hangs, or is about to remove its programs.
//!
//! Docker starts a container without an answer to its last call, and ignores an error. This only needs files, so it also works in
//! another process. A container stays open only if they prove that it has no rules. The agent opens the others again.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use overlay_kernel::netlink::{self, Namespace};
use overlay_model::{
    Attachment, Desired, chain,
    policy::{Interface, RuleState},
};
use tracing::warn;

use super::{RulesInForce, Store, bridge_port};
use crate::host_network::{
    docker_gateway,
    foreign::{self, OtherNetworks},
    routes,
};

/// The endpoints of one container; never empty.
type Container = Vec<Arc<Attachment>>;

/// Closes the starting container of this endpoint, or else all that need it. Returns an endpoint of each that it has closed.
pub(crate) fn close_unguarded(data_dir: &Path, run_dir: &Path, only: Option<&str>) -> Vec<String> {
    let endpoints = Store::peek(data_dir, run_dir);
    if let Some(id) = only.filter(|id| endpoints.iter().all(|it| it.id != *id)) {
        warn!(
            endpoint = id,
            "could not close a starting container: its endpoint has no readable file"
        );
    }
    let mut containers = with_rules(endpoints, run_dir);
    containers.retain(|all| only.is_none_or(|id| all.iter().any(|it| it.id == id)));
    let closed = containers.into_iter().filter_map(|all| {
        let endpoint = &all[0].name;
        // An endpoint gets its aliases when the agent has seen its container run.
        let is_starting = all.iter().any(|it| it.aliases.is_empty());
        let outcomes = [close_new_port(&all), if is_starting { close_extra(&all) } else { Ok(false) }];
        for error in outcomes.iter().filter_map(|it| it.as_ref().err()) {
            if !error.is_not_found() {
                warn!(error = chain(error), endpoint, "could not close one of the container's interfaces; its network policy does not apply there yet");
            }
        }
        let is_closed = outcomes.iter().any(|it| matches!(it, Ok(true)));
        is_closed.then(|| {
            warn!(endpoint, "the container has no outside access until the agent has applied its network policy");
            all[0].id.clone()
        })
    });
    closed.collect()
}

/// Closes the containers that are about to lose these endpoints, and the programs at their ports with them. They may never get new ones,
/// so those without rules keep Docker's gateway.
pub(super) fn close_abandoned(endpoints: Vec<Attachment>, run_dir: &Path) {
    for endpoint in endpoints.iter().filter(|it| it.is_dockers) {
        warn_of_open(endpoint, routes::bar_subnets(endpoint, &[]));
    }
    with_rules(endpoints, run_dir).iter().for_each(close_all);
}

/// Closes the containers of endpoints whose files are lost, until they get new ones. The agent cannot follow their rules meanwhile, so
/// these are unknown, whatever they were.
pub(super) fn close_lost(endpoints: &[Attachment], desired: &Desired) {
    for container in containers(endpoints.to_vec()) {
        for endpoint in &container {
            let network = desired.network_by_vni(endpoint.vni);
            let subnets = network.map_or(&[][..], |it| &it.network.subnets);
            warn_of_open(endpoint, routes::bar_subnets(endpoint, subnets));
        }
        close_all(&container);
    }
}

fn close_all(endpoints: &Container) {
    for endpoint in endpoints {
        bridge_port::close(endpoint);
    }
    warn_of_open(&endpoints[0], close_extra(endpoints).map(drop));
}

fn warn_of_open(endpoint: &Attachment, closed: Result<(), netlink::Error>) {
    if let Some(error) = closed.err().filter(|it| !it.is_not_found()) {
        warn!(
            error = chain(&error),
            endpoint = endpoint.name,
            "could not close a container that is losing its endpoint; until it has a new one, its packets may take its other interfaces"
        );
    }
}

fn containers(endpoints: Vec<Attachment>) -> Vec<Container> {
    let mut containers: BTreeMap<_, Container> = BTreeMap::new();
    for endpoint in endpoints.into_iter().filter(|it| it.is_dockers) {
        let all = containers.entry(endpoint.netns.clone()).or_default();
        all.push(endpoint.into());
    }
    containers.into_values().collect()
}

/// Docker's containers that have rules, or may have some.
fn with_rules(endpoints: Vec<Attachment>, run_dir: &Path) -> Vec<Container> {
    let in_force = RulesInForce::read(run_dir);
    let rules = |endpoint: &Attachment| {
        let known = in_force.as_ref().map(|it| it.rules_of(endpoint));
        known.unwrap_or(RuleState::Unknown)
    };
    let mut all = containers(endpoints);
    all.retain(|all| all.iter().any(|it| rules(it).closes(Interface::Unwatched)));
    all
}

/// Returns whether the container has a port of Docker's gateway that no endpoint has taken yet.
fn close_new_port(endpoints: &Container) -> Result<bool, netlink::Error> {
    if !endpoints.iter().any(|it| it.has_docker_gateway())
        || matches!(bridge_port::known(endpoints), Ok(Some(_)))
    {
        return Ok(false);
    }
    let Some(port) = docker_gateway::find_port(&Namespace::open(&endpoints[0].netns)?)? else {
        return Ok(false);
    };
    docker_gateway::set_port_closed(port.ifindex, true).map(|()| true)
}

/// Returns whether the container is a task with extra interfaces.
fn close_extra(endpoints: &Container) -> Result<bool, netlink::Error> {
    let namespace = &endpoints[0].netns;
    if !OtherNetworks::find(namespace, endpoints)?.are_extra() {
        return Ok(false);
    }
    foreign::guard(namespace, endpoints, RuleState::Unknown).map(|()| true)
}

#[cfg(test)]
mod tests {
    use overlay_model::{ClusterView, policy::EndpointPolicy};

    use super::*;
    use crate::testing::{attachment, blue, desired};

    #[test]
    fn a_container_stays_open_only_if_the_files_prove_that_it_has_no_rules() {
        let run_dir = tempfile::tempdir().unwrap();
        let closed = || {
            let endpoint = |number: u8| Attachment {
                is_dockers: true,
                netns: format!("/run/docker/netns/{number}").into(),
                policy: EndpointPolicy::pending(number == 1),
                ..attachment(number)
            };
            let found = with_rules(vec![endpoint(1), endpoint(2)], run_dir.path());
            found
                .iter()
                .map(|all| all[0].name.clone())
                .collect::<Vec<_>>()
        };
        let mut view = ClusterView::default();
        view.networks.insert(blue(), desired().networks.remove(0));
        assert_eq!(closed(), ["c1", "c2"]);

        RulesInForce::of(&view).write(run_dir.path());
        assert_eq!(closed(), ["c1"]);

        let options = &mut view.networks.get_mut(&blue()).unwrap().options;
        options.insert("allow-to".to_owned(), "none".to_owned());
        RulesInForce::of(&view).write(run_dir.path());
        assert_eq!(closed(), ["c1", "c2"]);
    }
}
