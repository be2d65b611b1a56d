//! What a packet carries from one program to another, or to the host's rules. Encryption has [a configurable part of the
//! mark](crate::encryption) besides.

/// The mark of a first fragment that the kernel must put together with others, and send back.
pub const REASSEMBLE: u32 = 0x6f77;
/// The mark of fragments that come back from there in order.
pub const REASSEMBLED: u32 = 0x6f78;

/// The mark of a packet from a client of a published port. Containers cannot forge marks: theirs end with their namespace.
pub const MARK_PUBLISHED: u32 = 0x6f79;
/// The mark of a container's forbidden packet, which `to_container` turns into a refusal.
pub const MARK_FORBIDDEN: u32 = 0x6f7a;
/// The mark of a refusal that the programs send in the name of a container or a service. It has no connection, and needs
/// no rule.
pub const MARK_REFUSAL: u32 = 0x6f7b;

/// The mark of a container's packet for whose connection there is no room. It is refused in the same way.
pub const MARK_NO_ROOM: u32 = 0x6f7c;

/// The mark of a container's segment that gets the priority [`RECHECK`] behind the gateway, which clears priorities.
pub const MARK_RECHECK: u32 = 0x6f7d;
/// The mark of a packet that passes the host's forward hook for the sake of `DOCKER-USER`.
pub const MARK_FORWARDED: u32 = 0x6f7e;
/// The mark of a client's packet that has passed there, and is back.
pub const ADMITTED: u32 = 0x6f7f;

/// The priority (`skb->priority`) of a packet about which connection tracking has the last word. On its way in, it is
/// for a published port, but may be an answer to a container. On its way out, a helper must see its whole connection.
/// A host's UDP socket that is connected to a published port has it, too.
/// Unlike a mark, it survives rules that restore the marks of all packets.
pub const TRACKED: u32 = 0x6f76_0000;
/// The priority of a later packet of a connection. It comes back unchecked if connection tracking cannot place it.
pub const RECHECK: u32 = TRACKED + 1;
/// The priority of a packet that the host's forward rules see in any case.
pub const ADMIT: u32 = TRACKED + 2;

/// The mark (`SO_MARK`) of the sockets with which the agent reserves published ports: they may have ports of published
/// ranges. They send no packets.
pub const RESERVATION_MARK: u32 = 0x6f76_7074;

/// The mark that the host's rules give a copy for the outside until it is routed: it may be fragmented.
pub const MARK_FRAGMENTABLE: u32 = 0x6f76;

/// The number that a packet carries from one program to the next, through the host's kernel (`tc_index`).
///
/// Its lowest four bits stay 0: the qdisc GRED chooses a queue by them.
pub mod ticket {
    /// The packet has got its outer headers from the flow cache. It has no other bits then.
    pub const REPEATED: u16 = 0x0670;

    /// The packet exceeds the MTU of the container whose host end its mark names. It has no other bits either.
    pub const OVERSIZE: u16 = 0x0680;

    /// The container has allowed routers to fragment the packet.
    pub const FRAGMENTABLE: u16 = 0x4000;

    /// `to_underlay` waits for the packet, which the bits of `SERIAL` tell from earlier ones.
    pub const AWAITED: u16 = 0x8000;
    const SERIAL: u16 = 0x3ff0;

    /// The ticket that follows `last`.
    #[inline(always)]
    pub const fn next(last: u16) -> u16 {
        AWAITED | last.wrapping_add(0x10) & SERIAL
    }
}
