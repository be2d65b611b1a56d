//! This node's role in Docker's swarm, and how far it has come in joining our cluster. Pure.

use std::time::Duration;

use overlay_api::ApiError;
use parking_lot::Mutex;
use tokio::time::Instant;

/// What has become of a worker's invitations since it joined Docker's swarm. Only the lifecycle knows whether it is a member.
#[derive(Clone, Debug, Default)]
pub(crate) enum Standing {
    #[default]
    Uninvited,
    Invited,
    /// It could not accept the last one.
    Failed(ApiError),
}

/// The comparison with Docker's swarm writes what it finds, and the calls of the driver decide by it how long a task waits.
/// All but the role is forgotten when the host leaves Docker's swarm.
#[derive(Debug, Default)]
pub(crate) struct Progress(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    is_manager: bool,
    standing: Standing,
    awaited_since: Option<Instant>,
}

impl Progress {
    /// Whether this host was a manager of Docker's swarm at the last comparison.
    pub(crate) fn is_manager(&self) -> bool {
        self.0.lock().is_manager
    }

    pub(crate) fn standing(&self) -> Standing {
        self.0.lock().standing.clone()
    }

    /// Whether this node is likely to join without anybody's help. A manager needs no invitation.
    pub(crate) fn is_under_way(&self) -> bool {
        let state = self.0.lock();
        match state.standing {
            Standing::Uninvited => state.is_manager,
            Standing::Invited => true,
            Standing::Failed(_) => false,
        }
    }

    /// How long tasks have been waiting for this node to join.
    pub(crate) fn awaited_for(&self) -> Option<Duration> {
        self.0.lock().awaited_since.map(|since| since.elapsed())
    }

    pub(crate) fn note_role(&self, is_manager: bool) {
        self.0.lock().is_manager = is_manager;
    }

    /// A failure stays until this invitation has been answered.
    pub(crate) fn note_invitation(&self) {
        let mut state = self.0.lock();
        if matches!(state.standing, Standing::Uninvited) {
            state.standing = Standing::Invited;
        }
    }

    pub(crate) fn note_answer(&self, failure: Option<&ApiError>) {
        self.0.lock().standing = failure.cloned().map_or(Standing::Invited, Standing::Failed);
    }

    /// A task has been waiting since `began`. Returns when the first one began.
    pub(crate) fn begin_waiting(&self, began: Instant) -> Instant {
        *self.0.lock().awaited_since.get_or_insert(began)
    }

    /// This node has joined.
    pub(crate) fn end_waiting(&self) {
        self.0.lock().awaited_since = None;
    }

    pub(crate) fn leave_swarm(&self) {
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
        let progress = Progress::default();
        assert!(!progress.is_under_way());
        progress.note_invitation();
        assert!(progress.is_under_way());
        let first = progress.begin_waiting(Instant::now());
        assert_eq!(
            progress.begin_waiting(first + Duration::from_secs(1)),
            first
        );

        progress.note_answer(Some(&ApiError::unavailable("no manager answers")));
        progress.note_invitation();
        assert!(!progress.is_under_way());

        progress.leave_swarm();
        assert!(
            matches!(progress.standing(), Standing::Uninvited) && progress.awaited_for().is_none()
        );
        assert!(
            !progress.is_under_way(),
            "the invitation was for the former swarm"
        );
    }
}
