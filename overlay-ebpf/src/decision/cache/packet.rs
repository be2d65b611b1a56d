//! Reads what the cache needs of a packet. It only takes TCP and UDP without fragments, options or extension headers.

use overlay_common::{
    address::{Address, Mac},
    flow::FlowKey,
    switch::mac_number,
};
use zerocopy::{FromZeros, IntoBytes as _};

use crate::{
    arrival::{admission::ETHERNET, underlay::INNER_V4},
    packet::{
        frame::{Bytes, Frame},
        header::{
            ETHERTYPE_IPV4, ETHERTYPE_IPV6, Ethernet, Ipv4, Ipv6, PROTOCOL_TCP, PROTOCOL_UDP, Tcp,
            Udp,
        },
        transport::{FragmentKind, Transport},
    },
};

/// Everything of a packet that a decision may depend on, but for its length and TCP's flags.
#[repr(C)]
#[derive(Clone, Copy, Debug, Eq, FromZeros, PartialEq)]
pub struct Key {
    /// Its scope has the VNI of the outer headers, or 0.
    pub flow: FlowKey,
    /// The outer source, or `::`.
    pub peer: Address,
    /// The first and the last eight bytes of the inner Ethernet header.
    pub ethernet: [u64; 2],
    /// The device that has received it.
    pub ifindex: u32,
    /// The number of the peer that has encrypted it, or 0.
    pub sender: u32,
    /// Bytes of outer headers, or 0.
    pub outer_length: u8,
    pub is_v4: bool,
}

/// A packet as the cache sees it.
#[repr(C)]
#[derive(Clone, Copy, Debug, Eq, FromZeros, PartialEq)]
pub struct ParsedHeaders {
    pub key: Key,
    /// Of the layer-3 packet, or of the segments of a GSO packet; bytes.
    pub length: u32,
    /// Of the whole frame without outer headers, bytes.
    pub frame_length: u32,
    /// DSCP and ECN.
    pub class: u8,
    pub hops: u8,
    /// 0 for UDP.
    pub tcp_flags: u8,
}

/// What is known of a packet before its inner headers are read.
#[derive(Clone, Copy, Debug)]
pub struct Arrival {
    /// Of the whole packet, bytes.
    pub length: u32,
    /// Payload bytes of each segment of a GSO packet, or 0.
    pub gso_size: u32,
    pub ifindex: u32,
    /// The outer source, or `::`.
    pub peer: Address,
    /// That of the outer headers, or 0.
    pub vni: u32,
    /// See [`Key::sender`].
    pub sender: u32,
}

impl Key {
    /// Whether all but the ports is the same. What is constant in `other` is not compared.
    #[inline(always)]
    pub(super) fn has_ends_of(&self, other: &Self) -> bool {
        // The Ethernet type and the outer length tell the families.
        let is_same = |one: &Address, other: &Address, is_v4: bool| {
            one.words[1] == other.words[1] && (is_v4 || one.words[0] == other.words[0])
        };
        let is_outer_v4 = usize::from(other.outer_length) == INNER_V4;
        is_same(&self.flow.destination, &other.flow.destination, other.is_v4)
            && is_same(&self.flow.source, &other.flow.source, other.is_v4)
            && self.has_ethernet_of(other)
            && self.flow.scope == other.flow.scope
            && self.ifindex == other.ifindex
            && self.outer_length == other.outer_length
            && (other.outer_length == 0
                || self.sender == other.sender && is_same(&self.peer, &other.peer, is_outer_v4))
    }

    #[inline(always)]
    pub(super) fn has_ethernet_of(&self, other: &Self) -> bool {
        self.ethernet[0] == other.ethernet[0] && self.ethernet[1] == other.ethernet[1]
    }

    #[inline(always)]
    pub(super) fn write_ethernet(&self, header: &mut Ethernet) {
        let bytes = header.as_mut_bytes();
        bytes[..8].copy_from_slice(&self.ethernet[0].to_ne_bytes());
        bytes[ETHERNET - 8..].copy_from_slice(&self.ethernet[1].to_ne_bytes());
    }

    /// Whether the packet's frame has these Ethernet addresses.
    #[inline(always)]
    pub fn is_between(&self, sender: &Mac, receiver: &Mac) -> bool {
        let is_start = |word: &u64, mac| {
            word.as_bytes().first_chunk().map(mac_number) == Some(mac_number(mac))
        };
        is_start(&self.ethernet[0], receiver) && is_start(&self.ethernet[1], sender)
    }

    /// The packet's transport header, once the outer headers are removed.
    #[inline(always)]
    pub fn transport(&self) -> Transport {
        let ip = if self.is_v4 {
            size_of::<Ipv4>()
        } else {
            size_of::<Ipv6>()
        };
        Transport {
            at: (ETHERNET + ip) as u32,
            identification: [0; 4],
            protocol: self.protocol(),
            fragment: FragmentKind::Whole,
            is_v4: self.is_v4,
        }
    }

    #[inline(always)]
    pub fn protocol(&self) -> u8 {
        (self.flow.scope >> 24) as u8
    }
}

/// Both ports as one word.
#[inline(always)]
pub fn ports(flow: &FlowKey) -> u32 {
    let ([a, b], [c, d]) = (flow.source_port, flow.destination_port);
    u32::from_ne_bytes([a, b, c, d])
}

/// Calls `look` with the source, the protocol and the UDP header or the start of TCP's. `None` for other packets.
#[inline(always)]
pub fn peek_ports<B: Bytes, T>(
    frame: &Frame<B>,
    look: impl Fn(Address, u8, &Udp) -> T,
) -> Option<T> {
    let ethertype = frame.header::<Ethernet>(0).ok()?.ethertype;
    if ethertype == ETHERTYPE_IPV4 {
        let ports = frame.header(ETHERNET + size_of::<Ipv4>()).ok()?;
        let ip = frame.header::<Ipv4>(ETHERNET).ok()?;
        (is_plain(ip) && has_ports(ip.protocol))
            .then(|| look(Address::from_v4(ip.source), ip.protocol, ports))
    } else if ethertype == ETHERTYPE_IPV6 {
        let ports = frame.header(ETHERNET + size_of::<Ipv6>()).ok()?;
        let ip = frame.header::<Ipv6>(ETHERNET).ok()?;
        has_ports(ip.next_header).then(|| look(Address::from_v6(ip.source), ip.next_header, ports))
    } else {
        None
    }
}

/// Reads the frame of one family behind `AT` bytes of outer headers. `None` if the cache does not take it.
#[inline(always)]
pub fn read<B: Bytes, const AT: usize, const IS_V4: bool>(
    frame: &Frame<B>,
    arrival: &Arrival,
) -> Option<ParsedHeaders> {
    let ip_at = AT + ETHERNET;
    let ip_length = if IS_V4 {
        size_of::<Ipv4>()
    } else {
        size_of::<Ipv6>()
    };
    let udp = frame.header::<Udp>(ip_at + ip_length).ok()?;
    let ethernet = frame.header::<Ethernet>(AT).ok()?;
    let (source, destination, protocol, class, hops) = if IS_V4 {
        let ip = frame.header::<Ipv4>(ip_at).ok()?;
        if ethernet.ethertype != ETHERTYPE_IPV4 || !is_plain(ip) {
            return None;
        }
        let [source, destination] = [ip.source, ip.destination].map(Address::from_v4);
        (source, destination, ip.protocol, ip.tos, ip.ttl)
    } else {
        let ip = frame.header::<Ipv6>(ip_at).ok()?;
        if ethernet.ethertype != ETHERTYPE_IPV6 || ip.version_class_label.get() >> 28 != 6 {
            return None;
        }
        let (source, destination) = (
            Address::from_v6(ip.source),
            Address::from_v6(ip.destination),
        );
        (
            source,
            destination,
            ip.next_header,
            ip.traffic_class(),
            ip.hop_limit,
        )
    };
    let (transport_length, flags) = read_transport(frame, ip_at + ip_length, protocol)?;
    let frame_length = arrival.length - AT as u32;
    let word = |bytes: Option<&[u8; 8]>| bytes.map_or(0, |bytes| u64::from_ne_bytes(*bytes));
    let ethernet = ethernet.as_bytes();
    Some(ParsedHeaders {
        key: Key {
            flow: FlowKey {
                source,
                destination,
                source_port: udp.source.to_bytes(),
                destination_port: udp.destination.to_bytes(),
                scope: FlowKey::scope(0, protocol) | arrival.vni,
            },
            peer: arrival.peer,
            ethernet: [word(ethernet.first_chunk()), word(ethernet.last_chunk())],
            ifindex: arrival.ifindex,
            sender: arrival.sender,
            outer_length: AT as u8,
            is_v4: IS_V4,
        },
        length: match arrival.gso_size {
            0 => frame_length - ETHERNET as u32,
            payload => ip_length as u32 + transport_length + payload,
        },
        frame_length,
        class,
        hops,
        tcp_flags: flags,
    })
}

/// The length of the header in bytes, and [`ParsedHeaders::tcp_flags`].
#[inline(always)]
fn read_transport<B: Bytes>(frame: &Frame<B>, at: usize, protocol: u8) -> Option<(u32, u8)> {
    if protocol == PROTOCOL_UDP {
        return Some((size_of::<Udp>() as u32, 0));
    }
    let tcp = frame
        .header::<Tcp>(at)
        .ok()
        .filter(|_| protocol == PROTOCOL_TCP)?;
    let [offset, flags] = tcp.offset_flags.to_bytes();
    Some((u32::from(offset >> 4) * 4, flags))
}

#[inline(always)]
fn is_plain(ip: &Ipv4) -> bool {
    ip.version_ihl == Ipv4::VERSION_IHL && !ip.is_fragment()
}

#[inline(always)]
fn has_ports(protocol: u8) -> bool {
    protocol == PROTOCOL_TCP || protocol == PROTOCOL_UDP
}
