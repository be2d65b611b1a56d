//! How DNS queries of containers were answered.

use std::ops::Add;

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

impl Add for DnsCounts {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            queries: self.queries.saturating_add(other.queries),
            answered: self.answered.saturating_add(other.answered),
            forwarded: self.forwarded.saturating_add(other.forwarded),
            unanswered: self.unanswered.saturating_add(other.unanswered),
            overrun: self.overrun.saturating_add(other.overrun),
            refused: self.refused.saturating_add(other.refused),
            malformed: self.malformed.saturating_add(other.malformed),
            truncated: self.truncated.saturating_add(other.truncated),
            dropped: self.dropped.saturating_add(other.dropped),
        }
    }
}
