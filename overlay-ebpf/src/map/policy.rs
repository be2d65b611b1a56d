//! The rules of endpoints, the names of their peers, and the log of what the rules have said.

use core::ptr;

use aya_ebpf::{
    bindings::{BPF_F_NO_PREALLOC, BPF_NOEXIST},
    macros::map,
    maps::{Array, HashMap, LpmTrie, LruHashMap, PerCpuArray, lpm_trie::Key},
};
use overlay_common::{
    address::Address,
    endpoint::EndpointKey,
    flow::{FlowKey, FragmentKey},
    policy::{EPOCHS, Identity, LogEntry, LogKey, Policy, PortsKey, RuleKey, epoch_slot},
    reason::Reason,
};
use overlay_ebpf::{arrival::admission::Packet, packet::transport::Transport};

#[map]
static POLICY: HashMap<u32, Policy> = HashMap::pinned(16384, BPF_F_NO_PREALLOC);

#[map]
static IDENTITY: HashMap<EndpointKey, Identity> = HashMap::pinned(65536, BPF_F_NO_PREALLOC);

#[map]
static RULE: LpmTrie<RuleKey, u64> = LpmTrie::pinned(65536, BPF_F_NO_PREALLOC);

#[map]
static RULE_PORTS: LpmTrie<PortsKey, u32> = LpmTrie::pinned(65536, BPF_F_NO_PREALLOC);

#[map]
static RULE_EPOCH: Array<u32> = Array::pinned(EPOCHS, 0);

#[map]
static FLOW_LOG: LruHashMap<LogKey, LogEntry> = LruHashMap::pinned(16384, 0);

/// Pinned, because `to_container` is loaded apart from the programs that ask it.
#[map]
static TRIAL: PerCpuArray<u32> = PerCpuArray::pinned(1, 0);

/// A whole key of a trie, with the layout of [`Key`].
#[repr(C)]
pub(crate) struct Whole<K> {
    bits: u32,
    pub(crate) key: K,
}

impl<K> Whole<K> {
    #[inline(always)]
    fn for_lookup(&mut self) -> &Key<K> {
        self.bits = size_of::<K>() as u32 * u8::BITS;
        // SAFETY: the same layout, as both keys consist of bytes.
        unsafe { &*ptr::from_ref(self).cast() }
    }
}

/// The state of the packet whose policy is applied. It is no part of `Work`: `to_container` runs inside the programs that
/// send copies of a frame.
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Check {
    /// From the endpoint to its peer, whichever way the packet goes.
    pub(crate) key: FlowKey,
    /// The `SESSION_` flags that the connection has or gets; 0 without rules.
    pub(crate) session: u8,
    /// The [`epochs`] of `key` before the rules were read.
    pub(crate) epochs: u32,
    /// Seconds of `CLOCK_MONOTONIC`.
    pub(crate) now: u32,
    /// The host end, and its network.
    pub(crate) ifindex: u32,
    pub(crate) vni: u32,
    /// The same as `key` for the packet that an ICMP error quotes, or its opposite.
    pub(crate) related: FlowKey,
    pub(crate) fragment: FragmentKey,
    pub(crate) transport: Transport,
    /// Only set for a packet that is refused.
    pub(crate) packet: Packet,
    /// Whether the packet is for the container.
    pub(crate) is_inbound: bool,
    /// Whether it is a TCP SYN.
    pub(crate) is_start: bool,
    /// Its TCP flags, or 0.
    pub(crate) flags: u8,
    /// Whether it passes and leaves no trace in the table of connections.
    pub(crate) is_untracked: bool,
    /// Whether it is an ICMP request.
    pub(crate) is_query: bool,
    /// Whether it is an ICMP error.
    pub(crate) is_error: bool,
    /// Whether the rules have allowed its connection before.
    pub(crate) is_known: bool,
    pub(crate) policy: Policy,
    pub(crate) place: EndpointKey,
    /// The names of the peer.
    pub(crate) identity: Identity,
    /// Whether the peer is in the network, and has no names yet.
    pub(crate) is_nameless: bool,
    pub(crate) rule: Whole<RuleKey>,
    pub(crate) ports: Whole<PortsKey>,
    pub(crate) log_key: LogKey,
    pub(crate) log_entry: LogEntry,
}

/// Notes whether `to_container` would have delivered the copy that it got on trial.
#[inline(always)]
pub(crate) fn set_passed(has_passed: bool) {
    if let Some(entry) = TRIAL.get_ptr_mut(0) {
        // SAFETY: the entry is this CPU's.
        unsafe { entry.write_volatile(has_passed.into()) };
    }
}

#[inline(always)]
pub(crate) fn has_passed() -> bool {
    TRIAL.get(0).is_some_and(|entry| *entry != 0)
}

/// This CPU's state, with old values.
#[inline(always)]
pub(crate) fn check() -> Result<&'static mut Check, Reason> {
    let state = super::work::state()?;
    // SAFETY: the entry is this CPU's; zeros are valid; and no program sends a copy while it holds the reference.
    Ok(unsafe { &mut (*state).check })
}

#[inline(always)]
pub(crate) fn get(ifindex: &u32) -> Option<&'static Policy> {
    // SAFETY: plain data; see [`super`]. A session with a wrong value is judged again, as the epoch changes.
    unsafe { POLICY.get(ifindex) }
}

#[inline(always)]
pub(crate) fn identity(place: &EndpointKey) -> Option<&'static Identity> {
    // SAFETY: as above.
    unsafe { IDENTITY.get(place) }
}

/// The epoch of an address.
#[inline(always)]
pub(crate) fn epoch(address: &Address) -> u32 {
    RULE_EPOCH
        .get(epoch_slot(address))
        .map_or(0, |epoch| *epoch)
}

/// The sum of the common epoch and those of both addresses.
#[inline(always)]
pub(crate) fn epochs(key: &FlowKey) -> u32 {
    let common = RULE_EPOCH.get(0).map_or(0, |epoch| *epoch);
    common
        .wrapping_add(epoch(&key.source))
        .wrapping_add(epoch(&key.destination))
}

/// The set of ports that a list allows for a peer.
#[inline(always)]
pub(crate) fn rule(key: &mut Whole<RuleKey>) -> Option<&'static u64> {
    RULE.get(key.for_lookup())
}

#[inline(always)]
pub(crate) fn has_port(key: &mut Whole<PortsKey>) -> bool {
    RULE_PORTS.get(key.for_lookup()).is_some()
}

/// Counts a connection. `first` is the entry if there is none.
#[inline(always)]
pub(crate) fn log(key: &LogKey, first: &LogEntry) {
    if let Some(entry) = FLOW_LOG.get_ptr_mut(key) {
        // SAFETY: a valid entry. If two CPUs write at once, one connection is not counted.
        let entry = unsafe { &mut *entry };
        entry.connections += 1;
        entry.seen = first.seen;
    } else {
        // It only fails if another CPU was faster.
        let _is_first = FLOW_LOG.insert(key, first, u64::from(BPF_NOEXIST)).is_ok();
    }
}
