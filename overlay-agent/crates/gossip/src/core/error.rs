//! Errors of the gossip.

use overlay_model::{NodeId, Vni};

/// Bytes from the network were refused. Nothing has changed but a counter.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Refused {
    #[error("node {node} is not a member of this cluster")]
    Stranger { node: NodeId },
    #[error("unsupported gossip protocol version {version}; run the same release on all nodes")]
    Version { version: u8 },
    #[error("malformed gossip message")]
    Malformed,
    /// A well-formed frame at the wrong moment of an exchange.
    #[error("unexpected message during state exchange")]
    OutOfTurn,
}

/// A claim that cannot be announced to others.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ClaimError {
    /// Too long for a datagram.
    #[error(
        "endpoint name and ID in network {vni} are too long ({bytes} bytes, maximum {limit}); choose a shorter name"
    )]
    TooLong {
        vni: Vni,
        bytes: usize,
        limit: usize,
    },
    /// Another node holds the address with a claim that wins.
    #[error("address is in use by node {winner}")]
    Taken { winner: NodeId },
}
