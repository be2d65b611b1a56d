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
/// The mark of a refusal that `to_container` sends in the container's name.
pub const MARK_REFUSAL: u32 = 0x6f7b;

/// The mark of a container's packet for whose connection there is no room. It is refused in the same way.
pub const MARK_NO_ROOM: u32 = 0x6f7c;

/// The priority (`skb->priority`) of a packet about which connection tracking has the last word. On its way in, it is
/// for a published port, but may be an answer to a container. On its way out, a helper must see its whole connection.
/// A host's UDP socket that is connected to a published port has it, too.
/// Unlike a mark, it survives rules that restore the marks of all packets.
pub const TRACKED: u32 = 0x6f76_0000;
