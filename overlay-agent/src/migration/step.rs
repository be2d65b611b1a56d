//! Takes the one step of a migration that is due.

use std::collections::BTreeSet;

use overlay_api::{
    ApiError,
    types::{MigrationProgress, MigrationStep},
};
use overlay_docker::engine::{EngineError, NetworkSpec, ServiceSpec, WholeService};
use tracing::info;

use super::{
    leg::is_traefik,
    nodes, record,
    route::Route,
    services::{Next, TRAEFIK_PAUSE_S},
    survey::{Survey, unavailable},
};
use crate::{
    agent::Agent,
    member::migration::{Action, Leg, Report},
};

/// What a step has done or waits for; `None` if nothing is left of its part.
type Doing = Result<Option<String>, ApiError>;

struct Step<'a> {
    agent: &'a Agent,
    survey: &'a Survey,
    is_fast: bool,
    tried: BTreeSet<String>,
    pause_s: u64,
}

pub(crate) async fn step(
    agent: &Agent,
    call: MigrationStep,
) -> Result<MigrationProgress, ApiError> {
    let MigrationStep { migration, tried } = call;
    let survey = Survey::take(agent, &migration).await?;
    let mut step = Step {
        agent,
        survey: &survey,
        is_fast: migration.fast,
        tried,
        pause_s: 1,
    };
    let doing = step.take().await?;
    if doing.is_none() {
        let recording = record::set(&survey.engine, &migration.networks, !migration.back);
        recording.await.map_err(unavailable)?;
    }
    Ok(MigrationProgress {
        doing,
        pause_s: step.pause_s,
        tried: step.tried,
    })
}

impl Step<'_> {
    /// The networks keep pace, so that a service on several of them restarts no more often.
    async fn take(&mut self) -> Doing {
        let mut routes: Vec<&Route> = self
            .survey
            .routes
            .iter()
            .filter(|it| !it.is_finished())
            .collect();
        for route in &routes {
            if let Some(doing) = self.create(route).await? {
                return Ok(Some(doing));
            }
        }
        if routes.iter().any(|it| !it.has_final_network()) {
            routes.retain(|it| !it.has_final_network());
        }
        if routes.is_empty() {
            return Ok(None);
        }
        let mut legs: Vec<Leg> = routes.iter().map(|it| it.leg()).collect();
        if let Some(doing) = self.join(&mut legs).await? {
            return Ok(Some(doing));
        }
        let services = self.survey.services();
        match services.next(&legs, self.is_fast, &mut self.tried)? {
            Next::Update(doing, updates) => self.update(doing, &updates).await,
            Next::Wait(doing) => Ok(Some(doing)),
            Next::Pause => {
                self.pause_s = TRAEFIK_PAUSE_S;
                Ok(Some(
                    "Waiting until Traefik has read the services".to_owned(),
                ))
            }
            Next::Done => self.leave(&legs).await,
        }
    }

    /// Sees to it that both networks of a route exist.
    async fn create(&self, route: &Route) -> Doing {
        let (survey, name) = (self.survey, route.name());
        let mut both = route.named.iter().chain(&route.temporary);
        if let Some(new) = both.find(|it| it.spec.driver.is_empty()) {
            return Ok(Some(format!(
                "Waiting for Docker to allocate network {}",
                new.spec.name
            )));
        }
        if route.temporary.is_none() {
            let spec = route.temporary_spec(&survey.pools, &survey.taken())?;
            return self.create_network(&spec).await;
        }
        if route.named.is_some() {
            return Ok(None);
        }
        // A dockerd that still had the former network would put new tasks there.
        let reports = self.ask(Action::Look, &route.leg()).await?;
        if let Some((node, _)) = reports.iter().find(|(_, it)| it.has_source) {
            let error = format!("Docker on node {node} still has the former network {name}");
            return Err(ApiError::unavailable(error).with_help("restart Docker on that node"));
        }
        if let Some(rival) = survey.rival(route) {
            let error = format!("network {rival} has taken the subnet of network {name}");
            return Err(
                ApiError::conflict(error).with_help("remove it, and run this command again")
            );
        }
        self.create_network(&route.wanted).await
    }

    async fn create_network(&self, spec: &NetworkSpec) -> Doing {
        let creating = self.survey.engine.create_whole_network(spec);
        creating.await.map_err(unavailable)?;
        Ok(Some(logged(format!(
            "Created network {} with the driver {}",
            spec.name, spec.driver
        ))))
    }

    /// Connects the containers, and finds out where Traefik is.
    async fn join(&self, legs: &mut [Leg]) -> Doing {
        let mut outcome = Ok(None);
        for leg in legs {
            // Docker connects a container to nothing while it lacks the network with which it was created. That may be a later one.
            let reports = match self.ask(Action::Join, leg).await {
                Ok(reports) => reports,
                Err(error) => {
                    outcome = Err(error);
                    continue;
                }
            };
            if let Some(names) = changed(&reports) {
                return Ok(Some(logged(format!(
                    "Connected {names} to {}",
                    leg.destination.name
                ))));
            }
            let mut containers = reports.iter().flat_map(|(_, it)| &it.containers);
            let services = self.survey.services().on(&leg.ids());
            leg.has_traefik = containers.any(|it| it.is_traefik)
                || services.iter().any(|it| is_traefik(it.spec.image()));
        }
        outcome
    }

    /// What is left when no task is on the sources.
    async fn leave(&self, legs: &[Leg]) -> Doing {
        for leg in legs {
            if let Some(names) = changed(&self.ask(Action::Leave, leg).await?) {
                return Ok(Some(logged(format!(
                    "Disconnected {names} from {}",
                    leg.source.name
                ))));
            }
        }
        if legs.iter().all(|it| !it.is_first) {
            let updates = self.survey.services().tidied(legs);
            if !updates.is_empty() {
                let doing = "Finishing the services, without restarts".to_owned();
                return self.update(doing, &updates).await;
            }
        }
        for Leg { source, .. } in legs {
            match self.survey.engine.remove_network(&source.id).await {
                Err(EngineError::Refused { message, .. }) if message.contains("in use") => {
                    return Ok(Some(format!(
                        "Waiting until network {} is unused",
                        source.name
                    )));
                }
                removed => removed.map_err(unavailable)?,
            }
        }
        let names: Vec<&str> = legs.iter().map(|it| it.source.name.as_str()).collect();
        Ok(Some(logged(format!("Removed {}", names.join(", ")))))
    }

    async fn update(&self, doing: String, updates: &[(&WholeService, ServiceSpec)]) -> Doing {
        for (service, spec) in updates {
            let updating = self.survey.engine.update_service(service, spec);
            updating.await.map_err(|error| {
                let reason = unavailable(error).error;
                ApiError::unavailable(format!("could not update service {}: {reason}", spec.name))
            })?;
        }
        Ok(Some(logged(doing)))
    }

    async fn ask(&self, action: Action, leg: &Leg) -> Result<Vec<(String, Report)>, ApiError> {
        nodes::ask(self.agent, &self.survey.nodes, action, leg).await
    }
}

fn changed(reports: &[(String, Report)]) -> Option<String> {
    let names: Vec<&str> = reports
        .iter()
        .flat_map(|(_, it)| &it.changed)
        .map(String::as_str)
        .collect();
    (!names.is_empty()).then(|| names.join(", "))
}

fn logged(doing: String) -> String {
    info!(step = doing, "migrating");
    doing
}
