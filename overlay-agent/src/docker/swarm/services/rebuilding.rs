//! The copy in Docker's store leaves out the services that Docker has anyway. A manager that rebuilds the cluster adds them before
//! any node sees its state, so that no virtual IP and no policy lapses.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use overlay_cluster::{node::backup::Backup, state::Change};
use overlay_docker::engine::{Engine, EngineError, EngineService, EngineTask, Listing};
use overlay_model::{
    ClusterService, ClusterView, ServiceId, chain,
    policy::{Direction, STACK},
};
use tracing::warn;

use super::plan::Survey;
use crate::docker::{
    service_steps::DRAIN_S,
    swarm::{ingress::Ingress, networks::Counterpart},
    translation::service_id,
};

/// One round removes and creates services, and the next gives them their ports and options. The third repeats what another
/// service was in the way of.
const ROUNDS: usize = 3;

/// Whether all of a service can be read from Docker again. That excludes what `overlay service update` has set, and the networks
/// that a service is leaving.
pub(in crate::docker::swarm) fn is_all_dockers(service: &ClusterService) -> bool {
    let is_labelled = |option: &str| {
        service
            .listed(ClusterService::LABELLED)
            .any(|it| it == option)
    };
    let is_copied = |label: &String| {
        let mut rules = Direction::BOTH.into_iter();
        label.starts_with(ClusterService::OF_DOCKER)
            || label == STACK
            || rules.any(|it| it.label() == label && is_labelled(it.key()))
    };
    service.is_of_docker()
        && !service.labels.contains_key(ClusterService::MOVING)
        && service.labels.keys().all(is_copied)
        && service.options.keys().all(|it| is_labelled(it))
        && (!service.direct_return || is_labelled(ClusterService::DSR))
        && (service.drain_s == DRAIN_S || is_labelled("drain"))
        && service.health.is_none()
}

pub(in crate::docker::swarm) struct DockersServices {
    pub(super) services: Listing<EngineService>,
    pub(super) ending: Vec<EngineTask>,
    pub(super) ingress: Ingress,
}

impl DockersServices {
    pub(in crate::docker::swarm) async fn read(engine: &Engine) -> Result<Self, EngineError> {
        Ok(Self {
            services: engine.services().await?,
            ending: engine.ending_tasks(&[]).await?,
            ingress: Ingress::of(
                &engine.networks().await?,
                engine.network_defaults().ok().as_ref(),
            ),
        })
    }

    /// Leaves the services that are changing their networks as they are: that takes their tasks. `now` is in seconds since 1970.
    pub(in crate::docker::swarm) fn apply_to(self, backup: &mut Backup, now: u64) {
        let view = backup.view();
        let survey = self.into_survey(&view);
        let moving = survey.moving(&view);
        let moving: BTreeSet<ServiceId> = (moving.iter().map(|id| service_id(id)))
            .filter(|id| view.services.contains_key(id))
            .collect();
        let is_moving = |change: &Change| matches!(change, Change::UpdateService { service, .. } if moving.contains(service));
        for round in 1..=ROUNDS {
            for step in survey.plan(&backup.view()).steps {
                if !is_moving(&step.change)
                    && let Err(error) = backup.amend(step.change, now)
                    && round == ROUNDS
                {
                    let (service, error) = (step.service, chain(&error));
                    warn!(service, error, "could not {}", step.action);
                }
            }
        }
    }

    fn into_survey(self, view: &ClusterView) -> Survey {
        let used = self
            .services
            .objects
            .iter()
            .flat_map(|it| it.networks.keys());
        let mut networks: BTreeMap<String, Counterpart> =
            used.map(|id| (id.clone(), Counterpart::Missing)).collect();
        for known in view.networks.values() {
            let named = Counterpart::Named(known.network.name.clone());
            networks.extend(known.docker_network().map(|id| (id.to_owned(), named)));
        }
        Survey {
            services: self.services,
            networks,
            listed: Arc::default(),
            ingress: self.ingress,
            active: BTreeSet::new(),
            ending: self.ending,
            running: BTreeMap::new(),
            aliased: BTreeMap::new(),
            task_addresses: BTreeSet::new(),
            down: BTreeSet::new(),
            unannounced: BTreeSet::new(),
        }
    }
}
