//! The packets that the data plane creates itself: whole frames back to the sender of a packet. They are written in
//! place, because the stack of a program is too small for them.

pub mod refusal;
pub mod time_exceeded;
pub mod too_big;

use overlay_common::address::Mac;
use zerocopy::{
    IntoBytes,
    network_endian::{U16, U32},
};

use crate::packet::{
    checksum::Checksum,
    copy::copy,
    header::{
        Arp, DestinationUnreachable, ETHERTYPE_ARP, ETHERTYPE_IPV6, Ethernet, Ipv4, Ipv6,
        LinkLayerOption, NeighbourAdvertisement, PROTOCOL_ICMP, PROTOCOL_ICMPV6, PacketTooBig,
        headers,
    },
};

/// All nodes on the link (RFC 4291, 2.7.1).
const ALL_NODES: [u8; 16] = [0xff, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];
const ALL_NODES_MAC: Mac = [0x33, 0x33, 0, 0, 0, 1];

headers! {
    /// An ARP reply in its frame.
    pub struct ArpFrame [42] {
        /// To the sender of the request.
        pub ethernet: Ethernet,
        pub message: Arp,
    }

    /// A neighbour advertisement in its frame.
    pub struct NeighbourFrame [86] {
        /// To the sender of the request.
        pub ethernet: Ethernet,
        pub message: NeighbourAdvertisement,
    }
}

/// Responds to an ARP request: `mac` has the target.
#[inline(always)]
pub fn arp(request: &Arp, mac: Mac, answer: &mut ArpFrame) {
    copy(&request.sender_mac, &mut answer.ethernet.destination);
    answer.ethernet.source = mac;
    answer.ethernet.ethertype = ETHERTYPE_ARP;
    let message = &mut answer.message;
    copy(request, message);
    message.operation = Arp::REPLY;
    (message.sender_mac, message.sender) = (mac, request.target);
    copy(&request.sender_mac, &mut message.target_mac);
    message.target = request.sender;
}

/// Responds to a neighbour solicitation: `mac` has the target. If the sender has no address (`::`), the reply goes to
/// all nodes (RFC 4861, 7.2.4).
#[inline(always)]
pub fn neighbour(
    sender: &Ethernet,
    ip: &Ipv6,
    target: [u8; 16],
    mac: Mac,
    answer: &mut NeighbourFrame,
) {
    answer.ethernet.source = mac;
    answer.ethernet.ethertype = ETHERTYPE_IPV6;
    let solicited = if ip.source == [0; 16] {
        answer.ethernet.destination = ALL_NODES_MAC;
        write_ipv6(
            &target,
            &ALL_NODES,
            32,
            PROTOCOL_ICMPV6,
            &mut answer.message.ip,
        );
        0
    } else {
        copy(&sender.source, &mut answer.ethernet.destination);
        write_ipv6(
            &target,
            &ip.source,
            32,
            PROTOCOL_ICMPV6,
            &mut answer.message.ip,
        );
        NeighbourAdvertisement::SOLICITED
    };
    let message = &mut answer.message;
    message.kind = NeighbourAdvertisement::TYPE;
    message.code = 0;
    message.checksum = U16::ZERO;
    message.flags = U32::new(solicited | NeighbourAdvertisement::OVERRIDE);
    message.target = target;
    message.option = LinkLayerOption {
        kind: 2,
        length: 1,
        mac,
    };
    message.checksum = U16::new(icmpv6(&message.ip).over(&message.as_bytes()[40..]).finish());
}

/// Tells the sender of an IPv4 packet without options that the MTU is `mtu` bytes.
#[inline(always)]
pub fn fragmentation_needed(
    ethernet: &Ethernet,
    ip: &Ipv4,
    start: &[u8; 8],
    mtu: u16,
    answer: &mut DestinationUnreachable,
) {
    error_v4(ethernet, ip, start, [3, 4], mtu, answer);
}

/// Tells the sender of an IPv6 packet that the MTU is `mtu` bytes.
#[inline(always)]
pub fn packet_too_big(
    ethernet: &Ethernet,
    ip: &Ipv6,
    start: &[u8; 8],
    mtu: u32,
    answer: &mut PacketTooBig,
) {
    error_v6(ethernet, ip, start, [2, 0], mtu, answer);
}

/// An ICMP error about an IPv4 packet without options. Its source is the packet's destination, because a segment has
/// no router that could send it.
#[inline(always)]
pub(crate) fn error_v4(
    ethernet: &Ethernet,
    ip: &Ipv4,
    start: &[u8; 8],
    kind_code: [u8; 2],
    mtu: u16,
    answer: &mut DestinationUnreachable,
) {
    reply_ethernet(ethernet, &mut answer.ethernet);
    write_ipv4(ip, 56, PROTOCOL_ICMP, &mut answer.ip);
    [answer.kind, answer.code] = kind_code;
    answer.checksum = U16::ZERO;
    answer.unused = U16::ZERO;
    answer.mtu = U16::new(mtu);
    answer.original = *ip;
    answer.original_start = *start;
    answer.checksum = U16::new(Checksum::default().over(&answer.as_bytes()[34..]).finish());
}

/// An ICMP error about an IPv6 packet.
#[inline(always)]
pub(crate) fn error_v6(
    ethernet: &Ethernet,
    ip: &Ipv6,
    start: &[u8; 8],
    kind_code: [u8; 2],
    mtu: u32,
    answer: &mut PacketTooBig,
) {
    reply_ethernet(ethernet, &mut answer.ethernet);
    write_ipv6(
        &ip.destination,
        &ip.source,
        56,
        PROTOCOL_ICMPV6,
        &mut answer.ip,
    );
    [answer.kind, answer.code] = kind_code;
    answer.checksum = U16::ZERO;
    answer.mtu = U32::new(mtu);
    answer.original = *ip;
    answer.original_start = *start;
    answer.checksum = U16::new(icmpv6(&answer.ip).over(&answer.as_bytes()[54..]).finish());
}

#[inline(always)]
pub(crate) fn reply_ethernet(ethernet: &Ethernet, answer: &mut Ethernet) {
    copy(&ethernet.source, &mut answer.destination);
    copy(&ethernet.destination, &mut answer.source);
    answer.ethertype = ethernet.ethertype;
}

/// Writes the header of a reply to an IPv4 packet. `length`: of the whole reply, bytes.
#[inline(always)]
pub(crate) fn write_ipv4(ip: &Ipv4, length: u16, protocol: u8, answer: &mut Ipv4) {
    *answer = Ipv4 {
        version_ihl: Ipv4::VERSION_IHL,
        tos: 0,
        total_length: U16::new(length),
        identification: U16::ZERO,
        flags_offset: U16::new(Ipv4::DONT_FRAGMENT),
        ttl: 64,
        protocol,
        checksum: U16::ZERO,
        source: ip.destination,
        destination: ip.source,
    };
    answer.checksum = U16::new(Checksum::default().over(answer.as_bytes()).finish());
}

#[inline(always)]
pub(crate) fn write_ipv6(
    source: &[u8; 16],
    destination: &[u8; 16],
    payload_length: u16,
    next_header: u8,
    ip: &mut Ipv6,
) {
    ip.version_class_label = U32::new(6 << 28);
    ip.payload_length = U16::new(payload_length);
    ip.next_header = next_header;
    ip.hop_limit = 255;
    copy(source, &mut ip.source);
    copy(destination, &mut ip.destination);
}

/// The sum over the pseudo-header (RFC 8200, 8.1).
#[inline(always)]
fn icmpv6(ip: &Ipv6) -> Checksum {
    Checksum::default()
        .over(&ip.source)
        .over(&ip.destination)
        .add_word(ip.payload_length.get())
        .add_word(u16::from(PROTOCOL_ICMPV6))
}

#[cfg(test)]
mod tests {
    use zerocopy::FromZeros;

    use super::*;
    use crate::packet::header::ETHERTYPE_IPV4;

    fn ipv6(source: [u8; 16], destination: [u8; 16], payload_length: u16) -> Ipv6 {
        let mut ip = Ipv6::new_zeroed();
        write_ipv6(
            &source,
            &destination,
            payload_length,
            PROTOCOL_ICMPV6,
            &mut ip,
        );
        ip
    }

    const SENDER: Mac = [2, 0x42, 10, 0, 0, 1];
    const TARGET: Mac = [2, 0x42, 10, 0, 0, 2];

    fn sender() -> Ethernet {
        Ethernet {
            destination: TARGET,
            source: SENDER,
            ethertype: ETHERTYPE_IPV6,
        }
    }

    #[test]
    fn an_arp_reply_swaps_the_two_and_says_where_the_target_is() {
        let request = Arp {
            hardware: U16::new(1),
            protocol: ETHERTYPE_IPV4,
            lengths: [6, 4],
            operation: Arp::REQUEST,
            sender_mac: SENDER,
            sender: [10, 0, 0, 1],
            target_mac: [0; 6],
            target: [10, 0, 0, 2],
        };

        let mut answer = ArpFrame::new_zeroed();
        arp(&request, TARGET, &mut answer);

        assert_eq!(answer.ethernet.destination, SENDER);
        assert_eq!(answer.ethernet.source, TARGET);
        assert_eq!(answer.message.operation, Arp::REPLY);
        assert_eq!(
            (answer.message.sender_mac, answer.message.sender),
            (TARGET, [10, 0, 0, 2])
        );
        assert_eq!(
            (answer.message.target_mac, answer.message.target),
            (SENDER, [10, 0, 0, 1])
        );
    }

    #[test]
    fn a_neighbour_advertisement_has_a_right_checksum_and_goes_to_the_sender() {
        let target = [0xfd; 16];
        let request = ipv6([0xfc; 16], ALL_NODES, 32);

        let mut answer = NeighbourFrame::new_zeroed();
        neighbour(&sender(), &request, target, TARGET, &mut answer);

        assert_eq!(
            icmpv6(&answer.message.ip)
                .over(&answer.as_bytes()[54..])
                .finish(),
            0
        );
        assert_eq!(answer.message.ip.destination, [0xfc; 16]);
        assert_eq!(answer.ethernet.destination, SENDER);
        assert_eq!(answer.message.flags.get(), 0x6000_0000);
        assert_eq!(answer.message.option.mac, TARGET);
    }

    #[test]
    fn a_sender_without_an_address_is_answered_through_all_nodes() {
        let request = ipv6([0; 16], ALL_NODES, 24);

        let mut answer = NeighbourFrame::new_zeroed();
        neighbour(&sender(), &request, [0xfd; 16], TARGET, &mut answer);

        assert_eq!(answer.message.ip.destination, ALL_NODES);
        assert_eq!(answer.ethernet.destination, ALL_NODES_MAC);
        assert_eq!(answer.message.flags.get(), 0x2000_0000);
    }

    #[test]
    fn mtu_errors_have_right_checksums_and_carry_the_start_of_the_packet() {
        let ip = Ipv4 {
            version_ihl: 0x45,
            tos: 0,
            total_length: U16::new(1500),
            identification: U16::new(7),
            flags_offset: U16::new(Ipv4::DONT_FRAGMENT),
            ttl: 64,
            protocol: 6,
            checksum: U16::new(0x1234),
            source: [10, 0, 0, 1],
            destination: [10, 0, 0, 2],
        };

        let mut v4 = DestinationUnreachable::new_zeroed();
        fragmentation_needed(&sender(), &ip, &[1, 2, 3, 4, 5, 6, 7, 8], 1450, &mut v4);
        let mut v6 = PacketTooBig::new_zeroed();
        packet_too_big(
            &sender(),
            &ipv6([1; 16], [2; 16], 1460),
            &[9; 8],
            1430,
            &mut v6,
        );

        assert_eq!(Checksum::default().over(v4.ip.as_bytes()).finish(), 0);
        assert_eq!(Checksum::default().over(&v4.as_bytes()[34..]).finish(), 0);
        assert_eq!(
            (v4.mtu.get(), v4.ip.destination, v4.original),
            (1450, [10, 0, 0, 1], ip)
        );
        assert_eq!(icmpv6(&v6.ip).over(&v6.as_bytes()[54..]).finish(), 0);
        assert_eq!((v6.mtu.get(), v6.ip.destination), (1430, [1; 16]));
    }
}
