//! `NETWORK`: what a node knows of a network.

use overlay_common::network::{
    NETWORK_ACCEPTS_LANES, NETWORK_ENCRYPTED, NETWORK_INTERNAL, NETWORK_WANTS_LANES, Network,
};
use overlay_model::{LaneUse, NetworkEntry};

use super::{Codec, flag};

impl Codec for NetworkEntry {
    type Encoded = Network;

    fn encode(self) -> Network {
        Network {
            gateway_ipv4: self.gateway_ipv4.encode(),
            gateway_ipv6: self.gateway_ipv6.encode(),
            mtu: self.mtu,
            flags: flag(self.is_internal, NETWORK_INTERNAL)
                | flag(self.is_encrypted, NETWORK_ENCRYPTED)
                | flag(self.lanes != LaneUse::Never, NETWORK_ACCEPTS_LANES)
                | flag(self.lanes == LaneUse::Always, NETWORK_WANTS_LANES),
        }
    }

    fn decode(value: Network) -> Option<Self> {
        Some(Self {
            gateway_ipv4: Codec::decode(value.gateway_ipv4)?,
            gateway_ipv6: Codec::decode(value.gateway_ipv6)?,
            mtu: value.mtu,
            is_internal: value.flags & NETWORK_INTERNAL != 0,
            is_encrypted: value.flags & NETWORK_ENCRYPTED != 0,
            lanes: match value.flags & (NETWORK_ACCEPTS_LANES | NETWORK_WANTS_LANES) {
                0 => LaneUse::Never,
                NETWORK_ACCEPTS_LANES => LaneUse::WithoutOffload,
                _ => LaneUse::Always,
            },
        })
    }
}
