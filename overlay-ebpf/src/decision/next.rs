//! The next step for a packet of a published port.

use overlay_common::walk::Walk;

/// The next step for a packet. The details are in `Work`. At most one variant has a field: then the type fits one
/// word in which every bit is defined, as the verifier requires of return values.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Next {
    /// The packet belongs to no published port.
    NotOurs,
    /// The packet is an ICMP error: the caller calls the module's `report`. A nested call would need too much stack.
    Error,
    /// The packet is a client's, for a published port: the caller calls the module's `serve`.
    Published,
    /// No task takes the packet: the caller calls the module's `refuse`, which tells the sender.
    Refused,
    /// The packet was turned into an answer to its sender.
    Answered(Walk),
    /// The packet goes to the task `task` in the network `network`, on this node.
    ToLocalTask,
    /// The packet goes to the node `peer`, for the task `task`.
    ToRemoteTask,
    /// The packet goes to the entry node `peer`, for a client there.
    ToEntryNode,
    /// The packet goes to an outside client, from this node's address `task`.
    ToClient,
}
