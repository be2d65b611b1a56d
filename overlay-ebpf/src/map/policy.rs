//! The rules of endpoints, the names of their peers, and the log of what the rules have said.

use core::ptr;

use aya_ebpf::{
    bindings::{BPF_F_NO_PREALLOC, BPF_NOEXIST},
    macros::map,
    maps::{HashMap, LpmTrie, LruHashMap, PerCpuArray, lpm_trie::Key},
};
use overlay_common::{
    endpoint::EndpointKey,
    policy::{Identity, LogEntry, LogKey, Policy, PortsKey, RuleKey, Session, SessionKey},
    reason::Reason,
};
use overlay_ebpf::{admission::Packet, transport::Transport};

#[map]
static POLICY: HashMap<u32, Policy> = HashMap::pinned(16384, BPF_F_NO_PREALLOC);

#[map]
static IDENTITY: HashMap<EndpointKey, Identity> = HashMap::pinned(65536, BPF_F_NO_PREALLOC);

#[map]
static RULE: LpmTrie<RuleKey, u64> = LpmTrie::pinned(65536, BPF_F_NO_PREALLOC);

#[map]
static RULE_PORTS: LpmTrie<PortsKey, u32> = LpmTrie::pinned(65536, BPF_F_NO_PREALLOC);

#[map]
static FLOW_LOG: LruHashMap<LogKey, LogEntry> = LruHashMap::pinned(16384, 0);

#[map]
static CHECK: PerCpuArray<Check> = PerCpuArray::with_max_entries(1, 0);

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
    pub(crate) key: SessionKey,
    pub(crate) session: Session,
    /// The key of the packet that an ICMP error quotes, or of a packet's fragments.
    pub(crate) related: SessionKey,
    pub(crate) transport: Transport,
    /// Only set for a packet that is refused.
    pub(crate) packet: Packet,
    /// Whether the packet is for the container.
    pub(crate) is_inbound: bool,
    /// Whether it is a TCP SYN.
    pub(crate) is_start: bool,
    /// Whether it is a TCP FIN or RST.
    pub(crate) is_end: bool,
    /// Whether it is an ICMP request.
    pub(crate) is_query: bool,
    /// Whether it is an ICMP error.
    pub(crate) is_error: bool,
    /// Whether its session was in a table.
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

/// This CPU's state, with old values.
#[inline(always)]
pub(crate) fn check() -> Result<&'static mut Check, Reason> {
    let check = CHECK.get_ptr_mut(0).ok_or(Reason::Torn)?;
    // SAFETY: the entry is this CPU's; zeros are valid; and no program sends a copy while it holds the reference.
    Ok(unsafe { &mut *check })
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
