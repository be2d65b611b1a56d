//! What the agent knows of the flow cache: the programs repeat a recent decision without asking the tables.

use core::time::Duration;

use crate::shared::shared;

/// How long an entry is used. That bounds what no epoch tells, such as a new rule in the host's firewall.
pub const LIFETIME: Duration = Duration::from_millis(100);

shared! {
    /// Value of `LIBERAL`, keyed by the `FlowKey` of a TCP connection from a transit address to the outside.
    pub struct Liberal [8] {
        /// 1 once the agent has told connection tracking to accept any sequence number, else 0.
        pub is_granted: u32,
        /// Changes after each GiB of either direction; then the programs ask again.
        pub progress: u32,
    }
}

/// Entries of `PORT_BITS`.
pub const PORT_WORDS: u32 = 1024;

/// The entry of `PORT_BITS` for a port, and its bit there.
#[inline(always)]
pub const fn port_bit(port: u16) -> (u32, u64) {
    (port as u32 / u64::BITS, 1 << (port as u32 % u64::BITS))
}

/// The priority (`skb->priority`) of a packet about which connection tracking has the last word. On its way in, it is
/// for a published port, but may be an answer to a container. On its way out, a helper must see its whole connection.
/// Unlike a mark, it survives rules that restore the marks of all packets.
pub const TRACKED: u32 = 0x6f76_0000;
