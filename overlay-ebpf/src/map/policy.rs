//! The rules of endpoints, the names of their peers, and the log of what the rules have said.

use core::ptr;

use aya_ebpf::{
    bindings::{BPF_F_NO_PREALLOC, BPF_NOEXIST},
    macros::map,
    maps::{Array, HashMap, LpmTrie, LruHashMap, lpm_trie::Key},
};
use overlay_common::{
    address::Address,
    endpoint::EndpointKey,
    flow::FlowKey,
    policy::{
        BridgePort, EPOCHS, Identity, LogEntry, LogKey, Policy, PortsKey, RuleKey, epoch_slot,
    },
};
use zerocopy::FromZeros;

#[map]
static POLICY: HashMap<u32, Policy> = HashMap::pinned(16384, BPF_F_NO_PREALLOC);

#[map]
static BRIDGE_PORT: HashMap<u32, BridgePort> = HashMap::pinned(16384, BPF_F_NO_PREALLOC);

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

/// The key for a lookup in a trie, with the layout of [`Key`].
#[repr(C)]
#[derive(FromZeros)]
pub(crate) struct TrieKey<K> {
    bits: u32,
    pub(crate) key: K,
}

impl<K> TrieKey<K> {
    #[inline(always)]
    fn for_lookup(&mut self) -> &Key<K> {
        self.bits = size_of::<K>() as u32 * u8::BITS;
        // SAFETY: the same layout, as both keys consist of bytes.
        unsafe { &*ptr::from_ref(self).cast() }
    }
}

#[inline(always)]
pub(crate) fn get(ifindex: &u32) -> Option<&'static Policy> {
    // SAFETY: plain data; see [`super`]. A session with a wrong value is checked again, as the epoch changes.
    unsafe { POLICY.get(ifindex) }
}

#[inline(always)]
pub(crate) fn bridge_port(ifindex: u32) -> Option<&'static BridgePort> {
    // SAFETY: plain data; see [`super`]. With a wrong value, the policy of another endpoint judges one packet.
    unsafe { BRIDGE_PORT.get(ifindex) }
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
pub(crate) fn rule(key: &mut TrieKey<RuleKey>) -> Option<&'static u64> {
    RULE.get(key.for_lookup())
}

#[inline(always)]
pub(crate) fn has_port(key: &mut TrieKey<PortsKey>) -> bool {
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
