//! The state of the packet that a program works on, and of its flow. The stack is too small for it, and the verifier
//! requires alignment there but not here.

use core::sync::atomic::{Ordering, compiler_fence};

use aya_ebpf::{macros::map, maps::PerCpuArray};
use overlay_common::{
    address::Address,
    endpoint::Endpoint,
    flow::{Flow, FlowKey, FragmentKey},
    reason::Reason,
    service::{Port, Vip},
    switch::ListenerKey,
};
use overlay_ebpf::{
    arrival::admission::Packet,
    decision::{
        cache::{Encrypted, Moment, RECENT, SLOTS, Scope, Seen, Tracking},
        next::Next,
        protection::Protection,
        verdict::Verdict,
    },
    packet::{
        quote::Quote,
        side::Side,
        transport::{Ports, Transport},
    },
};

use super::{policy::Check, scratch};

/// A packet that has no entry in the flow cache.
#[derive(Clone, Copy)]
pub(crate) struct Miss {
    pub(crate) seen: Seen,
    pub(crate) moment: Moment,
}

/// Everything that one packet may need.
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Work {
    /// The result of a function that is not inlined.
    pub(crate) verdict: Verdict,
    /// The packet as it has arrived.
    pub(crate) miss: Miss,
    /// Whether `miss` is that of this packet.
    pub(crate) is_cacheable: bool,
    /// What the decision about it has depended on.
    pub(crate) scope: Scope,
    /// What its connection has to do with that.
    pub(crate) tracking: Tracking,
    /// Set if it fits its path, and only has to be encrypted.
    pub(crate) encrypted: Encrypted,
    /// Whether the receiver's rules have yet to allow a packet that the cache delivers.
    pub(crate) is_unjudged: bool,
    /// Whether the kernel has put its fragments in order.
    pub(crate) is_returned: bool,
    /// Whether the host's kernel forwards it from or to a client of a published port.
    pub(crate) is_through_host: bool,
    /// Whether it goes straight to a task, but needs another port: the client has reached that task from the same port
    /// through a service.
    pub(crate) is_displaced: bool,
    /// What the sender's rules have said, for a new flow: its `SESSION_` flags, and the epochs of its key.
    pub(crate) session: u8,
    pub(crate) epochs: u32,
    /// The keys of another connection, which `connection::table` looks at.
    pub(crate) other_key: FlowKey,
    pub(crate) other_reverse_key: FlowKey,
    /// The packet as it leaves.
    pub(crate) result: Seen,
    /// The network of the packet.
    pub(crate) vni: u32,
    pub(crate) packet: Packet,
    /// Whether its destination is outside of its network.
    pub(crate) is_outside: bool,
    pub(crate) transport: Transport,
    /// Key into `PEER`: where a balanced packet goes, or 0 for this node.
    pub(crate) peer: u32,
    /// What it quotes, if it is an ICMP error.
    pub(crate) quote: Quote,
    /// The key of the packet's own direction.
    pub(crate) key: FlowKey,
    /// The key of the other direction.
    pub(crate) reverse_key: FlowKey,
    /// The entry of a new flow.
    pub(crate) flow: Flow,
    /// The same for a direct one. Its addresses stay zero.
    pub(crate) direct: Flow,
    /// The packet that a fragment is a part of.
    pub(crate) fragment: FragmentKey,
    /// The task behind a published port, in the network `network`; for its answers the address of a node.
    pub(crate) task: Address,
    /// See `task`.
    pub(crate) network: u32,
    /// The port that belongs to `task`, in network byte order; 0 if nothing is rewritten.
    pub(crate) port: [u8; 2],
    /// The new port at the other end, which is rewritten only together with `port`; 0: it stays.
    pub(crate) partner_port: [u8; 2],
    /// The new address at the other end, which is rewritten only together with `port`; `::`: it stays.
    pub(crate) partner: Address,
    /// What answers at the published port that the packet is for.
    pub(crate) published: Port,
    pub(crate) ports: Ports,
    /// The packet's TCP flags, or 0.
    pub(crate) flags: u8,
    /// The virtual address that it is for; without a service if [it has none](Self::is_displaced).
    pub(crate) vip: Vip,
    /// Whether it is the first of its flow.
    pub(crate) is_new: bool,
    /// Number of the service that it is for.
    pub(crate) service: u32,
    /// Why the packet is refused.
    pub(crate) refusal: Option<Reason>,
    /// Which end of the packet is to be rewritten.
    pub(crate) side: Side,
    /// Key into `PEER`: the node that sent the packet in the ingress network, or 0 if no node did.
    pub(crate) mesh_peer: u32,
    /// Whether the answers must come back to the entry node, even with direct server return.
    pub(crate) is_through_entry_node: bool,
    /// Whether that node encrypted the packet.
    pub(crate) received: Protection,
    /// Whether the packet must be encrypted on its way to another node.
    pub(crate) protection: Protection,
    /// The next step for a packet of a published port.
    pub(crate) next: Option<Next>,
    /// The device through which a frame for a next hop or a group leaves, or 0.
    pub(crate) device: u32,
    /// The group of a frame, and the listener whose turn it is.
    pub(crate) listener: ListenerKey,
    /// The copies of a group's frame, and those of them that a device has taken.
    pub(crate) copies: u32,
    pub(crate) sent_copies: u32,
}

/// All that a CPU has for itself. Each part has one accessor, which says who may hold it.
#[repr(C)]
pub(super) struct State {
    work: Work,
    pub(super) check: Check,
    pub(super) endpoint: Endpoint,
    /// The connections that it has opened.
    pub(super) opened: u32,
    /// For each of its entries in the flow cache, a byte of the hash.
    pub(super) tags: [u8; SLOTS as usize],
    /// The hashes of its last packets that had no entry in the flow cache.
    pub(super) recent: [u32; RECENT as usize],
    pub(super) scratch: [u8; scratch::LENGTH],
}

#[map]
static STATE: PerCpuArray<State> = PerCpuArray::with_max_entries(1, 0);

/// The zeros that it begins with are valid, as is what the last packet wrote. Programs do not interrupt one another there.
#[inline(always)]
pub(super) fn state() -> Result<*mut State, Reason> {
    STATE.get_ptr_mut(0).ok_or(Reason::Torn)
}

/// Makes the programs read their state again after they have written it. The verifier checks the following code once
/// for each known value. Values that are read from a map are unknown, so it checks paths that differ only in them
/// once. This compiles to no instruction.
#[inline(always)]
pub(crate) fn barrier() {
    compiler_fence(Ordering::SeqCst);
}

/// Hides from the compiler what it knows of a number. Unlike `black_box`, this compiles to no instruction.
#[inline(always)]
pub(crate) fn opaque(number: u64) -> u64 {
    #[cfg(target_arch = "bpf")]
    let number = {
        let mut hidden = number;
        // SAFETY: no instruction.
        unsafe { core::arch::asm!("/* {} */", inout(reg) hidden, options(nomem, nostack, pure)) };
        hidden
    };
    number
}

/// This CPU's state, as an earlier part of the same program left it.
#[inline(always)]
pub(crate) fn current() -> Result<&'static mut Work, Reason> {
    let state = state()?;
    // SAFETY: see `state`; the earlier part has ended, or does not use the same fields.
    Ok(unsafe { &mut (*state).work })
}

/// This CPU's state for a new packet. Only the network and the protection are set, everything else has old values.
/// Called once per packet, at the start of a program's own part.
#[inline(always)]
pub(crate) fn get(vni: u32, protection: Protection) -> Result<&'static mut Work, Reason> {
    let work = current()?;
    work.vni = vni;
    work.protection = protection;
    Ok(work)
}
