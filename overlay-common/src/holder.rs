//! Tells an address's present holder from its earlier ones.
//!
//! A node whose agent is down does not learn that an address has gone to another endpoint. So each endpoint has a *stamp*, a
//! number made of its identifier, and frames in the tunnel carry stamps in place of their Ethernet addresses:
//!
//! | address | has the stamp of | if | the receiving node |
//! |---|---|---|---|
//! | source | the sender | the sender has one | restores the address, and keeps the frame from endpoints with a policy if it knows another holder |
//! | destination | the task that a virtual IP has chosen, or the holder that a policy has allowed | there is one | drops the frame if its endpoint is another |
//!
//! Releases up to 0.7.0 deliver by the IP destination, and their own frames have no stamps.

use crate::switch::mac_number;

/// Bits of a stamp: the last three bytes of an Ethernet address.
const BITS: u32 = 24;

/// The stamp of a virtual IP, and of a [borrowed](crate::marks::MARK_BORROWED) source. No endpoint has it.
pub const NO_ENDPOINT: u32 = 0;

/// The first three bytes of a stamped address, locally administered.
const PREFIX: u64 = mac_number(&[0x06, 0x6f, 0x76, 0, 0, 0]);

/// Is set in the prefix of a source whose real Ethernet address is not derived from the IP source.
const NOT_DERIVED: u64 = mac_number(&[0, 0, 1, 0, 0, 0]);

/// The stamp of the endpoint with this identifier. It must be the same on every node and in every release: FNV-1a.
pub fn stamp_of(endpoint: &str) -> u32 {
    let hash = endpoint.bytes().fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    });
    1 + hash % ((1 << BITS) - 1)
}

/// The [`mac_number`] with a stamp. `is_derived` tells the receiver how to restore the address that it replaces.
#[inline(always)]
pub const fn stamped(stamp: u32, is_derived: bool) -> u64 {
    PREFIX | (NOT_DERIVED * !is_derived as u64) | (stamp as u64) << BITS
}

/// Whether a [`mac_number`] has a stamp.
#[inline(always)]
pub const fn is_stamped(mac: u64) -> bool {
    mac & ((1 << BITS) - 1) & !NOT_DERIVED == PREFIX
}

/// The stamp in such a number.
#[inline(always)]
pub const fn stamp_in(mac: u64) -> u32 {
    (mac >> BITS) as u32
}

/// Whether such a number replaces the Ethernet address that is derived from the IP address.
#[inline(always)]
pub const fn replaces_derived(mac: u64) -> bool {
    mac & NOT_DERIVED == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        address::{Address, derived_mac},
        network::GATEWAY_MAC,
        switch::mac_bytes,
    };

    #[test]
    fn the_format_is_the_same_in_every_release() {
        assert_eq!(stamp_of("foobar"), 0x9c_fa28);
        let [derived, other] = [true, false].map(|it| stamped(0x03_0201, it));

        assert_eq!(mac_bytes(derived), [0x06, 0x6f, 0x76, 1, 2, 3]);
        assert_eq!(mac_bytes(other), [0x06, 0x6f, 0x77, 1, 2, 3]);
        for mac in [derived, other] {
            assert!(is_stamped(mac));
            assert_eq!(stamp_in(mac), 0x03_0201);
            assert_eq!(replaces_derived(mac), mac == derived);
        }
    }

    #[test]
    fn real_addresses_have_no_stamp() {
        let derived = derived_mac(&Address::from_v4([10, 0, 0, 2]));

        for mac in [derived, GATEWAY_MAC, [0; 6], [0xff; 6]] {
            assert!(!is_stamped(mac_number(&mac)), "{mac:?}");
        }
    }
}
