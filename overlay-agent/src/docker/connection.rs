//! Connects to Docker, and runs what lives as long as that connection. Only the end of Docker's events ends it.

use std::{sync::Arc, time::Duration};

use futures_util::future::join;
use overlay_config::Settings;
use overlay_docker::engine::{Engine, EngineError, EngineEvent};
use overlay_model::chain;
use tokio::time::sleep;
use tracing::{info, warn};

use super::{
    containers::Comparison, dns_rules, endpoints::Endpoints, host, networks::Links, refused, swarm,
};
use crate::{
    agent::{Agent, docker::inventory::Follower},
    host_network::boot::{AWAITS_DOCKER, DOCKER_PROXY},
};

const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// Connects to Docker, and reconnects. Never ends.
pub(super) async fn run(agent: Arc<Agent>, links: Arc<Links>, endpoints: Arc<Endpoints>) {
    let client = &agent.docker.client;
    loop {
        let ended = match client.engine().await {
            Ok(engine) => {
                info!("connected; the agent follows Docker events");
                if let Err(error) = AWAITS_DOCKER.clear(&agent.settings.run_dir) {
                    warn!(error = chain(&error), "could not open the published ports");
                }
                note_proxy(&agent.settings, engine.release());
                client.set_up(engine.clone());
                let ended = Box::pin(run_connected(&agent, &engine, &links, &endpoints)).await;
                endpoints.note_interruption();
                ended
            }
            Err(error) => error,
        };
        if client.error().is_none() {
            info!(
                reason = chain(&ended),
                "not connected; the agent waits for Docker"
            );
        }
        client.set_down(&ended);
        sleep(RETRY_INTERVAL).await;
    }
}

fn note_proxy(settings: &Settings, release: &str) {
    let noted = if has_mesh_proxy(release) {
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
async fn run_connected(
    agent: &Arc<Agent>,
    engine: &Engine,
    links: &Links,
    endpoints: &Endpoints,
) -> EngineError {
    let mut follower = Follower::new(&agent.docker.inventory, engine);
    let containers = Comparison::new(agent, engine, endpoints, follower.feed());
    let keeping = dns_rules::keep(agent, follower.feed());
    let (changes, nodes) = (swarm::Changes::default(), &agent.docker.comparisons.wanted);
    let following = follower.run(|event| match event {
        EngineEvent::Networks => links.networks_changed(),
        EngineEvent::Services => changes.services.notify_one(),
        EngineEvent::Nodes => {
            changes.nodes.notify_one();
            nodes.notify_one();
        }
        EngineEvent::Configs => nodes.notify_one(),
        EngineEvent::Container(..) => {}
    });
    let comparing = async {
        if agent.serves_docker_swarm() {
            swarm::compare(agent, engine, links, &changes).await
        } else {
            host::compare(agent, engine, links).await
        }
    };
    tokio::select! {
        error = following => error,
        (never, ()) = join(comparing, refused::restart(agent, engine)) => match never {},
        never = containers.run(links) => match never {},
        never = keeping => match never {},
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
