//! The agent: its tasks, the order in which they start, and how they end.
//!
//! | task | takes | gives | ends |
//! |---|---|---|---|
//! | `owner` (a thread) | commands | answers, `shared::Shared` | when all senders of commands are gone |
//! | `watch` | netlink notifications | commands | with the data plane |
//! | `firewall` | netlink notifications | commands | with the data plane |
//! | `audit` | time | commands | with the data plane |
//! | `names` | DNS queries of containers | replies | with the data plane |
//! | `flows` | time, the flow tables | tables without expired flows | with the data plane |
//! | `sockets` | backends that are gone | terminated sockets in containers | with the data plane |
//! | `events` | the ring buffer | a broadcast channel | with the data plane |
//! | `swarm::follower` | events of managers, gossip and endpoints | commands, claims, leases | with the data plane |
//! | `api::server` | requests | commands, answers | with the agent, after running requests |
//! | `docker` | calls and events of Docker | endpoints, networks in Docker | with the agent |
//! | `metrics` | requests of Prometheus | pages | with the agent |
//! | `service_manager` | time | signs of life for systemd | with the agent |
//!
//! In a static cluster the data plane runs as long as the agent; in a swarm as long as this node is a member.
//!
//! When the agent ends, everything in the kernel stays and goes on working: programs, maps and links are pinned, and
//! the next agent takes them over.

mod addresses;
mod amend;
mod arrival;
mod attach;
mod audit;
mod clock;
mod data_directory;
#[cfg(test)]
mod datapath_tests;
mod descriptors;
mod detach;
mod directory;
mod docker;
mod doctor;
mod drain;
mod error;
mod events;
mod explain;
mod firewall;
mod flows;
mod handler;
mod health;
mod lock;
pub mod log;
mod metrics;
mod names;
mod neighbour_limit;
mod owner;
mod plane;
mod plumbing;
mod publish;
mod repair;
mod room;
mod service_manager;
mod shared;
mod socket_lists;
mod sockets;
mod standalone;
mod start;
mod store;
mod swarm;
mod task_states;
#[cfg(test)]
mod testing;
mod traffic;
mod underlay;
mod uninstall;
mod watch;

use std::{sync::Arc, time::Instant};

use docker::Records;
pub use error::Error;
use futures_util::{FutureExt as _, future::BoxFuture};
use handler::{AgentHandler, Outline};
use lock::{DATA_LOCK, LockFile, NamespaceLock};
use overlay_api::{Listener, server, types::Event};
use overlay_config::{Cluster, Settings, StaticCluster};
use overlay_datapath::{bpf::Features, control::planner::Plan};
use overlay_model::chain;
use plane::{BackgroundTasks, Plane, Planes, finish, spawn_until};
pub use plumbing::{GatewayError, PortHolder, ReserveError, RulesError, TunnelError};
pub use standalone::StandaloneDatapath;
pub use store::StoreError;
use swarm::Lifecycle;
pub use swarm::MemberError;
use tokio::sync::{broadcast, mpsc};
use tokio_util::sync::CancellationToken;
use tracing::{error, info};
pub use uninstall::{Extent, Loss, Uninstalled, uninstall};

/// Runs the agent until `cancel`. After that everything stays in the kernel, and traffic goes on.
///
/// The future is boxed, so that the compiler translates it with this library, and not once more with the program.
///
/// # Errors
/// If the agent could not start. It leaves only what the next one takes over.
pub fn run(settings: Settings, cancel: CancellationToken) -> BoxFuture<'static, Result<(), Error>> {
    run_agent(settings, cancel).boxed()
}

async fn run_agent(mut settings: Settings, cancel: CancellationToken) -> Result<(), Error> {
    // First, because the listener also locks the run directory. Requests wait until the server runs.
    let listener = Listener::bind(&settings.run_dir)?;
    let _locks = (
        LockFile::take(&settings.data_dir, DATA_LOCK)?,
        NamespaceLock::take()?,
    );
    start::require_root()?;
    descriptors::raise();
    plumbing::make_sysctls_writable();
    let features = Features::probe(settings.attach)?;
    plumbing::require(settings.interfaces, &features.kernel)?;
    let docker = docker::listen(&settings.docker).unwrap_or_else(|error| {
        error!(error = chain(&error), "Docker cannot use the networks");
        None
    });
    settings.docker.is_enabled |= docker.is_some();
    let docker_records = match docker {
        Some(_) => Some(Arc::new(Records::open(&settings.data_dir)?)),
        None => None,
    };
    let outline = Outline {
        features,
        settings: settings.clone(),
        started: Instant::now(),
    };
    let (data_dir, interval) = (settings.data_dir.clone(), settings.audit_interval);
    let (events, _) = broadcast::channel(events::BACKLOG);
    let planes = Planes::default();
    let known_planes = planes.subscribe();
    let (problem, known_problem) = tokio::sync::watch::channel(None);
    let mut handler = AgentHandler {
        planes: planes.subscribe(),
        events: events.clone(),
        outline: Arc::new(outline),
        life: None,
        docker: docker_records.clone(),
        metrics: known_problem,
        cancel: cancel.clone(),
    };
    let metrics_place = settings.metrics;
    let mut tasks = match settings.cluster.clone() {
        Cluster::Static(cluster) => run_static(settings, cluster, events, planes, &cancel).await?,
        Cluster::Swarm(swarm) => {
            let (life, failures) = Lifecycle::new(settings, swarm, planes, events);
            let life = Arc::new(life);
            handler.life = Some(Arc::clone(&life));
            // Before the first request: the new agent continues where the last one stopped.
            life.begin().await;
            run_swarm(life, failures, &cancel)
        }
    };
    let handler = Arc::new(handler);
    if let (Some(listener), Some(records)) = (docker, docker_records) {
        docker::start(listener, Arc::clone(&handler), records, &mut tasks, &cancel);
    }
    if let Some(place) = metrics_place {
        let handler = Arc::clone(&handler);
        spawn_until(&mut tasks, cancel.clone(), async move {
            metrics::serve(place, handler, problem).await;
            Ok("metrics")
        });
    }
    let serving = cancel.clone();
    tasks.spawn(async move {
        let served = server::serve(listener, handler, serving).await;
        served.map_err(|source| Error::Serve { source })?;
        Ok("server")
    });
    spawn_until(&mut tasks, cancel.clone(), async move {
        data_directory::watch(&data_dir, interval).await;
        Ok("data directory")
    });
    info!("ready");
    service_manager::ready();
    let ending = cancel.clone();
    tasks.spawn(async move {
        service_manager::report(known_planes, ending).await;
        Ok("service manager")
    });
    let outcome = finish(tasks, cancel.clone(), cancel).await;
    info!("stopped; traffic goes on");
    outcome
}

/// Runs this node as a member of a swarm, whenever it is one.
fn run_swarm(
    life: Arc<Lifecycle>,
    mut failures: mpsc::UnboundedReceiver<Error>,
    cancel: &CancellationToken,
) -> BackgroundTasks {
    let mut tasks = BackgroundTasks::new();
    let runner = Arc::clone(&life);
    spawn_until(&mut tasks, cancel.clone(), async move {
        runner.run().await;
        Ok("swarm")
    });
    spawn_until(&mut tasks, cancel.clone(), async move {
        let failed = failures.recv().await;
        Err(failed.unwrap_or(Error::TaskEnded { task: "swarm" }))
    });
    let cancel = cancel.clone();
    tasks.spawn(async move {
        cancel.cancelled().await;
        life.end().await;
        Ok("end of the swarm")
    });
    tasks
}

/// Starts the data plane of a static configuration.
async fn run_static(
    settings: Settings,
    cluster: StaticCluster,
    events: broadcast::Sender<Event>,
    planes: Planes,
    cancel: &CancellationToken,
) -> Result<BackgroundTasks, Error> {
    let StaticCluster { desired, exact } = cluster;
    let (changes, received) = mpsc::unbounded_channel();
    let services = Vec::new();
    let plan = Plan {
        desired: desired.clone(),
        exact,
        services,
    };
    let (shared, commands, mut tasks) =
        plane::start(settings, plan, changes, events, cancel).await?;
    let dns_zone = names::follow(Arc::clone(&shared), desired, received);
    spawn_until(&mut tasks, cancel.clone(), async move {
        dns_zone.await;
        Ok("names of the file")
    });
    let swarm = None;
    planes.send_replace(Some(Arc::new(Plane {
        shared,
        commands,
        swarm,
    })));
    let cancel = cancel.clone();
    tasks.spawn(async move {
        cancel.cancelled().await;
        planes.send_replace(None);
        Ok("plane")
    });
    Ok(tasks)
}
