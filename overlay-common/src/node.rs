//! Properties of this node that may change while the programs run.

use crate::{
    address::{Address, Mac},
    shared::shared,
};

shared! {
    /// The only entry of `NODE`.
    pub struct Node [32] {
        /// The far end of the gateway's veth pair, which gets the clients that the host has forwarded; 0 if
        /// there is no gateway.
        pub gateway_far: u32,
        /// The IPv4 front address, if `has_front` is set.
        pub front_ipv4: [u8; 4],
        /// VNI of the `ingress` network, in which nodes forward packets of published ports; 0: none.
        pub ingress_vni: u32,
        /// Ethernet address of the gateway's near end.
        pub gateway_mac: Mac,
        pub _reserved: [u8; 2],
        /// The device into which containers' DNS queries are redirected: the host end of the pair to the DNS server's
        /// namespace; 0 if the server listens in the host's namespace only.
        pub dns_ifindex: u32,
        /// For IPv4 and for IPv6: one of the `DIRECT_` values.
        pub direct: [u8; 2],
        /// 1 if the devices that lead to peers send frames that XDP redirects to them, else 0.
        pub xdp_redirect: u8,
        /// 0 if the host keeps the addresses of 0.4.0, else 1.
        pub has_front: u8,
        /// The near end, through which the host sends packets to its containers; 0 if there is no gateway.
        pub gateway_near: u32,
    }
}

/// [`Node::direct`]: which clients of published ports skip the host's netfilter. All:
pub const DIRECT_ALL: u8 = 0;
/// Clients of ports with direct server return take the direct path, as do connections that take it already.
pub const DIRECT_FOR_DSR: u8 = 1;
/// Only connections that take the direct path already.
pub const DIRECT_OPEN: u8 = 2;
/// None.
pub const DIRECT_NONE: u8 = 3;

impl Node {
    #[inline(always)]
    pub const fn direct(&self, is_v4: bool) -> u8 {
        // An index would be a number whose range the verifier does not know.
        (u16::from_le_bytes(self.direct) >> if is_v4 { 0 } else { 8 }) as u8
    }
}

/// The source with which a node's own processes enter the routing mesh: the node's underlay address, or in the other family one
/// that is made of it. A task's node could not tell the connections of several nodes to 127.0.0.1 apart otherwise.
#[inline(always)]
pub const fn mesh_source(node: &Address, is_v4: bool) -> Address {
    if node.is_v4() == is_v4 {
        *node
    } else if is_v4 {
        let [_, b, c, d] = crate::service::client_hash(node).to_be_bytes();
        Address::from_v4([248, b, c, d])
    } else {
        let words = [Address::from_v6(DNS_IPV6).words[0], node.words[1]];
        Address { words }
    }
}

#[inline(always)]
pub const fn dns_address(is_v4: bool) -> Address {
    if is_v4 {
        Address::from_v4(DNS_IPV4)
    } else {
        Address::from_v6(DNS_IPV6)
    }
}

/// The address of the gateway's near end that stands for the gateways of all networks.
#[inline(always)]
pub const fn gateway_address(is_v4: bool) -> Address {
    if is_v4 {
        Address::from_v4([169, 254, 53, 52])
    } else {
        let mut bytes = DNS_IPV6;
        bytes[15] = 0x52;
        Address::from_v6(bytes)
    }
}

/// Where the agent serves DNS: an address of the gateway's near end, and of the DNS server's namespace.
pub const DNS_IPV4: [u8; 4] = [169, 254, 53, 53];
/// The same for IPv6: `fd6f:7665:726c:53::53`.
pub const DNS_IPV6: [u8; 16] = [
    0xfd, 0x6f, 0x76, 0x65, 0x72, 0x6c, 0, 0x53, 0, 0, 0, 0, 0, 0, 0, 0x53,
];
/// The port of DNS, in network byte order.
pub const DNS_PORT: [u8; 2] = [0, 53];

/// The DNS server in containers of Docker and other engines.
pub const ENGINE_DNS: [u8; 4] = [127, 0, 0, 11];

/// The port of [`ENGINE_DNS`] at which the agent listens in a container, in host byte order. Port 53 stays free for a
/// DNS server of the container. Servers avoid this one, because it is among the kernel's ephemeral ports.
pub const LOOPBACK_DNS_PORT: u16 = 47_053;

/// Where the agent listens if [`LOOPBACK_DNS_PORT`] is taken: Docker's resolver draws its own from the ephemeral ports.
/// This one is below them, and no service has it. It is not the first choice, because the manual names the other one.
pub const FALLBACK_DNS_PORT: u16 = 253;
