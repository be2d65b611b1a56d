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

/// The mark of a container's packet whose connection exceeds the quota. The packet is refused in the same way.
pub const MARK_NO_ROOM: u32 = 0x6f7c;

/// The mark of a peer's packet whose sender is not the [holder](crate::holder) that this node knows for its IP source.
pub const MARK_OTHER_HOLDER: u32 = 0x6f7d;

/// The mark of a packet whose sender is a [presumed router](crate::interface::INTERFACE_PRESUMED_ROUTER), and has borrowed its IP source.
pub const MARK_BORROWED: u32 = 0x6f7e;

/// The mark of a packet that the vxlan device is to turn into one of a [lane](crate::lane)'s own. The lane's number is added.
pub const LANE_ERRAND: u32 = 0x6f76_0000;

/// The priorities (`skb->priority`) of a client's packet that the host has translated to a transit address. Its mark is the task's key into `BACKEND`.
pub mod forwarded {
    /// All have these bits.
    pub const CLIENT: u32 = 0x6f77_0010;
    /// It is the first of its connection.
    pub const FIRST: u32 = 1;
    /// The connection needs entries: the routing mesh leads to the same port of the task, or the task has Docker's gateway.
    pub const TRACKED: u32 = 2;
}

/// The mark (`SO_MARK`) of the sockets with which the agent reserves published ports: they may have ports of published
/// ranges. They send no packets.
pub const RESERVATION_MARK: u32 = 0x6f76_7074;

/// The number that a packet carries from one program to the next, through the host's kernel (`tc_index`).
///
/// Its lowest four bits stay 0: the qdisc GRED chooses a queue by them.
pub mod tc_index {
    /// The packet has got its outer headers from the flow cache. It has no other bits then.
    pub const REPLAYED: u16 = 0x0670;

    /// The packet exceeds the MTU of the container whose host end its mark names. It has no other bits either.
    pub const OVERSIZE: u16 = 0x0680;

    /// The packet is a copy, which `to_container` checks against the rules and discards.
    pub const TRIAL: u16 = 0x0690;

    /// The packet is a copy that tests the host's output rules. `to_underlay` discards it.
    pub const OUTPUT_TRIAL: u16 = 0x06a0;
}
