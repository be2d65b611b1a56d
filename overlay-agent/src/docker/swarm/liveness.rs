//! Notices when this host's Docker has died or hangs. Its tasks run on, but Docker Swarm is about to replace them.

use std::{sync::Arc, time::Duration};

use overlay_docker::engine::Engine;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::agent::Agent;

const INTERVAL: Duration = Duration::from_secs(1);

/// After so many intervals without an answer, Docker counts as down. Its own driver withdraws a node's tasks after six
/// seconds. They are counted, because an agent that gets no processor time reads no answer either.
const MISSED: u32 = 5;

/// Never ends.
pub(in crate::docker) async fn run(agent: Arc<Agent>) {
    let ping = || Box::pin(Engine::ping(&agent.settings.docker.engine));
    let (mut asking, mut missed) = (ping(), 0_u32);
    loop {
        let was_down = missed >= MISSED;
        missed = missed.saturating_add(1);
        let answer = timeout(INTERVAL, &mut asking).await;
        if matches!(answer, Ok(Ok(()))) {
            missed = 0;
        }
        let is_down = missed >= MISSED;
        // Every time, as a new membership knows nothing of it.
        if let Some(swarm) = agent.plane().ok().and_then(|it| it.swarm.clone()) {
            swarm.report_docker(is_down);
            match (was_down, is_down) {
                (false, true) => warn!("Docker is not responding; withdrawing this node's tasks"),
                (true, false) => info!("Docker is responding again"),
                _ => {}
            }
        }
        if answer.is_ok() {
            sleep(INTERVAL).await;
            asking = ping();
        }
    }
}
