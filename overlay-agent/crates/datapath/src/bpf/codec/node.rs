//! `NODE`: what the programs know of this node.

use overlay_common::node::Node;
use overlay_model::{NodeEntry, Vni};

use super::Codec;

impl Codec for NodeEntry {
    type Encoded = Node;

    fn encode(self) -> Node {
        Node {
            gateway_ifindex: self.gateway_ifindex,
            gateway_mtu: self.gateway_mtu,
            ingress_vni: self.ingress.map_or(0, u32::from),
            gateway_mac: self.gateway_mac.encode(),
            checks: self.checks.map(u8::from),
            dns_ifindex: self.dns_ifindex,
            _reserved_too: [0; 4],
            gateway_near: self.gateway_near,
        }
    }

    fn decode(value: Node) -> Option<Self> {
        Some(Self {
            gateway_ifindex: value.gateway_ifindex,
            gateway_near: value.gateway_near,
            gateway_mtu: value.gateway_mtu,
            checks: value.checks.map(|checks| checks != 0),
            dns_ifindex: value.dns_ifindex,
            ingress: Vni::decode(value.ingress_vni),
            gateway_mac: Codec::decode(value.gateway_mac)?,
        })
    }
}
