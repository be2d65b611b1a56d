//! Encryption on the underlay.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct EncryptionStatus {
    /// Whether this kernel can encrypt.
    pub available: bool,
    /// Why it cannot, or what went wrong last.
    pub trouble: Option<String>,
    /// Encrypted networks of the swarm.
    pub networks: u64,
    /// Generation of the keys that this node encrypts with.
    pub generation: Option<u32>,
    /// Peers with which it exchanges encrypted packets.
    pub partners: u64,
    /// Peers with which both sides use the current generation.
    #[serde(rename = "settled")]
    pub converged: u64,
    /// xfrm states in the kernel.
    pub states: u64,
    /// xfrm policies in the kernel.
    pub policies: u64,
    /// States and policies that were repaired since the agent started.
    pub repaired_total: u64,
}
