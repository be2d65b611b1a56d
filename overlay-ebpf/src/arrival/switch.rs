//! What the addresses of a frame say about its receivers and its sender.

use overlay_common::{
    address::{Address, derived_mac},
    network::{GATEWAY_MAC, Network},
    reason::Reason,
    switch::{GROUP_BROADCAST, mac_number},
};

use crate::{
    arrival::{
        admission,
        admission::{ETHERNET, Packet},
    },
    decision::socket::is_same,
    packet::{
        frame::{Bytes, Frame},
        header::{
            Arp, ETHERTYPE_ARP, ETHERTYPE_IPV4, Ethernet, Ipv4, Ipv6, NeighbourAdvertisement,
            NeighbourSolicitation, PROTOCOL_ICMPV6,
        },
    },
};

/// The [`mac_number`] of every gateway.
pub const GATEWAY: u64 = mac_number(&GATEWAY_MAC);

/// The groups that every host joins (RFC 1112, 4; RFC 4291, 2.7.1).
const ALL_HOSTS: Address = Address::from_v4([224, 0, 0, 1]);
const ALL_NODES: Address = Address::from_v6([0xff, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);

const PROTOCOL_IGMP: u8 = 2;
const PROTOCOL_HOP_BY_HOP: u8 = 0;

/// Offset of what follows an IPv6 header.
const BEHIND_IPV6: usize = ETHERNET + size_of::<Ipv6>();

/// The [`mac_number`] of the Ethernet destination at offset `AT`.
#[inline(always)]
pub fn receiver<B: Bytes, const AT: usize>(frame: &Frame<B>) -> Result<u64, Reason> {
    Ok(mac_number(&frame.header::<Ethernet>(AT)?.destination))
}

/// The [`mac_number`] of the Ethernet source.
#[inline(always)]
pub fn sender<B: Bytes>(frame: &Frame<B>) -> Result<u64, Reason> {
    Ok(mac_number(&frame.header::<Ethernet>(0)?.source))
}

/// Whether a [`mac_number`] stands for several hosts.
#[inline(always)]
pub fn is_group(mac: u64) -> bool {
    mac & 1 != 0
}

/// The [`mac_number`] that is derived from an address.
#[inline(always)]
pub fn derived(address: &Address) -> u64 {
    mac_number(&derived_mac(address))
}

/// The address from which an Ethernet address would be derived in a network, or `::`. Of an IPv6 address it only has
/// the end; the rest is taken from the gateway.
#[inline(always)]
pub fn origin(mac: u64, network: &Network) -> Address {
    if mac & 0xffff != GATEWAY & 0xffff {
        return Address::UNSPECIFIED;
    }
    let end = (mac >> 16) as u32;
    if !network.gateway_ipv4.is_unspecified() {
        return Address::from_v4(end.to_le_bytes());
    }
    let [first, second] = network.gateway_ipv6.words;
    let second = u64::from_le(second) & 0xffff_ffff | u64::from(end) << 32;
    Address {
        words: [first, second.to_le()],
    }
}

/// The [`mac_number`] from which the kernel makes this link-local address (RFC 4291, appendix A), or 0.
#[inline(always)]
pub fn mac_of_link_local(address: &Address) -> u64 {
    let identifier = u64::from_le(address.words[1]);
    if u64::from_le(address.words[0]) != 0x80fe || identifier >> 24 & 0xffff != 0xfeff {
        return 0;
    }
    (identifier & 0xff_ffff | identifier >> 40 << 24) ^ 2
}

/// The group that gets a multicast or broadcast packet.
#[inline(always)]
pub fn group_of(destination: &Address) -> Address {
    let is_for_all = is_same(destination, &ALL_HOSTS) || is_same(destination, &ALL_NODES);
    if is_for_all || !admission::is_multicast(destination) {
        GROUP_BROADCAST
    } else {
        *destination
    }
}

/// Whether a multicast packet says that its sender joins or leaves a group: IGMP, or MLD behind its router alert
/// (RFC 2710, 3; RFC 3810, 5).
#[inline(always)]
pub fn is_membership<B: Bytes>(frame: &Frame<B>, packet: &Packet) -> bool {
    if packet.is_v4 {
        return packet.protocol == PROTOCOL_IGMP;
    }
    let is_mld =
        |options: &[u8; 9]| options[0] == PROTOCOL_ICMPV6 && matches!(options[8], 130..=132 | 143);
    packet.protocol == PROTOCOL_HOP_BY_HOP && frame.header(BEHIND_IPV6).is_ok_and(is_mld)
}

/// The addresses that the sender of a frame uses as its own.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Sources {
    /// The IP source, or the sender of ARP.
    pub source: Address,
    /// The address that neighbours will look for at the frame's Ethernet source, or `::`.
    pub announced: Address,
}

/// Reads them from an IPv4, IPv6 or ARP frame.
#[inline(always)]
pub fn sources<B: Bytes>(frame: &Frame<B>) -> Result<Sources, Reason> {
    let ethertype = frame.header::<Ethernet>(0)?.ethertype;
    let (source, announced) = if ethertype == ETHERTYPE_ARP {
        let sender = Address::from_v4(frame.header::<Arp>(ETHERNET)?.sender);
        (sender, sender)
    } else if ethertype == ETHERTYPE_IPV4 {
        let source = Address::from_v4(frame.header::<Ipv4>(ETHERNET)?.source);
        (source, Address::UNSPECIFIED)
    } else {
        let ip = frame.header::<Ipv6>(ETHERNET)?;
        let source = Address::from_v6(ip.source);
        // A solicitation and an advertisement begin alike.
        match frame.header::<NeighbourSolicitation>(BEHIND_IPV6) {
            Ok(message) if ip.next_header == PROTOCOL_ICMPV6 => match message.kind {
                NeighbourSolicitation::TYPE => (source, source),
                NeighbourAdvertisement::TYPE => (source, Address::from_v6(message.target)),
                _ => (source, Address::UNSPECIFIED),
            },
            Ok(_) | Err(_) => (source, Address::UNSPECIFIED),
        }
    };
    Ok(Sources { source, announced })
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    fn address(text: &str) -> Address {
        text.parse::<IpAddr>().unwrap().into()
    }

    #[test]
    fn a_derived_address_leads_back_to_its_origin() {
        let mut network = Network {
            gateway_ipv4: address("10.1.0.1"),
            gateway_ipv6: address("fd00:1:0:0:7::1"),
            mtu: 1450,
            flags: 0,
        };
        let (v4, v6) = (address("10.1.2.3"), address("fd00:1::7:0:4:5"));

        assert_eq!(origin(derived(&v4), &network), v4);
        let other = mac_number(&[0x52, 0x54, 10, 1, 2, 3]);
        assert_eq!(origin(other, &network), Address::UNSPECIFIED);
        network.gateway_ipv4 = Address::UNSPECIFIED;
        assert_eq!(origin(derived(&v6), &network), v6);
    }

    #[test]
    fn a_link_local_address_has_its_ethernet_address_inside() {
        let mac = |text| mac_of_link_local(&address(text));

        assert_eq!(mac("fe80::42:aff:fe01:203"), derived(&address("10.1.2.3")));
        assert_eq!(mac("fe80::1"), 0);
        assert_eq!(mac("fd00::42:aff:fe01:203"), 0);
    }

    #[test]
    fn the_groups_of_all_hosts_are_broadcasts() {
        for all in ["224.0.0.1", "ff02::1", "255.255.255.255", "10.1.0.255"] {
            assert_eq!(group_of(&address(all)), GROUP_BROADCAST, "{all}");
        }
        for group in ["224.0.0.251", "ff02::fb"] {
            assert_eq!(group_of(&address(group)), address(group));
        }
    }
}
