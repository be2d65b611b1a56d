//! Connects to Docker and reads its events. They only say when to compare: one that is lost delays a change until the next
//! regular comparison. Only the end of the stream ends a connection.

use std::{pin::pin, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, future::join};
use overlay_config::Settings;
use overlay_docker::engine::{Engine, EngineError, EngineEvent};
use overlay_model::chain;
use tokio::{sync::mpsc, time::sleep};
use tracing::{info, warn};

use super::{
    containers::{Containers, dns_rules},
    driver::{DockerDriver, Scope},
    host, refused, swarm,
};
use crate::host_network::boot::{AWAITS_DOCKER, DOCKER_PROXY};

const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// Connects to Docker, and reconnects. Never ends.
pub(super) async fn run(driver: Arc<DockerDriver>) {
    let mut was_connected = true;
    loop {
        let ended = match Engine::connect(&driver.agent.settings.docker.engine).await {
            Ok(engine) => {
                info!("connected; the agent follows Docker events");
                driver.records.engine_error.send_replace(None);
                if let Err(error) = AWAITS_DOCKER.clear(&driver.agent.settings.run_dir) {
                    warn!(error = chain(&error), "could not open the published ports");
                }
                note_proxy(&driver.agent.settings).await;
                was_connected = true;
                driver.connection.set_up(engine.clone());
                Box::pin(run_connected(&driver, &engine)).await
            }
            Err(error) => error,
        };
        driver.connection.set_down();
        let reason = chain(&ended);
        if was_connected {
            info!(reason, "not connected; the agent waits for Docker");
        }
        driver.records.engine_error.send_replace(Some(reason));
        was_connected = false;
        sleep(RETRY_INTERVAL).await;
    }
}

async fn note_proxy(settings: &Settings) {
    // The next call fails, too, and the agent reconnects.
    let Ok(release) = Engine::release(&settings.docker.engine).await else {
        return;
    };
    let noted = if has_mesh_proxy(&release) {
        DOCKER_PROXY.set(&settings.run_dir, "")
    } else {
        DOCKER_PROXY.clear(&settings.run_dir)
    };
    if let Err(error) = noted {
        warn!(
            error = chain(&error),
            "could not save whether Docker serves the IPv6 clients of the routing mesh"
        );
    }
}

/// Before 29.8, dockerd accepts the IPv6 clients of its routing mesh, and never answers them
/// (<https://github.com/moby/moby/issues/53118>).
fn has_mesh_proxy(release: &str) -> bool {
    let mut numbers = release.split('.').map(|it| it.parse::<u32>().ok());
    (numbers.next().flatten(), numbers.next().flatten()) >= (Some(29), Some(8))
}

/// Runs until the connection fails.
async fn run_connected(driver: &Arc<DockerDriver>, engine: &Engine) -> EngineError {
    let mut stream = pin!(engine.events());
    // Inspecting a thousand containers takes long, and Docker drops events for a slow reader.
    let (queue, events) = mpsc::unbounded_channel();
    let (second_queue, same_events) = mpsc::unbounded_channel();
    let changes = swarm::Changes::default();
    let reading = async {
        loop {
            match stream.next().await {
                Some(Ok(EngineEvent::Networks)) => driver.networks_changed(),
                Some(Ok(EngineEvent::Services)) => changes.services.notify_one(),
                Some(Ok(EngineEvent::Nodes)) => {
                    changes.nodes.notify_one();
                    driver.records.compare_swarm.notify_one();
                }
                Some(Ok(EngineEvent::Configs)) => driver.records.compare_swarm.notify_one(),
                // The receivers live as long as this future.
                Some(Ok(event)) => drop((second_queue.send(event.clone()), queue.send(event))),
                Some(Err(error)) => return error,
                None => return EngineError::Ended,
            }
        }
    };
    let comparing = async {
        match driver.scope {
            Scope::Host => host::compare(driver, engine).await,
            Scope::Swarm(_) => swarm::compare(driver, engine, &changes).await,
        }
    };
    tokio::select! {
        error = reading => error,
        (never, ()) = join(comparing, refused::restart(driver, engine)) => match never {},
        never = Containers::new(driver, engine).run(events) => match never {},
        never = dns_rules::keep(driver, engine, same_events) => match never {},
    }
}

#[cfg(test)]
mod tests {
    use super::has_mesh_proxy;

    #[test]
    fn the_mesh_has_a_proxy_from_docker_29_8_on() {
        for release in ["29.8.0", "29.10.1+dfsg1", "30.0.0-rc.1"] {
            assert!(has_mesh_proxy(release), "{release}");
        }
        for release in ["29.7.2", "28.9.0", "dev", ""] {
            assert!(!has_mesh_proxy(release), "{release}");
        }
    }
}
