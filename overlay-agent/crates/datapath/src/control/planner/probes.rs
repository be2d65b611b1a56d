//! The network in which the agents test the paths between their nodes. Each node has a plain and an encrypted endpoint there.
//! The programs treat them as containers.

use std::net::{IpAddr, Ipv4Addr};

use overlay_common::network::GATEWAY_MAC;
use overlay_model::{EndpointEntry, InterfaceEntry, MacAddress, OverlayAddress, Vni};

use crate::control::Row;

/// The length of the prefix that all plain endpoints share, and all encrypted ones.
pub const PREFIX_LENGTH: u8 = 3;

/// The MTU of the interfaces. The probes choose their sizes.
pub const MTU: u32 = 65_535;

/// The programs deliver a frame for this address to whoever has its IP destination.
pub const NEXT_HOP: MacAddress = MacAddress(GATEWAY_MAC);

/// An endpoint of this node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ProbeEndpoint {
    /// The host end of its pair.
    pub ifindex: u32,
    pub address: Ipv4Addr,
    pub is_encrypted: bool,
}

/// The address of an endpoint of the node with this underlay address. It never appears outside of VXLAN. Nodes of one
/// subnet get different ones, and any other two nearly always do.
pub fn address(node: IpAddr, is_encrypted: bool) -> Ipv4Addr {
    let bits = match node {
        IpAddr::V4(v4) => u128::from(v4.to_bits()),
        IpAddr::V6(v6) => v6.to_bits(),
    };
    let words = [96, 64, 32, 0].map(|shift| (bits >> shift) as u32);
    let hash = (words.into_iter()).fold(0_u32, |hash, word| {
        hash.wrapping_mul(0x9e37_79b1).wrapping_add(word)
    });
    let prefix = (1 + u32::from(is_encrypted)) << (32 - PREFIX_LENGTH);
    Ipv4Addr::from_bits(prefix | hash & (u32::MAX >> PREFIX_LENGTH))
}

impl ProbeEndpoint {
    pub fn rows(self) -> [Row; 2] {
        let (vni, address) = (Vni::PROBES, IpAddr::V4(self.address));
        let mac = MacAddress::derived(address);
        let interface = InterfaceEntry {
            vni,
            ipv4: Some(address),
            ipv6: None,
            mac,
            transit_ipv4: None,
            transit_ipv6: None,
            is_unchecked: false,
            is_encrypted: self.is_encrypted,
            gateway: None,
            has_policy: false,
            has_shortcut: false,
            has_docker_gateway: false,
            is_presumed_router: false,
        };
        let endpoint = EndpointEntry {
            ifindex: self.ifindex,
            mac,
            mtu: MTU,
            balanced: false,
            is_unchecked: false,
            passes_host_end: false,
            is_encrypted: self.is_encrypted,
        };
        [
            Row::Interface(self.ifindex, interface),
            Row::Endpoint(OverlayAddress { vni, address }, endpoint),
        ]
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_nodes_of_usual_clusters_have_different_addresses() {
        let nodes = (0..32).flat_map(|rack| {
            (1..32).flat_map(move |host| {
                [
                    IpAddr::from([10, 0, rack, host]),
                    IpAddr::from([0x2001, 0xdb8, 0, rack.into(), 0, 0, 0, host.into()]),
                ]
            })
        });

        let addresses = nodes.flat_map(|node| [address(node, false), address(node, true)]);

        assert_eq!(addresses.collect::<BTreeSet<_>>().len(), 32 * 31 * 4);
    }
}
