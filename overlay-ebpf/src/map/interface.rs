//! The endpoints behind host-side interfaces.

use aya_ebpf::{macros::map, maps::HashMap};
use overlay_common::interface::Interface;

#[map]
static INTERFACE: HashMap<u32, Interface> = HashMap::pinned(16384, 0);

/// The endpoint behind this host-side interface.
#[inline(always)]
pub(crate) fn get(ifindex: u32) -> Option<&'static Interface> {
    // SAFETY: plain data; see [`super`]. The addresses of another endpoint do not admit the packet.
    unsafe { INTERFACE.get(ifindex) }
}

/// Whether an interface has one of the `INTERFACE_` flags.
#[inline(always)]
pub(crate) fn has(ifindex: u32, flag: u16) -> bool {
    get(ifindex).is_some_and(|interface| interface.flags & flag != 0)
}
