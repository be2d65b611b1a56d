//! `ENDPOINT`: how each container of this node is reached. Its key, an address in a network, is also that of others.

use overlay_common::endpoint::{
    ENDPOINT_ENCRYPTED, ENDPOINT_PASSES_HOST_END, ENDPOINT_REVERSE_NAT, ENDPOINT_UNCHECKED,
    Endpoint, EndpointKey,
};
use overlay_model::{EndpointEntry, MacAddress, OverlayAddress};

use super::{Codec, flag, network_or_probes};

impl Codec for OverlayAddress {
    type Encoded = EndpointKey;

    fn encode(self) -> EndpointKey {
        EndpointKey::new(self.vni.into(), self.address.into())
    }

    fn decode(key: EndpointKey) -> Option<Self> {
        let place = Self {
            vni: network_or_probes(key.vni)?,
            address: key.address.into(),
        };
        (place.encode() == key).then_some(place)
    }
}

impl Codec for EndpointEntry {
    type Encoded = Endpoint;

    fn encode(self) -> Endpoint {
        Endpoint {
            ifindex: self.ifindex,
            mtu: self.mtu,
            mac: self.mac.0,
            flags: flag(self.balanced, ENDPOINT_REVERSE_NAT)
                | flag(self.is_encrypted, ENDPOINT_ENCRYPTED)
                | flag(self.is_unchecked, ENDPOINT_UNCHECKED)
                | flag(self.passes_host_end, ENDPOINT_PASSES_HOST_END),
        }
    }

    fn decode(value: Endpoint) -> Option<Self> {
        Some(Self {
            ifindex: value.ifindex,
            mac: MacAddress(value.mac),
            mtu: value.mtu,
            balanced: value.flags & ENDPOINT_REVERSE_NAT != 0,
            is_encrypted: value.flags & ENDPOINT_ENCRYPTED != 0,
            is_unchecked: value.flags & ENDPOINT_UNCHECKED != 0,
            passes_host_end: value.flags & ENDPOINT_PASSES_HOST_END != 0,
        })
    }
}
