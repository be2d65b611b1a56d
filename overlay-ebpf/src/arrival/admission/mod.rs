//! Checks the source addresses of a container's packets, and classifies the packets.

use overlay_common::{
    address::Address,
    interface::{INTERFACE_UNCHECKED, Interface},
    reason::Reason,
};

use crate::packet::{
    frame::{Bytes, Frame},
    header::{
        Arp, ETHERTYPE_ARP, ETHERTYPE_IPV4, ETHERTYPE_IPV6, Ethernet, Ipv4, Ipv6,
        NeighbourAdvertisement, NeighbourSolicitation, PROTOCOL_ICMPV6,
    },
};

/// Length of an Ethernet header, bytes.
pub const ETHERNET: usize = 14;

/// What the programs need of an IP header.
#[derive(Clone, Copy, Debug, Eq, zerocopy::FromZeros, PartialEq)]
pub struct Packet {
    pub destination: Address,
    /// DSCP and ECN.
    pub class: u8,
    /// Whether the packet is IPv4.
    pub is_v4: bool,
    /// Whether routers must not fragment the packet; always so for IPv6.
    pub dont_fragment: bool,
    /// No fragment and no IP options: the transport header is at its usual offset.
    pub is_plain: bool,
    /// Transport protocol, or an IPv6 extension header.
    pub protocol: u8,
}

/// A frame that may be sent.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Admitted {
    /// "Who has this IPv4 address?"
    ArpRequest {
        /// The address asked for.
        target: Address,
    },
    /// "Who has this IPv6 address?"
    NeighbourSolicitation {
        /// The address asked for.
        target: Address,
    },
    /// "This address is here", by ARP or neighbour discovery.
    Announcement,
    /// A packet for a multicast group, or a broadcast.
    Group(Packet),
    /// Anything else that may be sent.
    Packet(Packet),
}

/// Whether a container may only send from its own addresses.
#[inline(always)]
pub fn is_checked(interface: &Interface) -> bool {
    interface.flags & INTERFACE_UNCHECKED == 0
}

/// Checks and classifies a frame from a container. If it is not [checked](is_checked), the caller makes sure that its
/// sources are nobody else's.
#[inline(always)]
pub fn admit<B: Bytes>(frame: &Frame<B>, interface: &Interface) -> Result<Admitted, Reason> {
    let ethernet = frame.header::<Ethernet>(0)?;
    if ethernet.source != interface.mac && is_checked(interface) {
        return Err(Reason::SpoofedMac);
    }
    match ethernet.ethertype {
        ETHERTYPE_IPV4 => admit_ipv4(frame, interface),
        ETHERTYPE_IPV6 => admit_ipv6(frame, interface),
        ETHERTYPE_ARP => admit_arp(frame, interface),
        _ => Err(Reason::UnsupportedProtocol),
    }
}

#[inline(always)]
fn admit_ipv4<B: Bytes>(frame: &Frame<B>, interface: &Interface) -> Result<Admitted, Reason> {
    let packet = ipv4(frame, ETHERNET)?;
    let source = Address::from_v4(frame.header::<Ipv4>(ETHERNET)?.source);
    if source != interface.ipv4 && is_checked(interface) {
        return Err(Reason::SpoofedAddress);
    }
    if is_multicast(&packet.destination) || frame.header::<Ethernet>(0)?.is_multicast() {
        return Ok(Admitted::Group(packet));
    }
    Ok(Admitted::Packet(packet))
}

#[inline(always)]
fn admit_ipv6<B: Bytes>(frame: &Frame<B>, interface: &Interface) -> Result<Admitted, Reason> {
    let packet = ipv6(frame, ETHERNET)?;
    let source = Address::from_v6(frame.header::<Ipv6>(ETHERNET)?.source);
    let has_no_source = source.is_unspecified();
    if source != interface.ipv6
        && !is_link_local(&source)
        && !has_no_source
        && is_checked(interface)
    {
        return Err(Reason::SpoofedAddress);
    }
    if packet.protocol == PROTOCOL_ICMPV6 {
        let kind = *frame.header::<u8>(ETHERNET + size_of::<Ipv6>())?;
        if kind == NeighbourSolicitation::TYPE {
            return solicitation(frame, interface, has_no_source);
        }
        if kind == NeighbourAdvertisement::TYPE && !is_checked(interface) {
            return Ok(Admitted::Announcement);
        }
        if kind == ROUTER_SOLICITATION
            || kind == NeighbourAdvertisement::TYPE && advertises_itself(frame, interface)
        {
            return Err(Reason::Housekeeping);
        }
        if is_neighbour_discovery(kind) {
            return Err(Reason::NeighbourIgnored);
        }
    }
    if is_multicast(&packet.destination) || frame.header::<Ethernet>(0)?.is_multicast() {
        return Ok(Admitted::Group(packet));
    }
    if has_no_source {
        return Err(Reason::SpoofedAddress);
    }
    Ok(Admitted::Packet(packet))
}

/// The `ICMPv6` type.
pub const ROUTER_SOLICITATION: u8 = 133;

#[inline(always)]
fn advertises_itself<B: Bytes>(frame: &Frame<B>, interface: &Interface) -> bool {
    // Without its option, an advertisement has the layout of a solicitation.
    let message = frame.header::<NeighbourSolicitation>(ETHERNET + size_of::<Ipv6>());
    message.is_ok_and(|it| Address::from_v6(it.target) == interface.ipv6)
}

#[inline(always)]
fn solicitation<B: Bytes>(
    frame: &Frame<B>,
    interface: &Interface,
    has_no_source: bool,
) -> Result<Admitted, Reason> {
    let request = frame.header::<NeighbourSolicitation>(ETHERNET + size_of::<Ipv6>())?;
    let target = Address::from_v6(request.target);
    // RFC 4861, 7.1.1: a hop limit below 255 shows that it came through a router.
    if frame.header::<Ipv6>(ETHERNET)?.hop_limit != 255 || request.code != 0 {
        return Err(Reason::Malformed);
    }
    // The data plane does not manage link-local addresses, so duplicate-address detection must find them free.
    if target == interface.ipv6 || (has_no_source && is_link_local(&target)) {
        return Err(Reason::Housekeeping);
    }
    Ok(Admitted::NeighbourSolicitation { target })
}

#[inline(always)]
fn admit_arp<B: Bytes>(frame: &Frame<B>, interface: &Interface) -> Result<Admitted, Reason> {
    let arp = frame.header::<Arp>(ETHERNET)?;
    if !arp.is_ipv4_over_ethernet() {
        return Err(Reason::UnsupportedProtocol);
    }
    if arp.sender_mac != frame.header::<Ethernet>(0)?.source {
        return Err(Reason::SpoofedMac);
    }
    let sender = Address::from_v4(arp.sender);
    if is_checked(interface) {
        if sender != interface.ipv4 && arp.sender != [0; 4] {
            return Err(Reason::SpoofedAddress);
        }
    } else if arp.is_announcement() {
        return Ok(Admitted::Announcement);
    }
    if arp.operation != Arp::REQUEST {
        return Err(Reason::ArpIgnored);
    }
    let target = Address::from_v4(arp.target);
    if target == interface.ipv4 {
        return Err(Reason::Housekeeping);
    }
    Ok(Admitted::ArpRequest { target })
}

/// Reads an IPv4 header.
#[inline(always)]
pub fn ipv4<B: Bytes>(frame: &Frame<B>, at: usize) -> Result<Packet, Reason> {
    let ip = frame.header::<Ipv4>(at)?;
    if ip.version_ihl >> 4 != 4 || ip.header_length() < 20 {
        return Err(Reason::Malformed);
    }
    Ok(Packet {
        destination: Address::from_v4(ip.destination),
        class: ip.tos,
        is_v4: true,
        dont_fragment: ip.flags_offset.get() & Ipv4::DONT_FRAGMENT != 0,
        is_plain: ip.version_ihl == Ipv4::VERSION_IHL && !ip.is_fragment(),
        protocol: ip.protocol,
    })
}

/// Reads an IPv6 header.
#[inline(always)]
pub fn ipv6<B: Bytes>(frame: &Frame<B>, at: usize) -> Result<Packet, Reason> {
    let ip = frame.header::<Ipv6>(at)?;
    if ip.version_class_label.get() >> 28 != 6 {
        return Err(Reason::Malformed);
    }
    Ok(Packet {
        destination: Address::from_v6(ip.destination),
        class: ip.traffic_class(),
        is_v4: false,
        dont_fragment: true,
        is_plain: true,
        protocol: ip.next_header,
    })
}

/// Multicast of either family, and IPv4's limited broadcast.
#[inline(always)]
pub fn is_multicast(address: &Address) -> bool {
    if address.is_v4() {
        let [first, ..] = address.last_four();
        first & 0xf0 == 0xe0 || address.last_four() == [0xff; 4]
    } else {
        address.bytes()[0] == 0xff
    }
}

#[inline(always)]
fn is_link_local(address: &Address) -> bool {
    address.bytes()[0] == 0xfe && address.bytes()[1] & 0xc0 == 0x80
}

/// Router and neighbour discovery (RFC 4861, 4): types 133 to 137.
#[inline(always)]
pub(crate) fn is_neighbour_discovery(kind: u8) -> bool {
    (133..=137).contains(&kind)
}

#[cfg(test)]
mod tests;
