//! What the agent answers to requests. Reads what the owner published and what the maps hold; has
//! the owner do the rest.

mod autolock;
mod control_counts;
mod glance;
mod local;
mod managers;
mod networks;
mod nodes;
mod roster;
mod services;
mod survey;
mod swarm;
mod tasks;
mod traffic;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{Stream, stream};
pub(super) use networks::{create_network, remove_network};
use overlay_api::{
    ApiError, Handler, refusals,
    server::Routes,
    types::{
        AttachRequest, Audit, AuditReport, Check, Detach, Diagnose, Drain, EndpointInfo,
        EndpointState, Event, Explain, Explanation, GetNetwork, GetStats, GetStatus,
        ListAllEndpoints, ListEndpoints, ListNetworks, NetworkInfo, NodeEndpoint, Stats, Status,
    },
};
use overlay_config::Settings;
use overlay_datapath::bpf::{Counters, Features, map_uses};
use overlay_model::{ClusterService, ClusterView};
use tokio::{
    sync::{broadcast, watch},
    task,
    time::timeout,
};
use tokio_util::sync::CancellationToken;
pub(super) use traffic::totals;

use super::{
    addresses::NoAddress,
    arrival,
    attach::dns_names,
    docker::{self, Records},
    doctor::{self, ClusterPorts},
    owner::{Command, Membership, ask},
    plane::Plane,
    shared::Shared,
    swarm::{Access, Lifecycle, unannounced_aliases},
};

/// How long it may take until this node hears of what the managers have just made.
const NEWS: Duration = Duration::from_secs(2);

/// The running agent, as requests see it.
#[derive(Debug)]
pub(super) struct AgentHandler {
    /// The data plane, while there is one.
    pub(super) planes: watch::Receiver<Option<Arc<Plane>>>,
    pub(super) events: broadcast::Sender<Event>,
    pub(super) outline: Arc<Outline>,
    pub(super) cancel: CancellationToken,
    /// This node's part in a swarm; none in a static cluster.
    pub(super) life: Option<Arc<Lifecycle>>,
    /// What Docker has said, if the agent is a driver of Docker's.
    pub(super) docker: Option<Arc<Records>>,
    /// Why no metrics are served although they are configured.
    pub(super) metrics: watch::Receiver<overlay_metrics::Problem>,
}

/// What an agent knows of itself before it has its place in a cluster.
#[derive(Debug)]
pub(super) struct Outline {
    /// The configuration.
    pub(super) settings: Settings,
    /// What the kernel can do.
    pub(super) features: Features,
    /// When the agent started.
    pub(super) started: Instant,
}

impl AgentHandler {
    /// The data plane, if this node has its place in a cluster.
    pub(super) fn plane(&self) -> Result<Arc<Plane>, ApiError> {
        let plane = self.planes.borrow().clone();
        plane.ok_or_else(|| self.absence())
    }

    /// Whether this node has a part in a cluster, which it may not have taken up yet.
    pub(super) fn is_resuming(&self) -> bool {
        self.life
            .as_ref()
            .is_some_and(|life| life.disk().has_node())
    }

    /// Why there is no data plane.
    fn absence(&self) -> ApiError {
        let life = self.life.as_ref();
        life.map_or_else(refusals::not_in_swarm, |life| life.absence())
    }

    /// What an endpoint is to be in the service that its request names. It does not follow that one into
    /// other networks: its own was chosen.
    pub(super) async fn membership(
        &self,
        request: &AttachRequest,
    ) -> Result<Option<Membership>, ApiError> {
        let Some(name) = &request.service else {
            return Ok(None);
        };
        let (view, service) = known_service(&*self.access()?, name).await?;
        Ok(Some(Membership {
            service: service.id,
            follows: false,
            index: view.index,
        }))
    }

    /// Makes an endpoint.
    pub(super) async fn attach_as(
        &self,
        request: AttachRequest,
        membership: Option<Membership>,
    ) -> Result<EndpointInfo, ApiError> {
        let plane = self.plane()?;
        let attached = match &plane.swarm {
            Some(swarm) => arrival::attach_leased(&plane, swarm, &request, membership).await?,
            None => match arrival::attach(&plane, &request, membership).await? {
                Ok(attached) => attached,
                Err(NoAddress::Refused(error)) => return Err(error),
                Err(NoAddress::NeedsLease(_) | NoAddress::WantsLease(_)) => {
                    return Err(self.absence());
                }
            },
        };
        let pools = local::pools(&plane.shared);
        let mut info = EndpointInfo::new(&attached, EndpointState::Up, pools);
        if let Ok(access) = self.access() {
            info.warnings = roster::namesakes(&access, &plane.shared, &attached).await;
            info.warnings.extend(unannounced_aliases(&attached));
        }
        Ok(info)
    }

    /// Runs something that blocks.
    async fn blocking<T: Send + 'static>(
        &self,
        task: impl FnOnce(&Shared) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let shared = Arc::clone(&self.plane()?.shared);
        let done = task::spawn_blocking(move || task(&shared)).await;
        done.unwrap_or_else(|panicked| Err(ApiError::internal(&panicked)))
    }
}

/// A service and the first view of the managers' that has it: another node may just have made it.
async fn known_service(
    access: &Access,
    name: &str,
) -> Result<(Arc<ClusterView>, ClusterService), ApiError> {
    let mut view = access.view.clone();
    let has_it = view.wait_for(|view| view.service(name).is_some());
    let view = timeout(NEWS, has_it).await.ok().and_then(Result::ok);
    let found = view.and_then(|view| Some((Arc::clone(&view), view.service(name)?.clone())));
    found.ok_or_else(|| refusals::no_service(name))
}

impl Handler for AgentHandler {
    fn routes(routes: Routes<Self>) -> Routes<Self> {
        let routes = routes
            .on(status)
            .on(endpoints)
            .on(attach)
            .on(detach)
            .on(docker::attach)
            .on(all_endpoints)
            .on(drain)
            .on(networks)
            .on(network)
            .on(stats)
            .on(traffic::traffic)
            .on(explain)
            .on(diagnose)
            .on(audit);
        let groups = [
            swarm::routes,
            autolock::routes,
            nodes::routes,
            networks::routes,
            services::routes,
        ];
        groups.iter().fold(routes, |routes, add| add(routes))
    }

    fn events(&self) -> impl Stream<Item = Event> + Send + use<> {
        let listening = (self.events.subscribe(), self.cancel.clone());
        stream::unfold(listening, |(mut events, cancel)| async move {
            loop {
                let received = tokio::select! {
                    received = events.recv() => received,
                    () = cancel.cancelled() => return None,
                };
                match received {
                    Ok(event) => return Some((event, (events, cancel))),
                    // The listener was too slow; it goes on with what is still there.
                    Err(broadcast::error::RecvError::Lagged(_)) => {}
                    Err(broadcast::error::RecvError::Closed) => return None,
                }
            }
        })
    }
}

pub(super) async fn status(agent: Arc<AgentHandler>, call: GetStatus) -> Result<Status, ApiError> {
    if agent.plane().is_err() {
        let locked = agent
            .life
            .as_ref()
            .is_some_and(|life| life.disk().is_locked());
        return Ok(local::waiting(&agent.outline, agent.is_resuming(), locked));
    }
    let cluster = match agent.access() {
        Ok(access) => {
            let short = if call.verbose {
                agent.short_services(&access).await
            } else {
                None
            };
            Some(glance::status(&access, short, call.verbose).await?)
        }
        Err(_not_in_one) => None,
    };
    agent
        .blocking(|shared| {
            let uses = map_uses(&shared.pins, &shared.settings.limits);
            let uses = uses.map_err(|error| ApiError::internal(&error))?;
            Ok(Status {
                cluster,
                ..local::status(shared, &uses)
            })
        })
        .await
}

async fn endpoints(
    agent: Arc<AgentHandler>,
    call: ListEndpoints,
) -> Result<Vec<EndpointInfo>, ApiError> {
    let namespace = call.namespace()?;
    agent
        .blocking(move |shared| local::endpoints(shared, namespace))
        .await
}

async fn all_endpoints(
    agent: Arc<AgentHandler>,
    _: ListAllEndpoints,
) -> Result<Vec<NodeEndpoint>, ApiError> {
    let (access, plane) = (agent.access()?, agent.plane()?);
    Ok(roster::all_endpoints(&access, &plane.shared).await)
}

async fn attach(
    agent: Arc<AgentHandler>,
    mut call: AttachRequest,
) -> Result<EndpointInfo, ApiError> {
    call.network = agent.network_name(call.network);
    dns_names(call.aliases.iter().chain([&call.name]))?;
    let membership = agent.membership(&call).await?;
    agent.attach_as(call, membership).await
}

async fn detach(agent: Arc<AgentHandler>, call: Detach) -> Result<Vec<EndpointInfo>, ApiError> {
    let network = call.network.map(|network| agent.network_name(network));
    let command = |answer| Command::Detach(call.name, network, answer);
    let plane = agent.plane()?;
    let detached = ask(&plane.commands, command).await??;
    if let Some(records) = &agent.docker {
        for endpoint in &detached {
            docker::forget(records, &endpoint.id);
        }
    }
    let pools = local::pools(&plane.shared);
    let info = |attachment| EndpointInfo::new(attachment, EndpointState::Gone, pools);
    Ok(detached.iter().map(|attachment| info(attachment)).collect())
}

async fn drain(agent: Arc<AgentHandler>, call: Drain) -> Result<Vec<EndpointInfo>, ApiError> {
    let plane = agent.plane()?;
    let network = call.network.map(|network| agent.network_name(network));
    let mut found = crate::detach::find(&plane.shared.directory(), &call.name, network.as_deref())?;
    found.retain(|one| call.inode.is_none_or(|inode| inode == one.namespace.inode));
    if let Ok(access) = agent.access() {
        let view = access.view.borrow().clone();
        crate::drain::drain(&plane, &view, &found).await?;
    }
    let pools = local::pools(&plane.shared);
    let info = |attachment| EndpointInfo::new(attachment, EndpointState::Up, pools);
    Ok(found.iter().map(|attachment| info(attachment)).collect())
}

async fn networks(agent: Arc<AgentHandler>, _: ListNetworks) -> Result<Vec<NetworkInfo>, ApiError> {
    let plane = agent.plane()?;
    Ok(match agent.access() {
        Ok(access) => roster::networks(&access, &plane.shared),
        Err(_static) => local::networks(&plane.shared),
    })
}

async fn network(agent: Arc<AgentHandler>, call: GetNetwork) -> Result<NetworkInfo, ApiError> {
    let plane = agent.plane()?;
    if let Ok(access) = agent.access() {
        return roster::network(&access, &plane.shared, &call.name, call.verbose).await;
    }
    let found = local::network(&plane.shared, &call.name);
    found.ok_or_else(|| {
        ApiError::not_found(format!("there is no network {}", call.name))
            .with_help("`overlay network ls` lists them")
    })
}

pub(super) async fn stats(agent: Arc<AgentHandler>, _: GetStats) -> Result<Stats, ApiError> {
    let control = agent.access().map(|access| control_counts::counts(&access));
    let control = control.unwrap_or_default();
    agent
        .blocking(|shared| {
            let counters = Counters::read(&shared.pins);
            let counters = counters.map_err(|error| ApiError::internal(&error))?;
            Ok(Stats {
                control,
                ..local::stats(shared, &counters)
            })
        })
        .await
}

async fn explain(agent: Arc<AgentHandler>, call: Explain) -> Result<Explanation, ApiError> {
    agent
        .blocking(move |shared| {
            crate::explain::explain(
                shared,
                &call.source,
                &call.destination,
                call.network.as_deref(),
            )
        })
        .await
}

async fn diagnose(agent: Arc<AgentHandler>, _: Diagnose) -> Result<Vec<Check>, ApiError> {
    let settings = &agent.outline.settings;
    let metrics = doctor::metrics(settings.metrics, agent.metrics.borrow().as_deref());
    // The package's agent is a driver also where there is no Docker.
    let docker = agent.docker.as_ref().filter(|_| settings.docker.is_there());
    let docker = docker.map(|records| doctor::docker(records.silence(), records.misfits()));
    let mut docker = docker.unwrap_or_default();
    docker.extend(
        agent
            .docker
            .as_ref()
            .and_then(|records| doctor::docker_records(&records.damaged())),
    );
    let Ok(plane) = agent.plane() else {
        let mut checks = match agent.life.as_ref().filter(|_| agent.is_resuming()) {
            Some(life) => survey::resuming(life),
            None => doctor::prepare(),
        };
        checks.push(doctor::data_directory(&settings.data_dir));
        checks.extend(metrics);
        checks.extend(docker);
        return Ok(checks);
    };
    let expected = ask(&plane.commands, Command::Expect).await?;
    let ports = agent.access().ok().map(|access| {
        let local = &access.local;
        ClusterPorts {
            gossip: local.gossip.port(),
            manager: access.manager().map(|_| local.listen.port()),
        }
    });
    let examining = agent.blocking(move |shared| {
        let mut checks = doctor::examine(shared, expected.as_ref());
        checks.extend(doctor::firewall(shared, ports));
        // Another check says if the maps cannot be opened.
        let uses = map_uses(&shared.pins, &shared.settings.limits).unwrap_or_default();
        checks.extend(doctor::limits(&local::status(shared, &uses).maps));
        checks.extend(doctor::configuration(&shared.settings.file));
        Ok(checks)
    });
    let mut checks = examining.await?;
    checks.extend(metrics);
    checks.extend(docker);
    if let Ok(access) = agent.access() {
        checks.extend(doctor::examine_cluster(&agent.survey(&access).await));
    }
    Ok(checks)
}

async fn audit(agent: Arc<AgentHandler>, _: Audit) -> Result<AuditReport, ApiError> {
    let plane = agent.plane()?;
    let mut report = crate::audit::audit(&plane.commands, &plane.shared).await?;
    let swarm = plane.swarm.as_ref();
    if let Some(encryption) = swarm.and_then(|swarm| swarm.encryption()) {
        report.repaired.extend(encryption.audit().await);
    }
    Ok(report)
}
