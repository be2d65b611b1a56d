//! Encryption on the underlay.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct EncryptionStatus {
    /// Whether this kernel can encrypt.
    pub available: bool,
    /// Why it cannot, or what went wrong last.
    pub trouble: Option<String>,
    /// Encrypted networks of the cluster.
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
    /// Incoming packets that ESP has rejected as duplicates, or as behind the replay window. Read at each audit.
    pub rejected_replay_total: u64,
    /// Those that it has rejected for their check value: damaged, forged, or far too late.
    pub rejected_integrity_total: u64,
    /// Both kinds between the last two audits.
    pub rejected_recently: u64,
    /// Peers with which ESP travels in UDP.
    pub in_udp: u64,
    /// Peers with which keys are agreed, and yet encrypted packets are lost.
    pub unreachable: Vec<UnreachablePartner>,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UnreachablePartner {
    pub hostname: String,
    pub cause: EspLoss,
    /// Whether its packets do not arrive at this node.
    pub inbound: bool,
    /// Whether this node's packets do not arrive there.
    pub outbound: bool,
}

/// Why encrypted packets are lost.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum EspLoss {
    /// Something drops IP protocol 50.
    EspBlocked,
    /// Something drops ESP in UDP.
    UdpBlocked,
}
