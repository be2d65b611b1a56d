//! Whether the agent is connected to Docker's API.

use std::time::Duration;

use overlay_docker::engine::Engine;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Only [`events`](super::events) changes it. dockerd also calls the driver while its API is down, so a call of the driver
/// looks here before it asks that API.
#[derive(Debug)]
pub(super) struct Connection(Mutex<State>);

#[derive(Debug)]
struct State {
    /// Present while Docker's events arrive.
    engine: Option<Engine>,
    /// When dockerd was last unreachable; at first, when the agent started.
    down_at: Instant,
}

impl Connection {
    pub(super) fn new(started: Instant) -> Self {
        Self(Mutex::new(State {
            engine: None,
            down_at: started,
        }))
    }

    /// Docker, while its events arrive. A call of the driver uses this: for a new connection, dockerd would run several programs
    /// to answer `GET /version`.
    pub(super) fn engine(&self) -> Option<Engine> {
        self.0.lock().engine.clone()
    }

    /// How long dockerd has been reachable at most.
    pub(super) fn uptime(&self) -> Duration {
        self.0.lock().down_at.elapsed()
    }

    pub(super) fn set_up(&self, engine: Engine) {
        self.0.lock().engine = Some(engine);
    }

    /// The connection has ended, or an attempt has failed.
    pub(super) fn set_down(&self) {
        *self.0.lock() = State {
            engine: None,
            down_at: Instant::now(),
        };
    }
}
