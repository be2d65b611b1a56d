//! What calls and events have said about Docker's networks, before its API lists them.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

/// How long it may take until Docker lists a network that it has announced.
const LISTED_WITHIN: Duration = Duration::from_secs(5);

/// A network that Docker does not list counts as removed only if [`Self::are_listed_at`] the time of the question.
#[derive(Debug)]
pub(in crate::docker) struct Announcements {
    changed: Notify,
    all_listed_at: Mutex<Instant>,
}

impl Announcements {
    pub(in crate::docker) fn new() -> Self {
        Self {
            changed: Notify::new(),
            all_listed_at: Mutex::new(Instant::now()),
        }
    }

    /// Call this before the network's record is saved.
    pub(in crate::docker) fn expect_network(&self) {
        *self.all_listed_at.lock() = Instant::now() + LISTED_WITHIN;
    }

    /// Whether Docker lists every network that has a record, when it is asked at this time.
    pub(super) fn are_listed_at(&self, asked: Instant) -> bool {
        asked >= *self.all_listed_at.lock()
    }

    /// Asks for a comparison of the networks. A request during a comparison leads to another one.
    pub(in crate::docker) fn notify(&self) {
        self.changed.notify_one();
    }

    pub(super) async fn notified(&self) {
        self.changed.notified().await;
    }
}
