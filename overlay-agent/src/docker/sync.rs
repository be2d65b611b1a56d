//! Watches Docker's events and the managers' view, and keeps Docker and the cluster in sync. Only the end of the event
//! stream ends a connection: whatever else fails concerns one object, and is tried again.

use std::{
    convert::Infallible,
    future::pending,
    path::Path,
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::StreamExt as _;
use overlay_docker::engine::{Engine, EngineError, EngineEvent};
use overlay_model::{ClusterView, chain};
use tokio::{
    sync::{Notify, mpsc, watch},
    time::{Instant, sleep, sleep_until},
};
use tracing::info;

use super::{containers::Containers, driver::DockerDriver, networks::Networks, services::Services};
use crate::{
    agent::Agent,
    swarm::{Access, Plane},
};

const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// Connects to Docker, and reconnects. Never ends.
pub(super) async fn run(driver: Arc<DockerDriver>, socket: &Path) {
    let mut was_connected = true;
    loop {
        let ended = match Engine::connect(socket).await {
            Ok(engine) => {
                info!("connected; the agent follows Docker events");
                driver.records.engine_error.send_replace(None);
                was_connected = true;
                driver.labelled.is_connected.store(true, Ordering::Relaxed);
                let ended = run_connected(&driver, &engine).await;
                driver.labelled.is_connected.store(false, Ordering::Relaxed);
                ended
            }
            Err(error) => error,
        };
        let reason = chain(&ended);
        if was_connected {
            info!(reason, "not connected; the agent waits for Docker");
        }
        driver.records.engine_error.send_replace(Some(reason));
        was_connected = false;
        sleep(RETRY_INTERVAL).await;
    }
}

/// Runs until the connection fails.
async fn run_connected(driver: &Arc<DockerDriver>, engine: &Engine) -> EngineError {
    let mut stream = pin!(engine.events());
    // Looking at a thousand containers takes long, and no event may be lost meanwhile.
    let (queue, events) = mpsc::unbounded_channel();
    let services_changed = Notify::new();
    let reading = async {
        loop {
            match stream.next().await {
                Some(Ok(EngineEvent::Networks)) => driver.networks_changed(),
                Some(Ok(EngineEvent::Services)) => services_changed.notify_one(),
                Some(Ok(EngineEvent::Nodes)) => driver.nodes_changed.notify_one(),
                // The receiver lives as long as this future.
                Some(Ok(event)) => drop(queue.send(event)),
                Some(Err(error)) => return error,
                None => return EngineError::Ended,
            }
        }
    };
    tokio::select! {
        error = reading => error,
        never = sync_definitions(driver, engine, &services_changed) => match never {},
        never = Containers::new(driver, engine).run(events) => match never {},
    }
}

/// Syncs networks and services.
async fn sync_definitions(
    driver: &DockerDriver,
    engine: &Engine,
    services_changed: &Notify,
) -> Infallible {
    let mut networks = Networks::new(driver, engine);
    let mut services = Services::new(driver, engine);
    let mut cluster = ClusterChanges::new(&driver.agent);
    let mut services_at = Instant::now();
    loop {
        let before = networks.counterparts().clone();
        networks.sync().await;
        if services_at <= Instant::now() || *networks.counterparts() != before {
            let interval = services.sync(&mut networks).await;
            services_at = Instant::now() + interval;
        }
        tokio::select! {
            () = cluster.next() => {}
            () = driver.new_network.notified() => networks.invalidate(),
            () = networks.next_sync() => networks.invalidate(),
            () = services_changed.notified() => services_at = Instant::now(),
            () = sleep_until(services_at) => {}
        }
    }
}

/// Reports every new view, and when this node enters or leaves its cluster.
pub(super) struct ClusterChanges {
    planes: watch::Receiver<Option<Arc<Plane>>>,
    /// `None` in a static cluster.
    memberships: Option<watch::Receiver<Option<Arc<Access>>>>,
    view: Option<watch::Receiver<Arc<ClusterView>>>,
}

impl ClusterChanges {
    pub(super) fn new(agent: &Agent) -> Self {
        let mut changes = Self {
            planes: agent.planes.clone(),
            memberships: agent.lifecycle.as_ref().map(|it| it.subscribe()),
            view: None,
        };
        changes.watch_view();
        changes
    }

    pub(super) async fn next(&mut self) {
        let is_new_membership = tokio::select! {
            () = changed(Some(&mut self.planes)) => false,
            () = changed(self.view.as_mut()) => false,
            () = changed(self.memberships.as_mut()) => true,
        };
        if is_new_membership {
            self.watch_view();
        }
    }

    fn watch_view(&mut self) {
        let memberships = self.memberships.as_ref();
        let access = memberships.and_then(|memberships| memberships.borrow().clone());
        self.view = access.map(|access| access.view.clone());
    }
}

/// Waits for ever if there is no sender.
async fn changed<T>(receiver: Option<&mut watch::Receiver<T>>) {
    if let Some(receiver) = receiver
        && receiver.changed().await.is_ok()
    {
        return;
    }
    pending::<()>().await;
}
