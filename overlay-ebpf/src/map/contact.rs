//! The outside addresses and ports that containers talk to. A container's source port may be a published one, so the direct
//! path leaves packets from there to connection tracking.

use aya_ebpf::{macros::map, maps::Array};
use overlay_common::address::Address;
use overlay_ebpf::{
    decision::cache::{CONTACTS, contact_slot},
    packet::header::PROTOCOL_TCP,
};

use super::flow::now;

/// How long connection tracking keeps an idle TCP connection by default, seconds.
const TCP_IDLE: u32 = 5 * 24 * 60 * 60;
/// Longer than it keeps any other.
const OTHER_IDLE: u32 = 10 * 60;

/// Several addresses share an entry. One that only seems contacted takes the path through the host.
#[map]
static CONTACTED: Array<u32> = Array::pinned(CONTACTS, 0);

/// Notes that a container talks to an outside address and port.
#[inline(always)]
pub(crate) fn note(address: &Address, port: [u8; 2], protocol: u8) {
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

/// Whether a container may have a connection to an address and port.
#[inline(always)]
pub(crate) fn is_known(address: &Address, port: [u8; 2], protocol: u8) -> bool {
    let seconds = if protocol == PROTOCOL_TCP {
        TCP_IDLE
    } else {
        OTHER_IDLE
    };
    let last = CONTACTED.get(contact_slot(address, port, protocol));
    last.is_some_and(|last| *last != 0 && now() < *last + seconds)
}
