//! The number that a packet carries from one program to the next, through the host's kernel (`tc_index`).
//!
//! Its lowest four bits stay 0: the qdisc GRED chooses a queue by them.

/// The packet has got its outer headers from the flow cache. It has no other bits then.
pub const REPEATED: u16 = 0x0670;

/// The packet exceeds the MTU of the container whose host end its mark names. It has no other bits either.
pub const OVERSIZE: u16 = 0x0680;

/// The container has allowed routers to fragment the packet.
pub const FRAGMENTABLE: u16 = 0x4000;

/// The flow cache waits for the packet, which the bits of `SERIAL` tell from earlier ones.
pub const AWAITED: u16 = 0x8000;
const SERIAL: u16 = 0x3ff0;

/// The ticket that follows `last`.
#[inline(always)]
pub const fn next(last: u16) -> u16 {
    AWAITED | last.wrapping_add(0x10) & SERIAL
}
