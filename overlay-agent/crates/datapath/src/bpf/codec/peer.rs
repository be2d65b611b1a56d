//! `PEER` and `ARRIVAL`: how each peer is reached, and on which devices its packets are accepted.

use overlay_common::{
    encryption::UDP_OVERHEAD,
    peer::{
        ENCAP_DEVICE, ENCAP_GSO_BY_DEVICE, ENCAP_NATIVE, ENCAP_WITHOUT_OFFLOAD, Peer, PeerDeviceKey,
    },
};
use overlay_model::{Encap, PeerDevice, PeerEntry};

use super::Codec;

impl Codec for PeerEntry {
    type Encoded = Peer;

    fn encode(self) -> Peer {
        Peer {
            local: self.local.into(),
            remote: self.remote.into(),
            next_hop: self.next_hop.encode(),
            ifindex: self.ifindex,
            mtu: self.mtu,
            encap: match self.encap {
                Encap::Native if self.is_gso_by_device => ENCAP_GSO_BY_DEVICE,
                Encap::Native if self.lacks_offload => ENCAP_WITHOUT_OFFLOAD,
                Encap::Native => ENCAP_NATIVE,
                Encap::Device => ENCAP_DEVICE,
                Encap::Auto => 0,
            },
            before_esp: if self.is_esp_in_udp { UDP_OVERHEAD } else { 0 },
        }
    }

    /// A mode that is none reads as `Auto`, which is never written.
    fn decode(value: Peer) -> Option<Self> {
        Some(Self {
            local: value.local.into(),
            remote: value.remote.into(),
            next_hop: Codec::decode(value.next_hop)?,
            ifindex: value.ifindex,
            mtu: value.mtu,
            encap: match value.encap {
                ENCAP_NATIVE | ENCAP_GSO_BY_DEVICE | ENCAP_WITHOUT_OFFLOAD => Encap::Native,
                ENCAP_DEVICE => Encap::Device,
                _ => Encap::Auto,
            },
            is_esp_in_udp: value.before_esp != 0,
            is_gso_by_device: value.encap == ENCAP_GSO_BY_DEVICE,
            lacks_offload: value.encap == ENCAP_WITHOUT_OFFLOAD,
        })
    }
}

impl Codec for PeerDevice {
    type Encoded = PeerDeviceKey;

    fn encode(self) -> PeerDeviceKey {
        PeerDeviceKey::new(self.address.into(), self.ifindex)
    }

    fn decode(key: PeerDeviceKey) -> Option<Self> {
        let peer_device = Self {
            address: key.address.into(),
            ifindex: key.ifindex,
        };
        (peer_device.encode() == key).then_some(peer_device)
    }
}
