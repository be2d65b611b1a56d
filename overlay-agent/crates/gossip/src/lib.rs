//! Gossip between nodes: which nodes are up, and which endpoints each of them has.
//!
//! [`core`] decides, without sockets and clocks. `seal` encrypts, `transport` sends and receives, and `runner` is the
//! task that connects them. The rest of the agent uses a [`GossipHandle`].

pub mod core;
#[cfg(feature = "forge")]
pub mod forge;
mod host;
mod runner;
mod seal;
#[cfg(test)]
mod testing;
mod transport;

pub use self::{
    core::{Changes, ClaimError, Pace},
    runner::{
        ClaimRefused, GossipCounters, GossipHandle, GossipRunner, GossipSettings, Known, NodeState,
        Stopped, Subscription, Update, UserMessage, next_epoch,
    },
    seal::OpenErrorCounts,
    transport::{DatagramCounters, Limits, ListenError, StreamCounters},
};
