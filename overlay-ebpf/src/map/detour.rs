//! Flows that take a slower path at present. A card hands over packets in batches, so a packet on the fast path would overtake
//! one that waits for the kernel. Once a packet has to take the slow path, the later ones follow it until the flow pauses.

use aya_ebpf::{macros::map, maps::Array};
use overlay_common::{address::Address, service::client_hash};

use super::flow::now;

/// For addresses, and as many for the clients of published ports.
const SLOTS: u32 = 16_384;

/// A pause of this many seconds ends a detour, and a pause of one less may.
const PAUSE: u32 = 2;

/// The second at which each detour ends. Flows that share a slot take the slow path together. Not pinned.
#[map]
static DETOUR: Array<u32> = Array::with_max_entries(2 * SLOTS, 0);

/// A slot of `DETOUR`.
#[derive(Clone, Copy)]
pub(crate) struct Detour(u32);

impl Detour {
    /// The detour for the TCP packets of an address, or for all its other packets.
    #[inline(always)]
    pub(crate) fn of(address: &Address, is_tcp: bool) -> Self {
        Self((client_hash(address) << 1 | u32::from(is_tcp)) % SLOTS)
    }

    /// The detour for packets of the ingress network with this hash.
    #[inline(always)]
    pub(crate) fn of_client(hash: u32) -> Self {
        Self(SLOTS + hash % SLOTS)
    }

    #[inline(always)]
    pub(crate) fn is_taken(self) -> bool {
        DETOUR
            .get(self.0)
            .is_some_and(|end| *end != 0 && now() < *end)
    }

    /// Notes a packet that takes the slow path.
    #[inline(always)]
    pub(crate) fn extend(self) {
        let Some(end) = DETOUR.get_ptr_mut(self.0) else {
            return;
        };
        let later = now() + PAUSE;
        // SAFETY: a valid entry, read in one piece.
        if unsafe { end.read_volatile() } != later {
            // SAFETY: as above.
            unsafe { end.write_volatile(later) };
        }
    }
}
