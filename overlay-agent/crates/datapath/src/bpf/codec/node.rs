//! `NODE`: what the programs know of this node.

use overlay_common::node::{DIRECT_ALL, DIRECT_FOR_DSR, DIRECT_NONE, DIRECT_OPEN, Node};
use overlay_model::{DirectPath, NodeEntry, Vni};

use super::Codec;

impl Codec for NodeEntry {
    type Encoded = Node;

    fn encode(self) -> Node {
        Node {
            gateway_far: self.gateway_far,
            front_ipv4: self.front.map_or([0; 4], |front| front.octets()),
            ingress_vni: self.ingress.map_or(0, u32::from),
            gateway_mac: self.gateway_mac.encode(),
            _reserved: [0; 2],
            dns_ifindex: self.dns_ifindex,
            direct: self.direct.map(|direct| match direct {
                DirectPath::All => DIRECT_ALL,
                DirectPath::DirectReturn => DIRECT_FOR_DSR,
                DirectPath::Open => DIRECT_OPEN,
                DirectPath::None => DIRECT_NONE,
            }),
            xdp_redirect: self.may_redirect.into(),
            has_front: self.front.is_some().into(),
            gateway_near: self.gateway_near,
        }
    }

    fn decode(value: Node) -> Option<Self> {
        Some(Self {
            gateway_far: value.gateway_far,
            gateway_near: value.gateway_near,
            front: (value.has_front != 0).then(|| value.front_ipv4.into()),
            direct: value.direct.map(|direct| match direct {
                DIRECT_ALL => DirectPath::All,
                DIRECT_FOR_DSR => DirectPath::DirectReturn,
                DIRECT_NONE => DirectPath::None,
                _ => DirectPath::Open,
            }),
            dns_ifindex: value.dns_ifindex,
            may_redirect: value.xdp_redirect != 0,
            ingress: Vni::decode(value.ingress_vni),
            gateway_mac: Codec::decode(value.gateway_mac)?,
        })
    }
}
