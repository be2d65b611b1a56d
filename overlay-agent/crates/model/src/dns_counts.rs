//! How DNS queries of containers were answered.

use serde::{Deserialize, Serialize};

/// Numbers of DNS queries since the agent started.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DnsCounts {
    /// Queries from containers, over UDP and TCP.
    pub queries: u64,
    /// Answered from the zone, "no such name" included.
    pub answered: u64,
    /// Forwarded to other resolvers.
    pub forwarded: u64,
    /// Forwarded, but not answered in time.
    pub unanswered: u64,
    /// Not forwarded or not read, because too many queries were waiting already.
    pub overrun: u64,
    /// Refused: the source is no container of this node, or its networks have no external access.
    pub refused: u64,
    /// Not a DNS query, or one that is not understood.
    pub malformed: u64,
    /// Answers that did not fit a datagram and were truncated.
    pub truncated: u64,
    /// Answers that could not be sent, and connections over the limit.
    pub dropped: u64,
}
