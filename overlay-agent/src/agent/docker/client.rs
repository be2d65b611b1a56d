//! The agent's one connection to Docker's API. For each new one, dockerd runs several programs to answer `GET /version`.

use std::{path::PathBuf, time::Duration};

use overlay_docker::engine::{Engine, EngineError};
use overlay_model::chain;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

#[derive(Debug)]
pub(crate) struct Client {
    socket: PathBuf,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    connection: Connection,
    /// When dockerd was last unreachable; at first, when the agent started.
    down_at: Instant,
}

#[derive(Debug)]
enum Connection {
    /// Nothing has tried to follow Docker's events yet. That stays so unless the agent is a Docker driver.
    Untried,
    /// Docker's events arrive.
    Up(Engine),
    Down {
        reason: String,
    },
}

impl Client {
    pub(super) fn new(socket: PathBuf, started: Instant) -> Self {
        let state = Mutex::new(State {
            connection: Connection::Untried,
            down_at: started,
        });
        Self { socket, state }
    }

    /// Docker, while its events arrive. dockerd also calls the driver while its API is down, so such a call looks here before it
    /// asks that API.
    pub(crate) fn connected(&self) -> Option<Engine> {
        match &self.state.lock().connection {
            Connection::Up(engine) => Some(engine.clone()),
            Connection::Untried | Connection::Down { .. } => None,
        }
    }

    /// Docker, also before the agent has noticed that it is back.
    #[expect(clippy::disallowed_methods, reason = "this is the one place")]
    pub(crate) async fn engine(&self) -> Result<Engine, EngineError> {
        match self.connected() {
            Some(engine) => Ok(engine),
            None => Engine::connect(&self.socket).await,
        }
    }

    /// `None` if Docker gives no answer in time. One check of `doctor` reports that for all.
    pub(crate) async fn ask<T, F>(
        &self,
        limit: Duration,
        question: impl FnOnce(Engine) -> F,
    ) -> Option<T>
    where
        F: Future<Output = Result<T, EngineError>>,
    {
        let asking = async { question(self.engine().await?).await };
        timeout(limit, asking).await.ok()?.ok()
    }

    /// Why the agent does not get Docker's events.
    pub(crate) fn error(&self) -> Option<String> {
        match &self.state.lock().connection {
            Connection::Down { reason } => Some(reason.clone()),
            Connection::Untried | Connection::Up(_) => None,
        }
    }

    /// How long dockerd has been reachable at most.
    pub(crate) fn uptime(&self) -> Duration {
        self.state.lock().down_at.elapsed()
    }

    pub(crate) fn set_up(&self, engine: Engine) {
        self.state.lock().connection = Connection::Up(engine);
    }

    /// The events have ended, or an attempt to connect has failed.
    pub(crate) fn set_down(&self, error: &EngineError) {
        *self.state.lock() = State {
            connection: Connection::Down {
                reason: chain(error),
            },
            down_at: Instant::now(),
        };
    }
}
