//! Watches Docker's events and the managers' view, and keeps Docker and the cluster in sync.

use std::{convert::Infallible, future::pending, path::Path, pin::pin, sync::Arc, time::Duration};

use futures_util::StreamExt as _;
use overlay_docker::engine::{Engine, EngineError, EngineEvent};
use overlay_model::chain;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, sleep_until},
};
use tracing::info;

use super::{containers::Containers, driver::DockerDriver, networks::Networks, services};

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
                match run_connected(&driver, &engine).await {
                    Ok(never) => match never {},
                    Err(ended) => ended,
                }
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
async fn run_connected(
    driver: &Arc<DockerDriver>,
    engine: &Engine,
) -> Result<Infallible, EngineError> {
    let mut stream = pin!(engine.events());
    // Looking at a thousand containers takes long, and no event may be lost meanwhile.
    let (queue, events) = mpsc::unbounded_channel();
    let reading = async move {
        while let Some(event) = stream.next().await {
            let is_last = event.is_err();
            if queue.send(event).is_err() || is_last {
                break;
            }
        }
        Ok(())
    };
    let ((), never) = tokio::try_join!(reading, handle_events(driver, engine, events))?;
    Ok(never)
}

/// Syncs everything once, then what changes.
async fn handle_events(
    driver: &Arc<DockerDriver>,
    engine: &Engine,
    mut events: mpsc::UnboundedReceiver<Result<EngineEvent, EngineError>>,
) -> Result<Infallible, EngineError> {
    let mut networks = Networks::new(driver, engine);
    let mut containers = Containers::new(driver, engine);
    networks.sync().await?;
    let sync_services = async || {
        let again = services::sync(driver, engine).await?;
        Ok::<_, EngineError>(again.map(|interval| Instant::now() + interval))
    };
    let mut services_at = sync_services().await?;
    for id in engine.running().await? {
        containers.refresh(&id).await?;
    }
    let mut planes = driver.agent.planes.clone();
    let mut view = None;
    loop {
        if view.is_none() {
            let access = driver.agent.access().ok();
            view = access.map(|access| access.view.clone());
        }
        let is_new_view = async {
            match &mut view {
                Some(view) => view.changed().await.is_ok(),
                None => pending().await,
            }
        };
        let next_sync = networks.next_sync();
        let next_services = async {
            match services_at {
                Some(time) => sleep_until(time).await,
                None => pending().await,
            }
        };
        tokio::select! {
            event = events.recv() => match event {
                Some(Ok(EngineEvent::Container(id))) => containers.refresh(&id).await?,
                Some(Ok(EngineEvent::Signalled { container, signal, at_ns })) => {
                    containers.signalled(&container, signal, at_ns).await;
                }
                Some(Ok(EngineEvent::Ended(id))) => containers.forget(&id),
                Some(Ok(EngineEvent::Removed(id))) => containers.removed(&id),
                Some(Ok(EngineEvent::Networks)) => {
                    networks.invalidate();
                    networks.sync().await?;
                }
                Some(Ok(EngineEvent::Services)) => {
                    services_at = sync_services().await?;
                }
                Some(Err(error)) => return Err(error),
                None => return Err(EngineError::Ended),
            },
            is_there = is_new_view => {
                if is_there {
                    networks.sync().await?;
                    containers.assign_all().await;
                } else {
                    // This node has left the swarm, or its agent begins anew.
                    view = None;
                    networks.sync().await?;
                }
            }
            changed = planes.changed() => {
                if changed.is_err() {
                    return pending().await;
                }
                view = None;
                networks.sync().await?;
            }
            () = driver.new_network.notified() => {
                networks.invalidate();
                networks.sync().await?;
            }
            () = next_sync => {
                networks.invalidate();
                networks.sync().await?;
                services_at = sync_services().await?;
            }
            () = next_services => {
                services_at = sync_services().await?;
            }
        }
    }
}
