//! Which services to update next, so that they leave some networks for others. Pure.
//!
//! All services first join the destination. Traefik is then told to use that, and only afterwards do they leave the source. So any two
//! tasks share a network at any time.

use std::collections::{BTreeMap, BTreeSet};

use overlay_api::ApiError;
use overlay_docker::engine::{EngineTask, ServiceSpec, WholeService};
use overlay_model::count;

use crate::member::migration::Leg;

/// Traefik 3 has the first label for Docker Swarm, and still reads the second. It refuses a service that mixes their prefixes.
const TRAEFIK_NETWORK: [&str; 2] = ["traefik.swarm.network", "traefik.docker.network"];

/// Marks a service whose label for Traefik's network is only there for the migration.
const ADDED: &str = "migration.overlay-ebpf";

/// Traefik reads the services every 15 seconds.
pub(super) const TRAEFIK_PAUSE_S: u64 = 17;

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Stage {
    Join,
    Redirect,
    Leave,
}

/// Docker's services, and the tasks that run or are to run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Services<'a> {
    pub(super) all: &'a [WholeService],
    pub(super) tasks: &'a BTreeMap<String, Vec<EngineTask>>,
}

#[derive(Debug, Eq, PartialEq)]
pub(super) enum Next<'a> {
    /// What that does, and the new specifications.
    Update(String, Vec<(&'a WholeService, ServiceSpec)>),
    Wait(String),
    /// Traefik must learn of the destinations.
    Pause,
    Done,
}

impl<'a> Services<'a> {
    pub(super) fn tasks_of(&self, service: &WholeService) -> &'a [EngineTask] {
        self.tasks.get(&service.id).map_or(&[], Vec::as_slice)
    }

    /// Those that have one of the networks, or a task there.
    pub(super) fn on(self, networks: &[&str]) -> Vec<&'a WholeService> {
        let is_there = |service: &&WholeService| {
            let mut of_tasks = self.tasks_of(service).iter().flat_map(|it| &it.networks);
            networks
                .iter()
                .any(|it| service.spec.attachment(it).is_some())
                || of_tasks.any(|it| networks.contains(&it.as_str()))
        };
        self.all.iter().filter(is_there).collect()
    }

    /// `tried` is changed as if the step had been taken.
    pub(super) fn next(
        self,
        legs: &[Leg],
        is_fast: bool,
        tried: &mut BTreeSet<String>,
    ) -> Result<Next<'a>, ApiError> {
        let members = self.on(&legs.iter().flat_map(Leg::ids).collect::<Vec<_>>());
        if is_fast {
            return self.advance(&members, legs, Stage::Leave, tried);
        }
        for stage in [Stage::Join, Stage::Redirect] {
            let next = self.advance(&members, legs, stage, tried)?;
            if next != Next::Done {
                return Ok(next);
            }
        }
        for leg in legs {
            let is_redirected = |it: &&WholeService| {
                it.spec.attachment(&leg.source.id).is_some()
                    && traefik_network(&it.spec.labels) == Some(&leg.destination.name)
            };
            if members.iter().any(is_redirected) && tried.insert(leg.destination.id.clone()) {
                return Ok(Next::Pause);
            }
        }
        // A proxy such as nginx keeps the virtual IPs that it has found at its start, so it must leave before they do.
        let (fronts, others): (Vec<_>, _) = members.iter().partition(|it| it.spec.has_ports());
        match self.advance(&fronts, legs, Stage::Leave, tried)? {
            Next::Done => self.advance(&others, legs, Stage::Leave, tried),
            next @ (Next::Update(..) | Next::Wait(_) | Next::Pause) => Ok(next),
        }
    }

    fn advance(
        self,
        services: &[&'a WholeService],
        legs: &[Leg],
        stage: Stage,
        tried: &mut BTreeSet<String>,
    ) -> Result<Next<'a>, ApiError> {
        let (mut updates, mut awaited) = (Vec::new(), Vec::new());
        for &service in services {
            let wanted = at_stage(&service.spec, legs, stage);
            let is_behind = self.is_behind(service, legs, stage);
            let has_failed = service.update_status.has_failed() && stage != Stage::Redirect;
            if wanted != service.spec || is_behind && has_failed {
                if has_failed && tried.contains(&service.id) {
                    return Err(failure(service));
                }
                updates.push((service, wanted));
            } else if is_behind {
                awaited.push(self.describe(service));
            }
        }
        if updates.is_empty() {
            return Ok(match awaited.as_slice() {
                [] => Next::Done,
                [one] => Next::Wait(format!("Waiting for the update of {one}")),
                [one, rest @ ..] => Next::Wait(format!(
                    "Waiting for the updates of {one} and {}",
                    count(rest.len() as u64, "other service")
                )),
            });
        }
        if stage != Stage::Redirect {
            tried.extend(updates.iter().map(|(it, _)| it.id.clone()));
        }
        let whom = count(updates.len() as u64, "service");
        let names = |name: fn(&Leg) -> &str| legs.iter().map(name).collect::<Vec<_>>().join(", ");
        let (from, to) = (
            names(|it| &it.source.name),
            names(|it| &it.destination.name),
        );
        let doing = match stage {
            Stage::Join => format!("Adding {to} to {whom}"),
            Stage::Redirect => format!("Pointing Traefik to {to} for {whom}"),
            Stage::Leave => format!("Moving {whom} from {from} to {to}"),
        };
        Ok(Next::Update(doing, updates))
    }

    /// Whether the update that takes a service to a stage has yet to end. Any other update does not count, so that one that hangs
    /// cannot hold up the way back.
    fn is_behind(self, service: &WholeService, legs: &[Leg], stage: Stage) -> bool {
        legs.iter().any(|leg| {
            let (network, is_wanted) = match stage {
                Stage::Join if service.spec.attachment(&leg.destination.id).is_some() => {
                    (&leg.destination.id, true)
                }
                Stage::Join | Stage::Redirect => return false,
                Stage::Leave => (&leg.source.id, false),
            };
            let mut tasks = self.tasks_of(service).iter().filter(|it| !it.is_new);
            tasks.any(|it| it.networks.contains(network) != is_wanted)
                || !service.update_status.is_complete()
                    && service.previous_spec.attachment(network).is_some() != is_wanted
        })
    }

    fn describe(self, service: &WholeService) -> String {
        let mut waiting = self.tasks_of(service).iter().filter(|it| !it.is_running);
        match waiting.find(|it| !it.error.is_empty()) {
            Some(task) => format!("{} ({})", service.spec.name, task.error),
            None => service.spec.name.clone(),
        }
    }

    /// The updates that restart no task, and leave nothing of the migration. Without them, `docker service rollback` would return
    /// to a temporary network.
    pub(super) fn tidied(self, legs: &[Leg]) -> Vec<(&'a WholeService, ServiceSpec)> {
        let tidy = |service: &'a WholeService| {
            let mut spec = service.spec.clone();
            let is_pinned = legs
                .iter()
                .any(|leg| traefik_network(&spec.labels) == Some(&leg.destination.name));
            if is_pinned && let Some(label) = spec.labels.remove(ADDED) {
                spec.labels.remove(&label);
            }
            let previous = &service.previous_spec;
            let is_stale = legs.iter().any(|leg| {
                previous.attachment(&leg.source.id).is_some()
                    || traefik_network(&previous.labels) == Some(&leg.source.name)
            });
            (is_stale || spec != service.spec).then_some((service, spec))
        };
        self.all.iter().filter_map(tidy).collect()
    }
}

fn failure(service: &WholeService) -> ApiError {
    let (name, message) = (&service.spec.name, &service.update_status.message);
    ApiError::conflict(format!("the update of service {name} has failed: {message}")).with_help(format!(
        "`docker service ps --no-trunc {name}` shows why; then run this command again, or the opposite one to return"
    ))
}

fn at_stage(present: &ServiceSpec, legs: &[Leg], stage: Stage) -> ServiceSpec {
    let mut spec = present.clone();
    for leg in legs {
        let Some(mut attachment) = spec.attachment(&leg.source.id).cloned() else {
            continue;
        };
        if spec.attachment(&leg.destination.id).is_none() {
            attachment.target.clone_from(&leg.destination.id);
            attachment.aliases = leg.aliases(&spec.name, &attachment.aliases);
            // A later deployment would restart the tasks for another order.
            let networks = &mut spec.task_template.networks;
            let at = networks.iter().position(|it| it.target == leg.source.id);
            networks.insert(at.unwrap_or_default(), attachment);
        }
        if leg.has_traefik {
            pin(&mut spec.labels, &leg.source.name);
        }
        if stage >= Stage::Redirect {
            let labels = spec.labels.iter_mut();
            for (_, network) in
                labels.filter(|it| is_network_label(it.0) && *it.1 == leg.source.name)
            {
                network.clone_from(&leg.destination.name);
            }
        }
        if stage == Stage::Leave {
            let networks = &mut spec.task_template.networks;
            networks.retain(|it| it.target != leg.source.id);
        }
    }
    spec
}

/// Traefik picks any network of a task that lacks the one that it is told to use.
fn pin(labels: &mut BTreeMap<String, String>, network: &str) {
    let has = |prefix: &str| {
        labels
            .keys()
            .any(|it| it.to_ascii_lowercase().starts_with(prefix))
    };
    if has("traefik.") && traefik_network(labels).is_none() {
        let label = TRAEFIK_NETWORK[usize::from(!has("traefik.swarm."))];
        labels.insert(label.to_owned(), network.to_owned());
        labels.insert(ADDED.to_owned(), label.to_owned());
    }
}

fn is_network_label(key: &str) -> bool {
    TRAEFIK_NETWORK
        .iter()
        .any(|it| key.eq_ignore_ascii_case(it))
}

fn traefik_network(labels: &BTreeMap<String, String>) -> Option<&String> {
    let mut labels = labels.iter();
    labels.find_map(|(key, value)| is_network_label(key).then_some(value))
}
