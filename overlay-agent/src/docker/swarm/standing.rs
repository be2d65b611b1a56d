//! This node's role in Docker's swarm, and how far it has come in joining our cluster. Pure.

use std::time::Duration;

use overlay_api::ApiError;
use parking_lot::Mutex;
use tokio::time::Instant;

/// [`membership`](super::membership) writes what it finds, and the calls of the driver decide by it how long a task waits.
/// All but the role is forgotten when the host leaves Docker's swarm.
#[derive(Debug, Default)]
pub(in crate::docker) struct Standing(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    is_manager: bool,
    /// Whether this worker has got an invitation since it joined Docker's swarm.
    is_invited: bool,
    failure: Option<ApiError>,
    awaited_since: Option<Instant>,
}

impl Standing {
    /// Whether this host was a manager of Docker's swarm at the last comparison.
    pub(in crate::docker) fn is_manager(&self) -> bool {
        self.0.lock().is_manager
    }

    pub(super) fn is_invited(&self) -> bool {
        self.0.lock().is_invited
    }

    /// Why this worker could not accept its last invitation.
    pub(super) fn failure(&self) -> Option<ApiError> {
        self.0.lock().failure.clone()
    }

    /// Whether this node is likely to join without anybody's help. A manager needs no invitation.
    pub(super) fn is_under_way(&self) -> bool {
        let state = self.0.lock();
        (state.is_manager || state.is_invited) && state.failure.is_none()
    }

    /// How long tasks have been waiting for this node to join.
    pub(in crate::docker) fn awaited_for(&self) -> Option<Duration> {
        self.0.lock().awaited_since.map(|since| since.elapsed())
    }

    pub(super) fn note_role(&self, is_manager: bool) {
        self.0.lock().is_manager = is_manager;
    }

    pub(super) fn note_invitation(&self) {
        self.0.lock().is_invited = true;
    }

    pub(super) fn note_answer(&self, failure: Option<&ApiError>) {
        self.0.lock().failure = failure.cloned();
    }

    /// A task has been waiting since `began`. Returns when the first one began.
    pub(super) fn begin_waiting(&self, began: Instant) -> Instant {
        *self.0.lock().awaited_since.get_or_insert(began)
    }

    /// This node has joined.
    pub(super) fn end_waiting(&self) {
        self.0.lock().awaited_since = None;
    }

    pub(super) fn leave_swarm(&self) {
        let mut state = self.0.lock();
        *state = State {
            is_manager: state.is_manager,
            ..State::default()
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_join_is_not_under_way_and_is_forgotten_with_the_swarm() {
        let standing = Standing::default();
        assert!(!standing.is_under_way());
        standing.note_invitation();
        assert!(standing.is_under_way());
        let first = standing.begin_waiting(Instant::now());
        assert_eq!(
            standing.begin_waiting(first + Duration::from_secs(1)),
            first
        );

        standing.note_answer(Some(&ApiError::unavailable("no manager answers")));
        assert!(!standing.is_under_way());

        standing.leave_swarm();
        assert!(standing.failure().is_none() && standing.awaited_for().is_none());
        assert!(
            !standing.is_under_way(),
            "the invitation was for the former swarm"
        );
    }
}
