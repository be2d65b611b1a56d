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
        let outcomes = [close_new_port(&all), close_extra(&all)];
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

/// Closes Docker's gateway for containers that are about to lose these endpoints, and the programs at their ports with them.
pub(super) fn close_abandoned(endpoints: Vec<Attachment>, run_dir: &Path) {
    for endpoint in with_rules(endpoints, run_dir).iter().flatten() {
        bridge_port::close(endpoint);
    }
}

/// Closes the containers of endpoints whose files are lost, until they get new ones. The agent cannot follow their rules meanwhile, so
/// these are unknown, whatever they were.
pub(super) fn close_lost(endpoints: &[Attachment], desired: &Desired) {
    for endpoint in endpoints.iter().filter(|it| it.is_dockers) {
        bridge_port::close(endpoint);
        let namespace = &endpoint.netns;
        let all = endpoints.iter().filter(|it| it.netns == *namespace);
        let all: Container = all.cloned().map(Arc::new).collect();
        let closed = OtherNetworks::find(namespace, &all).and_then(|others| {
            if others.are_extra() {
                foreign::guard(namespace, &all, RuleState::Unknown)?;
            }
            Ok(())
        });
        let network = desired.network_by_vni(endpoint.vni);
        let barred = routes::bar_subnets(endpoint, network.map_or(&[], |it| &it.network.subnets));
        let errors = [closed, barred].into_iter().filter_map(Result::err);
        for error in errors.filter(|it| !it.is_not_found()) {
            warn!(
                error = chain(&error),
                endpoint = endpoint.name,
                "could not close a container whose endpoint is lost; until it has a new one, its packets may take its other interfaces"
            );
        }
    }
}

/// Docker's containers that have rules, or may have some.
fn with_rules(endpoints: Vec<Attachment>, run_dir: &Path) -> Vec<Container> {
    let in_force = RulesInForce::read(run_dir);
    let rules = |endpoint: &Attachment| {
        let known = in_force.as_ref().map(|it| it.rules_of(endpoint));
        known.unwrap_or(RuleState::Unknown)
    };
    let mut containers: BTreeMap<_, Container> = BTreeMap::new();
    for endpoint in endpoints.into_iter().filter(|it| it.is_dockers) {
        let all = containers.entry(endpoint.netns.clone()).or_default();
        all.push(endpoint.into());
    }
    containers.retain(|_, all| all.iter().any(|it| rules(it).closes(Interface::Unwatched)));
    containers.into_values().collect()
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

/// Returns whether the container is a starting task with extra interfaces.
fn close_extra(endpoints: &Container) -> Result<bool, netlink::Error> {
    let namespace = &endpoints[0].netns;
    // An endpoint gets its aliases when the agent has seen its container run.
    let is_starting = endpoints.iter().any(|it| it.aliases.is_empty());
    if !is_starting || !OtherNetworks::find(namespace, endpoints)?.are_extra() {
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
