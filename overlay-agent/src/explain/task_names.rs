//! The short names of Docker Swarm's tasks, as `overlay top` and `docker service ps` print them: `web.1` for `web.1.TASK`. Pure.

use overlay_api::types::Explain;
use overlay_model::{Claim, NodeId, TaskState};

/// The length of a task's identifier.
const ID_LENGTH: usize = 25;

/// Replaces the short names among the source and the destination.
pub(super) fn with_full_names(call: Explain, claims: &[(NodeId, Claim)]) -> Explain {
    let complete = |text: String| {
        let (name, port) = text.split_at(text.find(':').unwrap_or(text.len()));
        full_name(name, claims).map_or_else(|| text.clone(), |name| format!("{name}{port}"))
    };
    Explain {
        source: complete(call.source),
        destination: complete(call.destination),
        ..call
    }
}

/// During an update, two tasks have the same short name.
fn full_name<'a>(short: &str, claims: &'a [(NodeId, Claim)]) -> Option<&'a str> {
    let claims = claims.iter().map(|(_, claim)| claim);
    if claims.clone().any(|claim| claim.name == short) {
        return None;
    }
    let tasks = claims.filter(|claim| {
        claim
            .name
            .rsplit_once('.')
            .is_some_and(|(name, id)| name == short && id.len() == ID_LENGTH)
    });
    let best = tasks.max_by_key(|claim| {
        claim
            .task
            .is_some_and(|task| task.state == TaskState::Running)
    });
    best.map(|claim| claim.name.as_str())
}
