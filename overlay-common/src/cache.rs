//! What the agent knows of the flow cache: the programs repeat a recent decision without asking the tables.

use core::time::Duration;

/// How long an entry is used. That bounds what no epoch tells, such as a new route of the host.
pub const LIFETIME: Duration = Duration::from_millis(100);

/// Entries for each CPU.
pub const SLOTS: u32 = 2048;

/// Entries of `PORT_BITS`.
pub const PORT_WORDS: u32 = 1024;

/// The entry of `PORT_BITS` for a port, and its bit there.
#[inline(always)]
pub const fn port_bit(port: u16) -> (u32, u64) {
    (port as u32 / u64::BITS, 1 << (port as u32 % u64::BITS))
}
