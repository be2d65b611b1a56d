//! Finishes an interface that Docker has moved into its container. From 28 on, Docker calls the driver once more before it starts the
//! container. Earlier versions do not, so the agent also watches for the interface.

use std::{path::PathBuf, sync::Arc, time::Duration};

use nix::net::if_::if_nametoindex;
use overlay_api::{ApiError, ErrorKind};
use overlay_model::SHORT_ID;
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::{
    agent::Agent,
    docker::endpoints::is_missing,
    host_network::is_our_name,
    owner::Amendment,
    problems::{Kind, Problem},
};

/// Time between two checks while Docker is expected to move it, and afterwards.
const INTERVALS: (Duration, Duration) = (Duration::from_millis(3), Duration::from_millis(100));

/// How long Docker is expected to take, and when it is a problem that it has not.
const TIMES: (Duration, Duration) = (Duration::from_secs(2), Duration::from_mins(1));

/// How long a start waits for the DNS server's sockets in the container.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(2);

/// An interface that Docker moves.
#[derive(Clone, Debug)]
pub(in crate::docker) struct Move {
    pub(in crate::docker) endpoint: String,
    /// Where the container's namespace will be.
    pub(in crate::docker) namespace: PathBuf,
}

/// Finishes every interface that Docker moves. Ends when no more can come.
pub(in crate::docker) async fn configure(
    agent: Arc<Agent>,
    mut moves: mpsc::UnboundedReceiver<Move>,
) {
    let mut waiting = JoinSet::new();
    loop {
        tokio::select! {
            one = moves.recv() => match one {
                Some(one) => drop(waiting.spawn(configure_one(Arc::clone(&agent), one))),
                None => return,
            },
            Some(_) = waiting.join_next() => {}
        }
    }
}

/// Does nothing if the interface has not arrived yet. [`configure`] reports failures.
pub(in crate::docker) async fn finish_before_start(agent: &Agent, id: &str) {
    let Ok(plane) = agent.plane() else {
        return;
    };
    let endpoint = || agent.endpoint(id);
    if let Some(waiting) = endpoint().filter(|it| it.cookie.is_none() && it.netns.exists()) {
        let moved = Amendment::Moved(waiting.netns.clone());
        drop(agent.amend(id.to_owned(), moved).await);
    }
    let has_server =
        plane.shared.settings.dns.enabled && plane.shared.names.failure.borrow().is_none();
    let began = Instant::now();
    if let Some(cookie) = endpoint().and_then(|it| it.cookie).filter(|_| has_server) {
        let listens = || plane.shared.names.listens_in(cookie);
        while !listens() && began.elapsed() < LISTEN_TIMEOUT {
            sleep(INTERVALS.0).await;
        }
        plane.shared.until_names_are_served().await;
    }
}

/// Ends with success, or with the endpoint.
async fn configure_one(agent: Arc<Agent>, one: Move) {
    let (began, problems, id) = (Instant::now(), &agent.problems, &one.endpoint);
    let (expected, longest) = TIMES;
    let had_namespace = one.namespace.exists();
    while !is_missing(&agent, id) {
        let moved = if !one.namespace.exists() {
            Err(ApiError::not_found(
                "its container has no network namespace",
            ))
        } else if is_on_host(&agent, id) {
            Err(ApiError::not_found(
                "Docker has not moved it into its container",
            ))
        } else {
            agent
                .amend(id.clone(), Amendment::Moved(one.namespace.clone()))
                .await
        };
        let Err(error) = moved else { break };
        // The file is there before the namespace is, and that before the interface.
        let is_early = matches!(
            error.kind,
            ErrorKind::NotFound | ErrorKind::BadRequest | ErrorKind::Conflict
        );
        if !is_early || began.elapsed() > longest {
            let what = format!(
                "could not configure the interface of endpoint {}",
                id.get(..SHORT_ID).unwrap_or(id)
            );
            problems.report(
                Kind::Container,
                id,
                [Problem::failed(&what, error).outage()],
            );
        }
        let interval = if had_namespace {
            // The container runs already, or Docker calls the driver again before it does. So the checks may thin out.
            (began.elapsed() / 4).clamp(INTERVALS.0, INTERVALS.1)
        } else if began.elapsed() < expected {
            INTERVALS.0
        } else {
            INTERVALS.1
        };
        sleep(
            problems
                .retry_delay(Kind::Container, id)
                .unwrap_or(interval),
        )
        .await;
    }
    problems.resolve(Kind::Container, id);
}

/// This is far cheaper than a look into the container, and a busy Docker takes hundreds of looks.
fn is_on_host(agent: &Agent, id: &str) -> bool {
    agent.endpoint(id).is_some_and(|it| {
        is_our_name(&it.interface)
            && it.is_unmoved()
            && if_nametoindex(it.interface.as_str()).is_ok()
    })
}
