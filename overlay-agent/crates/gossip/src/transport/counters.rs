//! Counters of what was received, sent and refused.

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use crate::seal::OpenErrorCounts;

/// Datagrams since the start.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct DatagramCounters {
    /// Authentic datagrams from members.
    pub received: u64,
    /// Bytes received, including refused datagrams.
    pub received_bytes: u64,
    pub sent: u64,
    pub sent_bytes: u64,
    /// Authentic datagrams that were dropped because the queue was full.
    pub overflowed: u64,
    /// Datagrams not sent: the queue was full, there was no key, or the kernel refused.
    pub unsent: u64,
    /// Errors of the socket while receiving.
    pub receive_errors: u64,
    pub refused: OpenErrorCounts,
}

/// Streams since the start.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct StreamCounters {
    /// Authentic streams that members opened.
    pub accepted: u64,
    /// Authentic streams that this node opened.
    pub opened: u64,
    /// Plain bytes received in authentic chunks.
    pub received_bytes: u64,
    /// Plain bytes sent.
    pub sent_bytes: u64,
    /// Refused because too many were open.
    pub crowded: u64,
    /// Closed because the other side was too slow.
    pub timed_out: u64,
    /// Closed because the other side sent too much.
    pub too_much: u64,
    /// Streams that could not be opened, or broke.
    pub broken: u64,
    /// Refused chunks and hellos; each ended its stream.
    pub refused: OpenErrorCounts,
}

/// The counters of datagrams and streams, shared by the tasks of a transport.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    datagrams: Mutex<DatagramCounters>,
    streams: Mutex<StreamCounters>,
}

impl Traffic {
    pub(crate) fn datagrams(&self) -> MutexGuard<'_, DatagramCounters> {
        self.datagrams.lock()
    }

    pub(crate) fn streams(&self) -> MutexGuard<'_, StreamCounters> {
        self.streams.lock()
    }
}
