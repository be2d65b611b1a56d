//! Whether the agent is connected to Docker's API.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Only [`events`](super::events) changes it. dockerd also calls the driver while its API is down, so a call of the driver
/// looks here before it asks that API.
#[derive(Debug)]
pub(super) struct Connection(Mutex<State>);

#[derive(Debug)]
struct State {
    is_up: bool,
    /// When dockerd was last unreachable; at first, when the agent started.
    down_at: Instant,
}

impl Connection {
    pub(super) fn new(started: Instant) -> Self {
        Self(Mutex::new(State {
            is_up: false,
            down_at: started,
        }))
    }

    /// Whether Docker's events arrive.
    pub(super) fn is_up(&self) -> bool {
        self.0.lock().is_up
    }

    /// How long dockerd has been reachable at most.
    pub(super) fn uptime(&self) -> Duration {
        self.0.lock().down_at.elapsed()
    }

    pub(super) fn set_up(&self) {
        self.0.lock().is_up = true;
    }

    /// The connection has ended, or an attempt has failed.
    pub(super) fn set_down(&self) {
        *self.0.lock() = State {
            is_up: false,
            down_at: Instant::now(),
        };
    }
}
