//! `INTERFACE`: the source addresses that each container of this node may use.

use overlay_common::interface::{
    INTERFACE_DOCKER_GATEWAY, INTERFACE_ENCRYPTED, INTERFACE_POLICY, INTERFACE_PRESUMED_ROUTER,
    INTERFACE_SHORTCUT, INTERFACE_UNCHECKED, Interface,
};
use overlay_model::{InterfaceEntry, MacAddress};

use super::{Codec, flag, network_or_probes};

impl Codec for InterfaceEntry {
    type Encoded = Interface;

    fn encode(self) -> Interface {
        Interface {
            vni: self.vni.into(),
            ipv4: self.ipv4.encode(),
            ipv6: self.ipv6.encode(),
            transit_ipv4: self.transit_ipv4.encode(),
            transit_ipv6: self.transit_ipv6.encode(),
            mac: self.mac.0,
            flags: flag(self.is_encrypted, INTERFACE_ENCRYPTED)
                | flag(self.is_unchecked, INTERFACE_UNCHECKED)
                | flag(self.is_presumed_router, INTERFACE_PRESUMED_ROUTER)
                | flag(self.has_policy, INTERFACE_POLICY)
                | flag(self.has_shortcut, INTERFACE_SHORTCUT)
                | flag(self.has_docker_gateway, INTERFACE_DOCKER_GATEWAY),
            gateway_ipv4: self.gateway.map_or([0; 4], |gateway| gateway.octets()),
        }
    }

    fn decode(value: Interface) -> Option<Self> {
        Some(Self {
            vni: network_or_probes(value.vni)?,
            ipv4: Codec::decode(value.ipv4)?,
            ipv6: Codec::decode(value.ipv6)?,
            mac: MacAddress(value.mac),
            transit_ipv4: Codec::decode(value.transit_ipv4)?,
            transit_ipv6: Codec::decode(value.transit_ipv6)?,
            gateway: (value.gateway_ipv4 != [0; 4]).then(|| value.gateway_ipv4.into()),
            is_encrypted: value.flags & INTERFACE_ENCRYPTED != 0,
            is_unchecked: value.flags & INTERFACE_UNCHECKED != 0,
            is_presumed_router: value.flags & INTERFACE_PRESUMED_ROUTER != 0,
            has_policy: value.flags & INTERFACE_POLICY != 0,
            has_shortcut: value.flags & INTERFACE_SHORTCUT != 0,
            has_docker_gateway: value.flags & INTERFACE_DOCKER_GATEWAY != 0,
        })
    }
}
