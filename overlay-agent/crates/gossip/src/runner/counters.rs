//! Counters of a node's gossip.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use crate::{
    core::Counters,
    transport::{DatagramCounters, StreamCounters, Traffic},
};

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct GossipCounters {
    /// UDP.
    pub datagrams: DatagramCounters,
    /// TCP.
    pub streams: StreamCounters,
    /// The protocol.
    pub core: Counters,
}

/// The counters, shared with every handle.
#[derive(Clone, Debug)]
pub(super) struct SharedCounters {
    traffic: Arc<Traffic>,
    core: Arc<Mutex<Counters>>,
}

impl SharedCounters {
    pub(super) fn new(traffic: Arc<Traffic>) -> Self {
        Self {
            traffic,
            core: Arc::default(),
        }
    }

    pub(super) fn set_core(&self, counters: Counters) {
        *self.core() = counters;
    }

    pub(super) fn read(&self) -> GossipCounters {
        GossipCounters {
            datagrams: *self.traffic.datagrams(),
            streams: *self.traffic.streams(),
            core: *self.core(),
        }
    }

    fn core(&self) -> MutexGuard<'_, Counters> {
        self.core.lock()
    }
}
