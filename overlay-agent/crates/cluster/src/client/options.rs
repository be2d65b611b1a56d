//! Connection settings of a client: transport and timeouts.

use std::{sync::Arc, time::Duration};

use super::{Backoff, Jitter};
use crate::underlay::{Tcp, Underlay};

/// How a client connects to managers.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    pub underlay: Arc<dyn Underlay>,
    pub timing: Timing,
    pub jitter: Jitter,
}

#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// For a connection to one manager, including the handshake.
    pub connect: Duration,
    /// For one manager's response.
    pub answer: Duration,
    /// For a response from any manager; after that the request has failed.
    pub total: Duration,
    /// For the next line on a watch; must be longer than the managers' heartbeat interval.
    pub silence: Duration,
    /// Pauses between rounds.
    pub backoff: Backoff,
}

impl ClientOptions {
    /// Uses the host's TCP.
    pub fn tcp(jitter: Jitter) -> Self {
        Self {
            underlay: Arc::new(Tcp),
            timing: Timing::default(),
            jitter,
        }
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(3),
            answer: Duration::from_secs(15),
            total: Duration::from_secs(10),
            silence: Duration::from_secs(15),
            backoff: Backoff::default(),
        }
    }
}
