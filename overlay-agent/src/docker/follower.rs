//! Follows Docker and the cluster, and keeps each in line with the other.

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

/// Time between two attempts to reach Docker.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// Follows Docker whenever it answers. Never ends.
pub(super) async fn follow(driver: Arc<DockerDriver>, socket: &Path) {
    let mut was_there = true;
    loop {
        let ended = match Engine::connect(socket).await {
            Ok(engine) => {
                info!("follows Docker");
                driver.records.silence.send_replace(None);
                was_there = true;
                match follow_engine(&driver, &engine).await {
                    Ok(never) => match never {},
                    Err(ended) => ended,
                }
            }
            Err(error) => error,
        };
        let why = chain(&ended);
        if was_there {
            info!(why, "waits for Docker");
        }
        driver.records.silence.send_replace(Some(why));
        was_there = false;
        sleep(RETRY_INTERVAL).await;
    }
}

/// Follows until Docker does not answer any more.
async fn follow_engine(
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
    let ((), never) = tokio::try_join!(reading, follow_events(driver, engine, events))?;
    Ok(never)
}

/// Looks at everything once, then at what changes.
async fn follow_events(
    driver: &Arc<DockerDriver>,
    engine: &Engine,
    mut events: mpsc::UnboundedReceiver<Result<EngineEvent, EngineError>>,
) -> Result<Infallible, EngineError> {
    let mut networks = Networks::new(driver, engine);
    let mut containers = Containers::new(driver, engine);
    networks.bring_in_line().await?;
    let look_at_services = async || {
        let again = services::bring_in_line(driver, engine).await?;
        Ok::<_, EngineError>(again.map(|interval| Instant::now() + interval))
    };
    let mut services_at = look_at_services().await?;
    for id in engine.running().await? {
        containers.look_at(&id).await?;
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
        let next_look = networks.next_look();
        let next_services = async {
            match services_at {
                Some(time) => sleep_until(time).await,
                None => pending().await,
            }
        };
        tokio::select! {
            event = events.recv() => match event {
                Some(Ok(EngineEvent::Container(id))) => containers.look_at(&id).await?,
                Some(Ok(EngineEvent::Signalled { container, signal, at_ns })) => {
                    containers.signalled(&container, signal, at_ns).await;
                }
                Some(Ok(EngineEvent::Ended(id))) => containers.forget(&id),
                Some(Ok(EngineEvent::Removed(id))) => containers.removed(&id),
                Some(Ok(EngineEvent::Networks)) => {
                    networks.look_again();
                    networks.bring_in_line().await?;
                }
                Some(Ok(EngineEvent::Services)) => {
                    services_at = look_at_services().await?;
                }
                Some(Err(error)) => return Err(error),
                None => return Err(EngineError::Ended),
            },
            is_there = is_new_view => {
                if is_there {
                    networks.bring_in_line().await?;
                    containers.assign_all().await;
                } else {
                    // This node has left the swarm, or its agent begins anew.
                    view = None;
                    networks.bring_in_line().await?;
                }
            }
            changed = planes.changed() => {
                if changed.is_err() {
                    return pending().await;
                }
                view = None;
                networks.bring_in_line().await?;
            }
            () = driver.new_network.notified() => {
                networks.look_again();
                networks.bring_in_line().await?;
            }
            () = next_look => {
                networks.look_again();
                networks.bring_in_line().await?;
                services_at = look_at_services().await?;
            }
            () = next_services => {
                services_at = look_at_services().await?;
            }
        }
    }
}
