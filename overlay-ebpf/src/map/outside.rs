//! What the programs know of containers' connections to the outside. Connection tracking has the connections themselves.

use aya_ebpf::{
    bindings::{BPF_F_NO_PREALLOC, BPF_NOEXIST},
    macros::map,
    maps::{Array, HashMap, PerCpuArray, RingBuf},
};
use overlay_common::{address::Address, cache::Liberal, flow::FlowKey};
use overlay_ebpf::{
    decision::cache::{CONTACTS, contact_slot},
    packet::copy::copy,
};

use super::{flow::now, work::Miss};

/// Several addresses share an entry. One that only seems contacted costs time, and changes no result.
#[map]
static CONTACTED: Array<u32> = Array::pinned(CONTACTS, 0);

#[map]
static LIBERAL: HashMap<FlowKey, Liberal> = HashMap::pinned(65536, BPF_F_NO_PREALLOC);

#[map]
static LIBERAL_WANTED: RingBuf = RingBuf::pinned(1 << 16, 0);

#[map]
static DEPARTURE: PerCpuArray<Departure> = PerCpuArray::with_max_entries(1, 0);

/// The last packet that this CPU has handed to the host's kernel.
pub(crate) struct Departure {
    pub(crate) miss: Miss,
    /// Its connection, as the kernel tracks it.
    pub(crate) connection: FlowKey,
    /// The packet carries this number.
    pub(crate) ticket: u16,
}

#[inline(always)]
pub(crate) fn departure() -> Option<&'static mut Departure> {
    let departure = DEPARTURE.get_ptr_mut(0)?;
    // SAFETY: the entry is this CPU's, where programs do not interrupt one another; zeros are valid; and a program asks
    // once.
    Some(unsafe { &mut *departure })
}

/// Notes that a container talks to an outside address and port.
#[inline(always)]
pub(crate) fn note_contact(address: &Address, port: [u8; 2], protocol: u8) {
    let Some(second) = CONTACTED.get_ptr_mut(contact_slot(address, port, protocol)) else {
        return;
    };
    // 0 means never.
    let now = now() | 1;
    // SAFETY: a valid entry, read in one piece.
    if unsafe { second.read_volatile() } != now {
        // SAFETY: as above.
        unsafe { second.write_volatile(now) };
    }
}

/// Whether a container may have talked to an address and port within the last `seconds`.
#[inline(always)]
pub(crate) fn is_contacted(address: &Address, port: [u8; 2], protocol: u8, seconds: u32) -> bool {
    let last = CONTACTED.get(contact_slot(address, port, protocol));
    last.is_some_and(|last| *last != 0 && now() < *last + seconds)
}

/// Whether connection tracking may miss packets of a TCP connection. Asks the agent for that if it may not yet, and
/// again whenever `progress` changes. If the ring is full, the agent finds the entry later.
#[inline(always)]
pub(crate) fn is_liberal(connection: &FlowKey, progress: u32) -> bool {
    let Some(known) = LIBERAL.get_ptr_mut(connection) else {
        let wanted = Liberal {
            is_granted: 0,
            progress,
        };
        if LIBERAL
            .insert(connection, wanted, BPF_NOEXIST.into())
            .is_ok()
        {
            ask(connection);
        }
        return false;
    };
    // SAFETY: plain data, to which no reference is made; see [`super`].
    let state = unsafe { known.read_volatile() };
    if state.progress != progress {
        // SAFETY: as above.
        unsafe { (*known).progress = progress };
        ask(connection);
    }
    state.is_granted != 0
}

/// Forgets an earlier connection with the same addresses and ports.
#[inline(always)]
pub(crate) fn forget(connection: &FlowKey) {
    // A look-up takes no lock.
    if LIBERAL.get_ptr(connection).is_some() {
        let _is_gone: bool = LIBERAL.remove(connection).is_ok();
    }
}

#[inline(always)]
fn ask(connection: &FlowKey) {
    if let Some(mut record) = LIBERAL_WANTED.reserve::<FlowKey>(0) {
        // SAFETY: the record is ours until it is submitted, and every bit pattern is a key.
        copy(connection, unsafe { record.assume_init_mut() });
        record.submit(0);
    }
}
