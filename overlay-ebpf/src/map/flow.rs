//! Flows, and the ports of fragmented packets. The programs write these themselves.
//!
//! An agent that makes other flow tables replaces the programs one hook after the other. Until the last one is replaced,
//! the new programs also read the earlier tables, and write new flows to both. So a flow may pass programs of both kinds.

use aya_ebpf::{
    bindings::{BPF_F_NO_PREALLOC, BPF_NOEXIST},
    helpers::generated::bpf_ktime_get_coarse_ns,
    macros::map,
    maps::{Array, HashMap, LruHashMap},
};
use overlay_common::flow::{FRAGMENT_LEFT, Flow, FlowKey, Fragment, FragmentKey};

use super::{cache, config::earlier_flows};

#[map]
static FLOW: HashMap<FlowKey, Flow> = HashMap::pinned(262_144, BPF_F_NO_PREALLOC);

#[map]
static FLOW_NEW: LruHashMap<FlowKey, Flow> = LruHashMap::pinned(16384, 0);

/// 1 once there was a flow. Until then, packets need no flow lookup.
#[map]
static FLOW_SEEN: Array<u32> = Array::pinned(1, 0);

#[map]
static EARLIER_FLOW: HashMap<FlowKey, Flow> = HashMap::with_max_entries(1, BPF_F_NO_PREALLOC);

#[map]
static EARLIER_NEW: LruHashMap<FlowKey, Flow> = LruHashMap::with_max_entries(1, 0);

#[map]
static FRAGMENT: LruHashMap<FragmentKey, Fragment> = LruHashMap::pinned(4096, 0);

const NANOSECONDS: u64 = 1_000_000_000;

/// One direction of a flow in its table.
#[derive(Clone, Copy)]
pub(crate) struct Found {
    flow: *mut Flow,
    /// Whether it is in `FLOW_NEW`, the table of flows without an answer.
    pub(crate) is_new: bool,
}

impl Found {
    #[inline(always)]
    pub(crate) fn flow(&self) -> &Flow {
        // SAFETY: a valid entry. Programs on other CPUs may write the fields that have a setter meanwhile,
        // each in one piece; an entry of the LRU table may be given to another flow by then, which sends one
        // packet astray, as if it had been forgotten.
        unsafe { &*self.flow }
    }

    /// Stores the time of the last packet.
    #[inline(always)]
    pub(crate) fn touch(&self, now: u32) {
        if self.flow().seen != now {
            // SAFETY: as above.
            let seen = unsafe { &raw mut (*self.flow).seen };
            // SAFETY: as above; every writer writes the time.
            unsafe { seen.write_volatile(now) };
        }
    }

    /// Changes the node to which its packets go.
    #[inline(always)]
    pub(crate) fn set_peer(&self, peer: u32) {
        // SAFETY: as above.
        let place = unsafe { &raw mut (*self.flow).peer };
        // SAFETY: as above; one aligned word.
        unsafe { place.write_volatile(peer) };
    }

    #[inline(always)]
    pub(crate) fn set_state(&self, state: u8) {
        // SAFETY: as above.
        let place = unsafe { &raw mut (*self.flow).state };
        // SAFETY: as above; one byte.
        unsafe { place.write_volatile(state) };
    }

    #[inline(always)]
    pub(crate) fn set_flags(&self, flags: u8) {
        // SAFETY: as above.
        let place = unsafe { &raw mut (*self.flow).flags };
        // SAFETY: as above; one byte.
        unsafe { place.write_volatile(flags) };
    }

    #[inline(always)]
    pub(crate) fn set_partner_port(&self, port: [u8; 2]) {
        // SAFETY: as above.
        let place = unsafe { &raw mut (*self.flow).partner_port };
        // SAFETY: as above. A reader may see half of it, which costs one SYN.
        unsafe { place.write_volatile(port) };
    }
}

/// Seconds of `CLOCK_MONOTONIC`.
#[inline(always)]
pub(crate) fn now() -> u32 {
    // SAFETY: takes no argument.
    (unsafe { bpf_ktime_get_coarse_ns() } / NANOSECONDS) as u32
}

#[inline(always)]
fn is_any_seen() -> bool {
    FLOW_SEEN.get(0).is_some_and(|seen| *seen != 0)
}

/// Looks up one direction of a flow.
#[inline(always)]
pub(crate) fn find(key: &FlowKey) -> Option<Found> {
    if !is_any_seen() {
        return None;
    }
    if let Some(flow) = FLOW.get_ptr_mut(key) {
        return Some(Found {
            flow,
            is_new: false,
        });
    }
    if let Some(flow) = FLOW_NEW.get_ptr_mut(key) {
        return Some(Found { flow, is_new: true });
    }
    if earlier_flows() == 0 {
        return None;
    }
    let flow = EARLIER_FLOW.get_ptr_mut(key);
    let flow = flow.or_else(|| EARLIER_NEW.get_ptr_mut(key))?;
    // It stays in its table until the agent copies it.
    Some(Found {
        flow,
        is_new: false,
    })
}

/// Stores one direction of a flow that has no answer yet.
#[inline(always)]
pub(crate) fn remember(key: &FlowKey, flow: &Flow) {
    if !is_any_seen()
        && let Some(seen) = FLOW_SEEN.get_ptr_mut(0)
    {
        // SAFETY: a valid entry, which is never set back.
        unsafe { seen.write_volatile(1) };
    }
    // After a failure, the packets of this flow are balanced by their hash alone.
    ignore(FLOW_NEW.insert(key, flow, 0));
    if earlier_flows() != 0 {
        ignore(EARLIER_NEW.insert(key, flow, 0));
    }
    cache::end_flow(key);
}

/// Moves both directions of a flow to `FLOW`, from which only the agent removes entries. They stay in `FLOW_NEW` if
/// `FLOW` is full, or if one of them is missing.
#[inline(always)]
pub(crate) fn promote(key: &FlowKey, reverse_key: &FlowKey) {
    let (Some(one), Some(other)) = (FLOW_NEW.get_ptr(key), FLOW_NEW.get_ptr(reverse_key)) else {
        return;
    };
    // SAFETY: a valid entry, see `Found::flow`.
    let one = unsafe { &*one };
    // SAFETY: the same.
    let other = unsafe { &*other };
    if FLOW.insert(key, one, 0).is_err() {
        return;
    }
    if FLOW.insert(reverse_key, other, 0).is_err() {
        ignore(FLOW.remove(key));
        return;
    }
    ignore(FLOW_NEW.remove(key));
    ignore(FLOW_NEW.remove(reverse_key));
}

/// Removes one direction of a flow.
#[inline(always)]
pub(crate) fn forget(key: &FlowKey) {
    ignore(FLOW.remove(key));
    ignore(FLOW_NEW.remove(key));
    if earlier_flows() != 0 {
        ignore(EARLIER_FLOW.remove(key));
        ignore(EARLIER_NEW.remove(key));
    }
    cache::end_flow(key);
}

/// The ports of the packet that a later fragment belongs to.
#[inline(always)]
pub(crate) fn ports_of(key: &FragmentKey) -> Option<Fragment> {
    // SAFETY: plain data; a torn entry sends one fragment astray.
    let fragment = unsafe { FRAGMENT.get(key) }.copied();
    fragment.filter(|fragment| fragment.flags & FRAGMENT_LEFT == 0)
}

/// Stores that the kernel gets all fragments of a packet, unless the first one was seen meanwhile.
#[inline(always)]
pub(crate) fn leave_fragments(key: &FragmentKey) {
    let left = Fragment {
        source_port: [0; 2],
        destination_port: [0; 2],
        flags: FRAGMENT_LEFT,
    };
    // After a failure, the packet is lost.
    ignore(FRAGMENT.insert(key, left, u64::from(BPF_NOEXIST)));
}

/// Whether the kernel gets all fragments of a packet.
#[inline(always)]
pub(crate) fn are_fragments_left(key: &FragmentKey) -> bool {
    // SAFETY: as above.
    unsafe { FRAGMENT.get(key) }.is_some_and(|fragment| fragment.flags & FRAGMENT_LEFT != 0)
}

/// Stores the ports of a first fragment.
#[inline(always)]
pub(crate) fn remember_ports(key: &FragmentKey, fragment: &Fragment) {
    // After a failure, the other fragments of this packet are dropped.
    ignore(FRAGMENT.insert(key, fragment, 0));
}

/// Stores the ports of a packet, and returns true, unless it has an entry.
#[inline(always)]
pub(crate) fn remember_new_ports(key: &FragmentKey, fragment: &Fragment) -> bool {
    FRAGMENT
        .insert(key, fragment, u64::from(BPF_NOEXIST))
        .is_ok()
}

/// Ignores a result. Nothing can be done about a failure; the callers say what it costs.
#[inline(always)]
fn ignore<T>(_result: T) {}
