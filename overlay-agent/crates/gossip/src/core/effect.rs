//! The core's output: effects for the caller to perform, and events.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use overlay_model::{Claim, NodeId, Vni};
use serde::{Deserialize, Serialize};

use super::timer::Timer;

/// An action to carry out, in order.
#[derive(Debug)]
pub enum Effect {
    /// Send a datagram, encrypted, once. It may be lost.
    Send {
        /// The only node that can read it.
        to: NodeId,
        /// Where it listens.
        address: SocketAddr,
        /// Plain bytes, at most [`Pace::datagram`](super::Pace::datagram).
        datagram: Vec<u8>,
    },
    /// Give `timer` to [`Gossip::handle_timer`](super::Gossip::handle_timer) after a while.
    StartTimer { timer: Timer, after: Duration },
    /// Open a stream and run [`Gossip::begin_exchange`](super::Gossip::begin_exchange) over it.
    Exchange {
        with: NodeId,
        /// Where it listens.
        address: SocketAddr,
    },
    /// Pass an event to the rest of the agent.
    Event(Event),
}

/// What the rest of the agent needs to know.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Event {
    /// A node answers, for the first time or again.
    MemberUp(NodeId),
    /// A node that answers advertises another address than the managers have for it.
    AddressObserved {
        node: NodeId,
        /// The address where it gossips.
        address: SocketAddr,
    },
    /// A node does not answer. Its endpoints are hidden unless its host still answers.
    MemberFailed(NodeId),
    /// The host of this node must be probed: it may still run without its agent. See
    /// [`Gossip::host_answered`](super::Gossip::host_answered).
    HostSuspect(NodeId),
    /// A node announced that it leaves; its endpoints are hidden.
    MemberLeft(NodeId),
    /// [`Gossip::take_changes`](super::Gossip::take_changes) has something. Sent once until that is called.
    ClaimsChanged,
    /// A claim of this node lost its address and has been withdrawn.
    ClaimLost {
        claim: Claim,
        /// The node that has the address.
        winner: NodeId,
        /// Position of the winning claim in the managers' log.
        index: u64,
    },
    /// Another node has sent a message for the agent, not for the gossip.
    UserMessage { from: NodeId, message: Vec<u8> },
}

/// What changed since the last call, in the terms of [`Observed`](overlay_model::Observed).
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Changes {
    /// Nodes that failed (`true`) or answer again (`false`).
    pub failed: BTreeMap<NodeId, bool>,
    /// Nodes whose agent failed while their host still answers (`true`), and those of which that is no longer true.
    pub silent: BTreeMap<NodeId, bool>,
    /// Watched nodes that may be failing (`true`) or answer again (`false`). A failed node is no suspect.
    pub suspects: BTreeMap<NodeId, bool>,
    /// The winning claim now; `None`: there is none.
    pub claims: BTreeMap<(Vni, IpAddr), Option<(NodeId, Claim)>>,
    /// The other nodes that claim a multicast address now: they have listeners.
    pub listeners: BTreeMap<(Vni, IpAddr), BTreeSet<NodeId>>,
}

/// What arrived from the network, and what was not accepted of it.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Counters {
    /// Datagrams and frames from nodes that the managers do not know.
    pub strangers: u64,
    /// Datagrams and frames that are malformed, or of another version.
    pub malformed: u64,
    /// Rows and members received from others about nodes that the managers do not know, or about runs that no node
    /// can have had.
    pub unknown_owners: u64,
    /// Claims that arrived while the managers' view had no lease for them. They count once it has one.
    pub unleased_claims: u64,
    /// Own claims that lost their address.
    pub lost_claims: u64,
    /// Gaps that had to be requested.
    pub repairs: u64,
    /// Full exchanges completed.
    pub exchanges: u64,
    /// Rows of other nodes that brought something new.
    pub received: u64,
    /// Those of them that came in a full exchange.
    pub exchanged: u64,
    /// Items that wait now to be sent or passed on.
    pub queued: u64,
}
