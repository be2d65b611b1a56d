//! Services in the maps of the data plane: virtual addresses, rings, backends.

use serde::{Deserialize, Serialize};

use super::{OverlayAddress, PeerId, RingSpan};

/// Number of ring slots that are written at once.
pub const SLOTS: usize = 32;

/// A group of slots in the array of all rings; 0: empty.
pub type Slots = [u32; SLOTS];

/// A backend's number in the tables, assigned by the agent; never 0 and never reused.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize)]
pub struct BackendId(pub u32);

/// A backend of a service: one task.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct BackendEntry {
    /// The task's network and address.
    pub place: OverlayAddress,
    /// The task's node; `None`: this one.
    pub peer: Option<PeerId>,
    pub service: u32,
    /// If the service has published ports: a backend on the same node in the service's next network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<BackendId>,
}

/// A task of this node, as another node names it in the routing mesh.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub struct TaskKey {
    pub place: OverlayAddress,
    pub service: u32,
}

/// A virtual address.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct VipEntry {
    /// The backends for new flows.
    pub ring: RingSpan,
    pub service: u32,
    /// Whether the client's address alone chooses the backend.
    #[serde(default)]
    pub is_by_client: bool,
}
