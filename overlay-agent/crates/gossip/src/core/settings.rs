//! Settings of a node's gossip, fixed at its start.

use std::{net::SocketAddr, time::Duration};

use overlay_model::NodeId;

#[derive(Clone, Debug)]
pub struct Settings {
    pub node: NodeId,
    /// The address where the others reach it.
    pub address: SocketAddr,
    /// Identifies this run of the agent. Greater than that of every earlier run: milliseconds since 1970, or the value
    /// on disk plus one if the clock was set back.
    pub epoch: u64,
    /// Seed of all random choices.
    pub seed: u64,
    pub pace: Pace,
}

/// Sizes and intervals, the same on every node.
#[derive(Clone, Debug)]
pub struct Pace {
    /// Largest datagram, bytes before encryption; at least 700, so that every row fits one.
    pub datagram: usize,
    /// How long own claims are collected before they are sent together.
    pub flush: Duration,
    /// Interval between rounds in which queued changes are passed on.
    pub gossip: Duration,
    /// How many nodes each round reaches.
    pub fanout: usize,
    /// Up to this number of nodes, an own change is sent to all of them directly.
    pub direct: usize,
    /// Interval between comparisons of table digests with a random node.
    pub probe: Duration,
    /// Interval between pings to a watched node.
    pub watch: Duration,
    /// Interval between attempts to reach nodes that do not answer.
    pub reconnect: Duration,
    /// Interval between full exchanges with a random node.
    pub exchange: Duration,
    /// How long a gap in a stream may close by itself before it is requested.
    pub repair: Duration,
    /// How long withdrawn rows are remembered.
    pub tombstone: Duration,
    /// How long a node may stay unheard before it counts as failed.
    pub silence: Duration,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            datagram: 1200,
            flush: Duration::from_millis(10),
            gossip: Duration::from_millis(100),
            fanout: 3,
            direct: 32,
            probe: Duration::from_secs(1),
            watch: Duration::from_millis(500),
            reconnect: Duration::from_millis(500),
            exchange: Duration::from_secs(30),
            repair: Duration::from_millis(150),
            tombstone: Duration::from_mins(30),
            silence: Duration::from_secs(20),
        }
    }
}
