//! The flow cache: what was done to one packet is done to the next ones, without asking the tables.
//!
//! An entry is made by comparing a packet before and after the full path. So it knows nothing of services or NAT, only
//! which headers have changed, and where the packet went.

mod packet;
#[cfg(test)]
mod tests;

pub use overlay_common::cache::SLOTS;
use overlay_common::{address::Address, flow::FlowKey, walk::Walk};
pub use packet::{Arrival, Key, Seen, glance, ports, read};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::{
    decision::{socket::is_same, verdict::Verdict},
    departure::outer::{OuterV4, OuterV6},
    packet::{
        copy::copy,
        header::{Ethernet, Tcp},
    },
};

/// The state of the tables, and the time, before a decision.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Moment {
    /// The kernel's ticks (jiffies).
    pub time: u64,
    /// The value of `CACHE_EPOCH`.
    pub epoch: u32,
    /// The value of `FLOW_EPOCH` for the packet's ports.
    pub flow_epoch: u32,
}

/// For which packets a decision holds.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Scope {
    /// All between two addresses.
    Pair,
    /// The same, for the connections to one task. The pair's entry is then that of another task.
    Task,
    /// Those with the same ports, unless they begin or end a connection.
    Flow,
}

/// What a decision about a pair of addresses leaves to the table of connections.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Tracking {
    /// [`Flow::address`](overlay_common::flow::Flow::address) and the backend of the connections for which it holds, or
    /// zeros for those that are not translated.
    pub address: [u64; 2],
    pub backend: u32,
    pub vni: u32,
    /// Why a packet's connection must be looked up; 0: it need not.
    pub needs: u32,
}

/// [`Tracking::needs`].
pub const SENDER_RULES: u32 = 1;
pub const RECEIVER_RULES: u32 = 2;
pub const BALANCED_SENDER: u32 = 4;
pub const BALANCED_RECEIVER: u32 = 8;
/// The receiver is outside, and may also be a client of a published port.
pub const OUTSIDE_RECEIVER: u32 = 16;

impl Tracking {
    /// Whether both are about the connections to one task.
    #[inline(always)]
    pub fn has_task_of(&self, other: &Self) -> bool {
        self.backend == other.backend
            && self.address[0] == other.address[0]
            && self.address[1] == other.address[1]
    }
}

/// Where the vxlan device sends a packet, which the kernel then encrypts.
#[repr(C)]
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Encrypted {
    pub vni: u32,
    /// Key into `PEER`; 0: the packet takes another way.
    pub peer: u32,
}

/// [`Entry::changes`].
pub const SOURCE: u8 = 1;
pub const DESTINATION: u8 = 2;
pub const SOURCE_PORT: u8 = 4;
pub const DESTINATION_PORT: u8 = 8;
pub const ETHERNET: u8 = 16;
/// Any of the first four.
pub const TRANSLATED: u8 = SOURCE | DESTINATION | SOURCE_PORT | DESTINATION_PORT;

/// One decision.
#[repr(C)]
pub struct Entry {
    pub key: Key,
    pub made: Moment,
    pub tracking: Tracking,
    pub encrypted: Encrypted,
    /// The longest packet for which it holds, as [`Seen::length`]: one that has fitted its path. 0: none.
    pub length: u32,
    pub scope: Scope,
    /// The fields that are rewritten.
    pub changes: u8,
    /// Bytes of outer headers that are added, or 0.
    pub outer_length: u8,
    pub verdict: Verdict,
    /// The headers of the last packet.
    pub headers: Headers,
    /// [`Seen::class`] of the packet at hand.
    pub class: u8,
    /// From which the next outer identification is made.
    pub random: u32,
    /// Packets in a row that have taken the full path.
    pub missed: u32,
    /// The new addresses and ports.
    pub translated: FlowKey,
}

/// What is written over the start of a packet.
#[repr(C)]
#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
pub struct Headers {
    /// Only with the change [`ETHERNET`].
    pub ethernet: Ethernet,
    /// An [`OuterV4`] or an [`OuterV6`], if the entry has an outer length.
    pub outer: [u8; size_of::<OuterV6>()],
}

const _: () = assert!(size_of::<OuterV4>() <= size_of::<OuterV6>());

impl Entry {
    /// Whether it is about this packet, even if it no longer holds.
    #[inline(always)]
    pub fn is_about(&self, seen: &Seen, scope: Scope) -> bool {
        self.scope == scope
            && self.key.has_ends_of(&seen.key)
            && (scope != Scope::Flow || ports(&self.key.flow) == ports(&seen.key.flow))
    }

    /// Whether a packet that it [is about](Self::is_about) may be treated in the same way. `lifetime` is in ticks.
    #[inline(always)]
    pub fn holds(&self, seen: &Seen, scope: Scope, now: &Moment, lifetime: u64) -> bool {
        self.is_fresh(now, lifetime)
            && seen.length <= self.length
            && (scope != Scope::Flow || self.made.flow_epoch == now.flow_epoch && is_steady(seen))
    }

    /// Whether another flow must leave it alone. Otherwise two flows with one slot would both miss all the time.
    #[inline(always)]
    pub fn is_in_use(&self, now: &Moment, lifetime: u64) -> bool {
        self.length != 0 && self.is_fresh(now, lifetime)
    }

    #[inline(always)]
    fn is_fresh(&self, now: &Moment, lifetime: u64) -> bool {
        self.made.epoch == now.epoch && now.time.wrapping_sub(self.made.time) < lifetime
    }

    /// Makes it the entry of a packet. It holds for nothing yet.
    #[inline(always)]
    pub fn begin(&mut self, seen: &Seen, scope: Scope, now: &Moment, lifetime: u64) {
        let goes_on =
            self.is_about(seen, scope) && now.time.wrapping_sub(self.made.time) < 2 * lifetime;
        self.missed = if goes_on {
            self.missed.saturating_add(1)
        } else {
            1
        };
        copy(&seen.key, &mut self.key);
        copy(now, &mut self.made);
        (self.scope, self.length, self.tracking.needs) = (scope, 0, 0);
        self.encrypted.peer = 0;
    }

    /// Records how a packet has changed. The caller sets the verdict and the outer headers.
    #[inline(always)]
    pub fn record(&mut self, before: &Seen, after: &Seen) {
        let (old, new) = (&before.key.flow, &after.key.flow);
        let flag = |is_changed: bool, flag: u8| u8::from(is_changed) * flag;
        let has_other_ethernet = after.key.outer_length == 0
            && (before.key.outer_length != 0 || !before.key.has_ethernet_of(&after.key));
        self.changes = flag(!is_same(&old.source, &new.source), SOURCE)
            | flag(!is_same(&old.destination, &new.destination), DESTINATION)
            | flag(old.source_port != new.source_port, SOURCE_PORT)
            | flag(
                old.destination_port != new.destination_port,
                DESTINATION_PORT,
            )
            | flag(has_other_ethernet, ETHERNET);
        copy(new, &mut self.translated);
        after.key.write_ethernet(&mut self.headers.ethernet);
        self.outer_length = after.key.outer_length;
        self.length = before.length;
    }

    /// An identification for the next outer IPv4 header. A counter would not do: the segments of an aggregate take the
    /// numbers that follow its own.
    #[inline(always)]
    pub fn next_identification(&mut self) -> u16 {
        // Press et al., Numerical Recipes in C, 7.1.
        self.random = self
            .random
            .wrapping_mul(1_664_525)
            .wrapping_add(1_013_904_223);
        (self.random >> 16) as u16
    }
}

/// Whether a packet neither begins nor ends a connection.
#[inline(always)]
pub fn is_steady(seen: &Seen) -> bool {
    seen.flags & (Tcp::SYN | Tcp::FIN | Tcp::RST) == 0
}

/// Whether the programs alone have carried a packet with this verdict, so that they can do it again.
#[inline(always)]
pub fn is_repeatable(verdict: &Verdict) -> bool {
    const fn bit(walk: Walk) -> u64 {
        1 << walk as u16
    }
    const WALKS: u64 = bit(Walk::Local)
        | bit(Walk::Encapsulated)
        | bit(Walk::Decapsulated)
        | bit(Walk::Decrypted)
        | bit(Walk::Balanced)
        | bit(Walk::BalancedAnswer)
        | bit(Walk::Outside)
        | bit(Walk::Published)
        | bit(Walk::MeshSent)
        | bit(Walk::MeshDelivered)
        | bit(Walk::MeshAnswered)
        | bit(Walk::PublishedAnswer)
        | bit(Walk::MeshReturned);
    verdict.walk.is_some_and(|walk| WALKS & bit(walk) != 0)
}

/// From which the place of a packet's entry is taken. `backend` only counts for [`Scope::Task`].
#[inline(always)]
pub fn hash(key: &Key, scope: Scope, backend: u32) -> u32 {
    let flow = &key.flow;
    let ports = match scope {
        Scope::Pair => 0,
        Scope::Task => !backend,
        Scope::Flow => ports(flow),
    };
    let rest = u64::from(ports) << 32 | u64::from(flow.scope ^ key.ifindex << 8);
    (spread(spread(folded(&flow.source)) ^ folded(&flow.destination) ^ rest) >> 32) as u32
}

/// The place for a hash, among `places`, which is a power of two.
#[inline(always)]
pub fn slot(hash: u32, places: u32) -> u32 {
    hash >> (u32::BITS - places.ilog2())
}

/// So many packets without an entry are remembered on each CPU.
pub const RECENT: u32 = 64;

/// Entries of `FLOW_EPOCH`.
pub const FLOW_EPOCHS: u32 = 4096;

/// The place in `FLOW_EPOCH`, which is the same for both directions.
#[inline(always)]
pub fn flow_epoch_slot(flow: &FlowKey) -> u32 {
    let both = u16::from_be_bytes(flow.source_port) ^ u16::from_be_bytes(flow.destination_port);
    u32::from(both) % FLOW_EPOCHS
}

/// Entries of `CONTACTED`.
pub const CONTACTS: u32 = 1 << 15;

/// The place of an outside address and port in `CONTACTED`.
#[inline(always)]
pub fn contact_slot(address: &Address, port: [u8; 2], protocol: u8) -> u32 {
    let rest = u64::from(u16::from_ne_bytes(port)) << 8 | u64::from(protocol);
    spread(folded(address) ^ rest << 32).rotate_left(CONTACTS.ilog2()) as u32 % CONTACTS
}

#[inline(always)]
fn folded(address: &Address) -> u64 {
    spread(address.words[0]) ^ address.words[1].rotate_left(32)
}

/// Its highest bits depend on all bits of `word` (Knuth, 6.4).
#[inline(always)]
fn spread(word: u64) -> u64 {
    word.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}
