//! Gossip between nodes: which nodes are up, and which endpoints each of them has.
//!
//! [`core`] decides, without sockets and clocks. `seal` encrypts, `transport` sends and receives, and `service` is the
//! task that connects them. The rest of the agent uses a [`GossipHandle`].

pub mod core;
#[cfg(feature = "forge")]
pub mod forge;
mod host;
mod seal;
mod service;
#[cfg(test)]
mod testing;
mod transport;

pub use self::{
    core::{Changes, ClaimError, Pace, announced_aliases},
    seal::Refusals,
    service::{
        ClaimRefused, GossipCounters, GossipHandle, GossipService, GossipSettings, Known,
        NodeState, Stopped, Subscription, Update, UserMessage, next_epoch,
    },
    transport::{DatagramCounters, Limits, ListenError, StreamCounters},
};
