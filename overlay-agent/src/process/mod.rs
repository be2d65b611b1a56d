//! The agent as a process: what it checks and starts, in which order, and how it ends.
//!
//! When it ends, everything in the kernel stays and keeps working: programs, maps and links are pinned, and the next
//! agent takes them over.

mod deputy;
mod file_limit;
mod lock;
mod plugin;
mod standby;
mod stored;
mod systemd;
mod uninstall;
mod upgrade;

use std::{sync::Arc, time::Instant};

use anyhow::{Context as _, Result};
use futures_util::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use overlay_api::{Listener, server, types::Event};
use overlay_config::{Cluster, Settings, StaticCluster, SwarmSettings};
use overlay_datapath::{bpf::Features, control::planner::Plan};
use overlay_kernel::netlink::Socket;
use tokio::sync::{broadcast, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::{info, trace};

use self::{
    deputy::Deputy,
    lock::{LockFile, NamespaceLock},
};
pub use self::{
    deputy::{DEPUTY, deputise},
    plugin::{disable_plugin, enable_plugin},
    standby::{note_failed_start, stand_by},
    uninstall::{Extent, Uninstalled, uninstall},
    upgrade::check_upgrade,
};
use crate::{
    agent::{Agent, docker::Docker, refusals_log, task_networks},
    docker, doctor, explain,
    host_network::{self, boot},
    member::{Lifecycle, Plane, Planes},
    metrics, migration,
    owner::DataPlaneError,
    problems::Problems,
    supervisor::{Supervisor, TaskError},
    upkeep::{
        self,
        data_directory::{self, DATA_LOCK},
    },
};

/// Where the data plane reports.
type Reports = (broadcast::Sender<Event>, Arc<Problems>);

/// Runs the agent until `cancel`. If it cannot start, it leaves only what the next agent takes over.
///
/// The future is boxed, so that the compiler translates it with this library, and not once more with the program.
pub fn run(settings: Settings, cancel: CancellationToken) -> BoxFuture<'static, Result<()>> {
    let run_dir = settings.run_dir.clone();
    let running = run_agent(settings, cancel).inspect_err(move |error| {
        // After a task has failed, the next agent probably starts.
        if !error.is::<TaskError>() {
            note_failed_start(&run_dir, &**error);
        }
    });
    running.boxed()
}

async fn run_agent(mut settings: Settings, cancel: CancellationToken) -> Result<()> {
    host_network::descriptors::adopt();
    systemd::check_bpf_mount()?;
    docker::yield_to_other_agent(&settings, &cancel).await?;
    if cancel.is_cancelled() {
        return Ok(());
    }
    upgrade::check_start(&settings)?;
    // First, because the listener also locks the run directory. Requests wait until the server runs.
    let listener = Listener::bind(&settings.run_dir).context("could not open the API socket")?;
    let _locks = (
        LockFile::take(&settings.data_dir, DATA_LOCK)?,
        NamespaceLock::take()?,
    );
    stored::convert(&settings.data_dir, &settings.run_dir)?;
    boot::remove_saved_tables(&settings.run_dir);
    let features = prepare_host(&settings)?;
    let problems = Arc::<Problems>::default();
    let docker_socket = docker::try_listen(&settings.docker, &problems);
    settings.docker.is_enabled |= docker_socket.is_some();
    settings.docker.is_for_swarm |= plugin::is_expected(&settings);
    if !(settings.docker.is_enabled && settings.docker.is_for_swarm) {
        boot::AWAITS_DOCKER.clear(&settings.run_dir)?;
    } else if !boot::has_data_plane() {
        boot::AWAITS_DOCKER.set(&settings.run_dir, "")?;
    }

    let started = Instant::now();
    let docker = Docker::open(&settings, started)?;
    let mut tasks = Supervisor::new(cancel.clone());
    let (events, _) = broadcast::channel(upkeep::EVENT_BACKLOG);
    let (planes, current_plane) = watch::channel(None);
    let reports = (events.clone(), Arc::clone(&problems));
    let lifecycle = match settings.cluster.clone() {
        Cluster::Static(cluster) => {
            start_static(&settings, cluster, reports, planes, &mut tasks).await?;
            None
        }
        Cluster::Swarm(swarm) => {
            Some(start_swarm(&settings, swarm, reports, planes, &mut tasks).await)
        }
    };
    boot::START_ERROR.clear(&settings.run_dir)?;
    let (metrics_problem, current_problem) = watch::channel(None);
    let agent = Arc::new(Agent {
        settings,
        features,
        started,
        planes: current_plane,
        lifecycle,
        docker,
        problems,
        attaching: task_networks::Attaching::default(),
        metrics_problem: current_problem,
        verdicts: parking_lot::Mutex::default(),
        events,
        cancel: cancel.clone(),
    });

    tasks.spawn("task networks", task_networks::sync(Arc::clone(&agent)));
    tasks.spawn("doctor", doctor::all_nodes::serve(Arc::clone(&agent)));
    tasks.spawn("migration", migration::nodes::serve(Arc::clone(&agent)));
    tasks.spawn("refusals", refusals_log::run(Arc::clone(&agent)));
    tasks.spawn("explain", explain::remote::serve(Arc::clone(&agent)));
    let swarm_socket = docker_socket
        .as_ref()
        .filter(|_| agent.settings.docker.is_for_swarm);
    let deputy = swarm_socket
        .map(|it| Deputy::start(it, &agent.settings))
        .transpose()?;
    if agent.settings.docker.is_enabled {
        let driver = docker::run(docker_socket, Arc::clone(&agent));
        tasks.spawn_graceful("Docker", driver);
    }
    if let Some(address) = agent.settings.metrics {
        let server = metrics::serve(address, Arc::clone(&agent), metrics_problem);
        tasks.spawn("metrics", server);
        tasks.spawn("checks", metrics::refresh_checks(Arc::clone(&agent)));
    }
    let server = server::serve(listener, Arc::clone(&agent), cancel.clone());
    tasks.spawn_graceful("API server", server);
    let (data_dir, interval) = (
        agent.settings.data_dir.clone(),
        agent.settings.audit_interval,
    );
    tasks.spawn("data directory", data_directory::watch(data_dir, interval));

    info!(target: "overlay_agent", "ready");
    systemd::ready();
    tasks.spawn_graceful("systemd", systemd::report(agent));
    let outcome = tasks.wait(cancel).await;
    if let Some(deputy) = deputy {
        deputy.stop().await;
    }
    info!(target: "overlay_agent", "stopped; packets still flow, and names still resolve");
    Ok(outcome?)
}

fn prepare_host(settings: &Settings) -> Result<Features, DataPlaneError> {
    file_limit::raise();
    host_network::make_sysctls_writable();
    host_network::procfs::mount_below(&settings.run_dir);
    let features = Features::probe(settings.attach)?;
    host_network::require(&mut Socket::open()?, settings.interfaces, &features.kernel)?;
    Ok(features)
}

/// In a swarm, the data plane runs while this node is a member.
async fn start_swarm(
    settings: &Settings,
    swarm: SwarmSettings,
    reports: Reports,
    planes: Planes,
    tasks: &mut Supervisor,
) -> Arc<Lifecycle> {
    let (lifecycle, mut failures) = Lifecycle::new(settings.clone(), swarm, planes, reports);
    let lifecycle = Arc::new(lifecycle);
    // Before the first request: the new agent continues where the last one stopped.
    if let Some(key) = crate::member::stored_key::get(&settings.run_dir) {
        // The next step reports it if the files stay locked.
        drop(lifecycle.disk().unlock(&key));
    }
    lifecycle.try_resume().await;
    let (running, stopping) = (Arc::clone(&lifecycle), Arc::clone(&lifecycle));
    tasks.spawn("cluster lifecycle", async move { running.run().await });
    tasks.spawn(
        "swarm",
        async move { failures.recv().await.map_or(Ok(()), Err) },
    );
    let cancel = tasks.token();
    tasks.spawn_graceful("cluster shutdown", async move {
        cancel.cancelled().await;
        stopping.shut_down().await;
    });
    lifecycle
}

/// In a static cluster, the data plane runs as long as the agent.
async fn start_static(
    settings: &Settings,
    StaticCluster { desired, exact }: StaticCluster,
    reports: Reports,
    planes: Planes,
    tasks: &mut Supervisor,
) -> Result<(), DataPlaneError> {
    let plan = Plan {
        desired: desired.clone(),
        exact,
        services: Vec::new(),
    };
    let (changes, received) = mpsc::unbounded_channel();
    let on_change = Box::new(move |change| {
        if changes.send(change).is_err() {
            trace!("endpoint change dropped: the agent is stopping");
        }
    });
    let (shared, commands) =
        upkeep::start(settings.clone(), plan, on_change, reports, tasks).await?;
    let zone = upkeep::dns::sync_static_zone(Arc::clone(&shared), desired, received);
    tasks.spawn("DNS zone", zone);
    planes.send_replace(Some(Arc::new(Plane {
        shared,
        commands,
        swarm: None,
    })));
    let cancel = tasks.token();
    tasks.spawn_graceful("data plane shutdown", async move {
        cancel.cancelled().await;
        planes.send_replace(None);
    });
    Ok(())
}
