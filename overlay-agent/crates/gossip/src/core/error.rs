//! Errors of the gossip.

use overlay_model::{NodeId, Vni};

/// Bytes from the network were refused. Nothing has changed but a counter.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Refused {
    /// The managers do not know the sender.
    #[error("node {node} is not a member of this swarm")]
    Stranger {
        /// The sender.
        node: NodeId,
    },
    /// Another version of the protocol.
    #[error("unsupported gossip protocol version {version}; run the same release on all nodes")]
    Version {
        /// What was sent.
        version: u8,
    },
    /// Not a valid message.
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
        /// The network.
        vni: Vni,
        /// Its size.
        bytes: usize,
        /// The greatest size.
        limit: usize,
    },
    /// Another node holds the address with a claim that wins.
    #[error("address is in use by node {winner}")]
    Taken {
        /// The node that has it.
        winner: NodeId,
    },
}
