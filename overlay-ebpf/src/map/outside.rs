//! What the programs need for containers' connections to the outside, besides their entries.

use aya_ebpf::{
    macros::map,
    maps::{Array, PerCpuArray, RingBuf},
};
use overlay_common::{address::Address, flow::FlowKey};
use overlay_ebpf::{
    decision::cache::{CONTACTS, contact_slot},
    packet::copy::copy,
};

use super::{flow::now, work::Miss};

/// Several addresses share an entry. One that only seems contacted costs time, and changes no result.
#[map]
static CONTACTED: Array<u32> = Array::pinned(CONTACTS, 0);

#[map]
static OUTSIDE_TIME: Array<u32> = Array::pinned(2, 0);

#[map]
static TRACK_WANTED: RingBuf = RingBuf::pinned(1 << 16, 0);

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

/// A second that the agent has set. The indices are in [`overlay_common::flow::check`].
#[inline(always)]
pub(crate) fn time(index: u32) -> u32 {
    OUTSIDE_TIME.get(index).map_or(0, |second| *second)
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

/// Asks the agent to tell connection tracking about a connection. If the ring is full, the next packet asks again.
#[inline(never)]
pub(crate) fn ask_tracking(connection: &FlowKey) {
    if let Some(mut record) = TRACK_WANTED.reserve::<FlowKey>(0) {
        // SAFETY: the record is ours until it is submitted, and every bit pattern is a key.
        copy(connection, unsafe { record.assume_init_mut() });
        record.submit(0);
    }
}
