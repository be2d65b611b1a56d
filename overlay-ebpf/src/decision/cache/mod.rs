//! The flow cache: what was done to one packet is done to the next ones, without asking the tables.
//!
//! An entry is made by comparing a packet before and after the full path. So it knows nothing of services or NAT, only
//! which headers have changed, and where the packet went.

mod packet;
#[cfg(test)]
mod tests;

pub use overlay_common::cache::SLOTS;
use overlay_common::{
    address::Address,
    flow::{Flow, FlowKey},
    walk::Walk,
};
pub use packet::{Arrival, Key, ParsedHeaders, peek_ports, ports, read};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::{
    decision::{socket::is_same, verdict::Verdict},
    departure::outer::{OuterV4, OuterV6},
    packet::{
        copy::copy,
        header::{Ethernet, Tcp},
    },
};

/// The epochs of the tables and the time, as they were before a decision.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Generation {
    /// The kernel's ticks (jiffies).
    pub time: u64,
    /// The value of `CACHE_EPOCH`.
    pub epoch: u32,
    /// The value of `FLOW_EPOCH` for the packet's ports.
    pub flow_epoch: u32,
}

impl Generation {
    pub const NONE: Self = Self {
        time: 0,
        epoch: 0,
        flow_epoch: 0,
    };
}

/// What the stages of the full path tell the cache about their decision. All zeros: the decision holds for every packet between
/// the same two addresses, without conntrack.
#[derive(FromZeros)]
pub struct Hints {
    pub tracking: Tracking,
    pub encrypted: Encrypted,
    pub scope: Scope,
    pub gso: Gso,
    pub is_uncacheable: bool,
}

impl Hints {
    /// Notes that the packet gets the NAT of `flow`. Its way is the same for all connections that only get DNAT to that task.
    #[inline(always)]
    pub fn depend_on(&mut self, flow: &Flow) {
        self.tracking.set_task(flow);
        if !flow.is_dnat_only() {
            self.scope = Scope::Flow;
        }
    }
}

/// For which packets a decision holds.
#[repr(u8)]
#[derive(Clone, Copy, Debug, Eq, FromZeros, PartialEq)]
pub enum Scope {
    /// All packets between two addresses.
    Pair,
    /// The packets between a client and a virtual IP that belong to connections to one task. The pair's entry is for another
    /// task.
    Task,
    /// The packets with the same addresses and ports, except SYN, FIN and RST.
    Flow,
}

/// For which GSO packets a decision holds.
#[repr(u8)]
#[derive(Clone, Copy, Debug, Eq, FromZeros, PartialEq)]
pub enum Gso {
    Always,
    /// Not for those that the kernel still takes for a tunnel's: a NIC would segment them wrongly.
    WithoutTunnel,
    /// Not for those that count towards a lane.
    WithoutSamples,
    Never,
}

/// What conntrack must check before an entry for a pair of addresses is used.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, Eq, FromZeros, PartialEq)]
pub struct Tracking {
    /// [`Flow::server_address`] and the backend of the connections for which the entry is valid, or zeros for connections
    /// without NAT.
    pub address: [u64; 2],
    pub backend: u32,
    pub vni: u32,
    /// Why a packet's connection must be looked up: the flags below, or 0 for no lookup.
    pub needs: u32,
}

/// [`Tracking::needs`]: the sender has a policy.
pub const SENDER_RULES: u32 = 1;
/// The receiver has a policy.
pub const RECEIVER_RULES: u32 = 2;
/// The sender may have connections through virtual IPs.
pub const BALANCED_SENDER: u32 = 4;
/// The receiver may have such connections, so the packet may be a task's reply.
pub const BALANCED_RECEIVER: u32 = 8;
/// The receiver is outside, and may also be a client of a published port.
pub const OUTSIDE_RECEIVER: u32 = 16;

impl Tracking {
    #[inline(always)]
    pub fn set_task(&mut self, flow: &Flow) {
        (self.backend, self.address) = (flow.backend, flow.server_address.words);
    }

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
#[derive(Clone, Copy, Debug, Eq, FromZeros, PartialEq)]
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
    pub made: Generation,
    pub tracking: Tracking,
    pub encrypted: Encrypted,
    /// The longest packet for which the entry is valid, as [`ParsedHeaders::length`]: one that has fitted its path. 0: it is invalid.
    pub length: u32,
    pub scope: Scope,
    /// The fields that are rewritten.
    pub changes: u8,
    /// Bytes of outer headers that are added, or 0.
    pub outer_length: u8,
    pub gso: Gso,
    pub verdict: Verdict,
    /// The headers of the last packet.
    pub headers: Headers,
    /// [`ParsedHeaders::class`] of the packet at hand.
    pub class: u8,
    /// The state of the generator for outer IPv4 identifications.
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
    /// Whether the entry has the packet's key, even if it is no longer valid.
    #[inline(always)]
    pub fn matches(&self, headers: &ParsedHeaders, scope: Scope) -> bool {
        self.scope == scope
            && self.key.has_ends_of(&headers.key)
            && (scope != Scope::Flow || ports(&self.key.flow) == ports(&headers.key.flow))
    }

    /// Whether the entry may be replayed for a packet that it [matches](Self::matches). `lifetime` is in ticks.
    #[inline(always)]
    pub fn is_valid_for(
        &self,
        headers: &ParsedHeaders,
        scope: Scope,
        now: &Generation,
        lifetime: u64,
    ) -> bool {
        self.is_fresh(now, lifetime)
            && headers.length <= self.length
            && (scope != Scope::Flow
                || self.made.flow_epoch == now.flow_epoch && is_steady(headers))
    }

    /// Whether another flow must leave the entry alone. Otherwise two flows with one bucket would both miss all the time.
    #[inline(always)]
    pub fn is_in_use(&self, now: &Generation, lifetime: u64) -> bool {
        self.length != 0 && self.is_fresh(now, lifetime)
    }

    #[inline(always)]
    fn is_fresh(&self, now: &Generation, lifetime: u64) -> bool {
        self.made.epoch == now.epoch && now.time.wrapping_sub(self.made.time) < lifetime
    }

    /// Makes this the entry of a packet, which it [matches](Self::matches) already if `is_own`. The entry is not valid yet.
    #[inline(always)]
    pub fn begin(
        &mut self,
        headers: &ParsedHeaders,
        scope: Scope,
        is_own: bool,
        now: &Generation,
        lifetime: u64,
    ) {
        let goes_on = is_own && now.time.wrapping_sub(self.made.time) < 2 * lifetime;
        self.missed = if goes_on {
            self.missed.saturating_add(1)
        } else {
            1
        };
        copy(&headers.key, &mut self.key);
        copy(now, &mut self.made);
        (self.scope, self.length, self.tracking.needs) = (scope, 0, 0);
        self.encrypted.peer = 0;
    }

    /// Records how a packet has changed. The caller sets the verdict and the outer headers.
    #[inline(always)]
    pub fn record(&mut self, before: &ParsedHeaders, after: &ParsedHeaders) {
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

    /// An identification for the next outer IPv4 header. A counter would not do: the segments of a GSO packet take the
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
pub fn is_steady(headers: &ParsedHeaders) -> bool {
    headers.tcp_flags & (Tcp::SYN | Tcp::FIN | Tcp::RST) == 0
}

/// Whether a packet with this verdict is forwarded by the programs alone, so that an entry can do the same.
#[inline(always)]
pub fn is_replayable(verdict: &Verdict) -> bool {
    const fn bit(walk: Walk) -> u64 {
        1 << walk as u16
    }
    const WALKS: u64 = bit(Walk::Local)
        | bit(Walk::Encapsulated)
        | bit(Walk::Decapsulated)
        | bit(Walk::Decrypted)
        | bit(Walk::Balanced)
        | bit(Walk::BalancedReply)
        | bit(Walk::Outside)
        | bit(Walk::Published)
        | bit(Walk::MeshSent)
        | bit(Walk::MeshDelivered)
        | bit(Walk::MeshReplied)
        | bit(Walk::PublishedReply)
        | bit(Walk::MeshReturned);
    verdict.walk.is_some_and(|walk| WALKS & bit(walk) != 0)
}

/// The hash that selects the bucket of a packet's entry. `backend` only counts for [`Scope::Task`].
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

/// The index for a hash among `places`, which is a power of two.
#[inline(always)]
pub fn slot(hash: u32, places: u32) -> u32 {
    hash >> (u32::BITS - places.ilog2())
}

/// Each CPU keeps the hashes of this many packets that have missed the cache.
pub const RECENT: u32 = 64;

/// Entries of `FLOW_EPOCH`.
pub const FLOW_EPOCHS: u32 = 4096;

/// The index in `FLOW_EPOCH`, which is the same for both directions.
#[inline(always)]
pub fn flow_epoch_slot(flow: &FlowKey) -> u32 {
    let both = u16::from_be_bytes(flow.source_port) ^ u16::from_be_bytes(flow.destination_port);
    u32::from(both) % FLOW_EPOCHS
}

/// Entries of `CONTACTED`.
pub const CONTACTS: u32 = 1 << 15;

/// The index of an outside address and port in `CONTACTED`.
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
