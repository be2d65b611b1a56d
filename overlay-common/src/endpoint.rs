//! The containers of this node.

use crate::{
    address::{Address, Mac},
    shared::shared,
};

shared! {
    /// Key: one address inside one network. Networks may reuse addresses.
    pub struct EndpointKey [24] {
        /// The container's address.
        pub address: Address,
        /// VXLAN network identifier, 24 bits, host byte order.
        pub vni: u32,
        /// Zero.
        pub _reserved: u32,
    }

    /// Value: how the container is reached.
    pub struct Endpoint [16] {
        /// Index of the host end of the veth pair.
        pub ifindex: u32,
        /// Largest layer-3 packet that the container takes, bytes.
        pub mtu: u32,
        /// Ethernet address of the container end.
        pub mac: Mac,
        /// `ENDPOINT_` flags, and a number for [`Endpoint::belongs_to`].
        pub flags: u16,
    }
}

/// [`Endpoint::flags`]: its network has VIPs, so an arriving packet may be a reply that must be rewritten.
pub const ENDPOINT_REVERSE_NAT: u16 = 1;
/// [`Endpoint::flags`]: its network is encrypted on the underlay.
pub const ENDPOINT_ENCRYPTED: u16 = 2;

/// [`Endpoint::flags`]: it has no source check, so it may have announced another Ethernet address.
pub const ENDPOINT_UNCHECKED: u16 = 4;

/// [`Endpoint::flags`]: its packets must pass its host end, because it has a policy or a process captures there.
pub const ENDPOINT_PASSES_HOST_END: u16 = 8;

/// Bits of [`Endpoint::flags`] with a number that is made of the key.
const KEY_BITS: u16 = 0xfff0;

impl Endpoint {
    /// The value for this key.
    #[must_use]
    pub fn belonging_to(self, key: &EndpointKey) -> Self {
        let flags = self.flags & !KEY_BITS | key.number();
        Self { flags, ..self }
    }

    /// Whether a copied value is that of `key`. The kernel may give the memory of an entry to another key while a program
    /// reads it, and the packet would reach another container. Releases before this check have written 0.
    #[inline(always)]
    pub fn belongs_to(&self, key: &EndpointKey) -> bool {
        let number = self.flags & KEY_BITS;
        number == 0 || number == key.number()
    }
}

impl EndpointKey {
    #[inline(always)]
    fn number(&self) -> u16 {
        /// 2^64 divided by the golden ratio, which spreads neighbours (Knuth, 6.4).
        const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;
        let [first, second] = self.address.words;
        let sum = first.wrapping_mul(SPREAD) ^ second ^ u64::from(self.vni);
        (sum.wrapping_mul(SPREAD) >> 48) as u16 & KEY_BITS
    }

    /// The key of `address` in the network `vni`.
    #[inline(always)]
    pub const fn new(vni: u32, address: Address) -> Self {
        Self {
            address,
            vni,
            _reserved: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use zerocopy::FromZeros;

    use super::*;

    fn key(vni: u32, last: u8) -> EndpointKey {
        EndpointKey::new(vni, Address::from_v4([10, 0, 0, last]))
    }

    #[test]
    fn a_value_belongs_to_its_own_key_and_one_of_an_earlier_release_to_any() {
        let earlier = Endpoint {
            flags: ENDPOINT_REVERSE_NAT | ENDPOINT_ENCRYPTED,
            ..Endpoint::new_zeroed()
        };
        let value = earlier.belonging_to(&key(7, 2));

        assert_eq!(value.flags & !KEY_BITS, earlier.flags);
        assert!(value.belongs_to(&key(7, 2)));
        assert!(!value.belongs_to(&key(8, 2)) && !value.belongs_to(&key(7, 3)));
        assert!(earlier.belongs_to(&key(7, 2)) && earlier.belongs_to(&key(8, 2)));
    }

    #[test]
    fn neighbours_have_different_numbers() {
        let keys = (0..16).flat_map(|vni| (0..=255).map(move |last| key(4096 + vni, last)));
        let numbers: BTreeSet<u16> = keys.map(|key| key.number()).collect();

        assert!(numbers.len() > 2000, "{}", numbers.len());
    }
}
