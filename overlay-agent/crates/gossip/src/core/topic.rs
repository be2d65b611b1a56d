//! Topics, which divide the replicated table, and the keys of their rows.

use std::net::IpAddr;

use overlay_model::Vni;
use serde::{Deserialize, Serialize};

/// A table. Each node has one stream of changes in every table that it takes part in.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize)]
pub(super) enum Topic {
    /// Which node takes part in which network. Every node has this topic.
    Attendance,
    Network(Vni),
}

/// Key of a row in a stream.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize)]
pub(super) enum Key {
    Address(IpAddr),
    Network(Vni),
}

impl Key {
    /// Whether streams of this topic have such rows.
    pub(super) fn fits(self, topic: Topic) -> bool {
        match (topic, self) {
            (Topic::Attendance, Self::Network(_)) | (Topic::Network(_), Self::Address(_)) => true,
            (Topic::Attendance, Self::Address(_)) | (Topic::Network(_), Self::Network(_)) => false,
        }
    }

    /// Maximum encoded size, bytes.
    pub(super) fn size(self) -> usize {
        match self {
            Self::Address(IpAddr::V4(_)) => 6,
            Self::Address(IpAddr::V6(_)) => 18,
            Self::Network(_) => 5,
        }
    }
}
