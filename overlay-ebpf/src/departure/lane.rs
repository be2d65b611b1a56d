//! The headers of a lane's packets, and the packets that open and close it.

use overlay_common::{
    address::{Address, Mac},
    lane::{
        Ends, Lane, Terms,
        state::{ANSWERED, CALLED, READY},
    },
};
use zerocopy::{
    IntoBytes as _,
    network_endian::{U16, U32},
};

use crate::packet::{
    checksum::Checksum,
    header::{Ipv4, Ipv6, PROTOCOL_TCP, Tcp, headers},
};

/// The TTL of a lane's packets. They reach their container with it, so data that has another one takes the tunnel.
pub const HOPS: u8 = 64;

/// An offer is a VXLAN frame with the VNI 0, which no container has, and these Ethernet addresses.
pub const OFFER_MAC: Mac = [0x06, 0x6f, 0x78, 0, 0, 0];

/// The IP protocol number of an offer: one for experiments (RFC 3692).
pub const PROTOCOL_OFFER: u8 = 253;

/// The window of the handshake's packets.
pub const WINDOW: u16 = u16::MAX;

/// SACK, and the largest window scale, with which a firewall accepts whatever the containers have agreed on.
pub const OPTIONS: [u8; 8] = [1, 1, 4, 2, 1, 3, 3, 14];

/// The start of the timestamp option, as all common systems send it.
pub const TIMESTAMPS: [u8; 4] = [1, 1, 8, 10];

headers! {
    /// Follows an IP header with the nodes' addresses. Its fields are as the offering node's container sends them.
    pub struct Offer [68] {
        pub source: [u8; 16],
        pub destination: [u8; 16],
        pub ports: U32,
        pub vni: U32,
        pub sequence: U32,
        pub acknowledged: U32,
        pub timestamps: [U32; 2],
        /// The [stamps](overlay_common::holder) of both containers, or 0 for one that is not known.
        pub stamps: [U32; 2],
        /// The port that is to get the SYN.
        pub port: U16,
        /// Not 0 if the peer sends the offer back, because it has no room.
        pub is_declined: U16,
    }

    /// A packet of the lane itself. Only those with SYN have the options.
    pub struct Control [44] {
        pub tcp: Tcp,
        pub mss: [u8; 4],
        pub options: [u8; 8],
        pub timestamp_option: [u8; 4],
        pub timestamps: [U32; 2],
    }
}

/// The fields of an IP header.
#[derive(Clone, Copy, Debug)]
pub struct Envelope<'a> {
    pub ends: &'a Ends,
    /// Of the payload, bytes.
    pub length: u32,
    pub identification: u16,
    pub protocol: u8,
    /// Only its ECN bits are used.
    pub class: u8,
}

impl Envelope<'_> {
    #[inline(always)]
    pub fn write_v4(&self, ip: &mut Ipv4) {
        *ip = Ipv4 {
            version_ihl: Ipv4::VERSION_IHL,
            tos: self.class & 0b11,
            total_length: length_field(self.length + size_of::<Ipv4>() as u32),
            identification: U16::new(self.identification),
            flags_offset: U16::new(Ipv4::DONT_FRAGMENT),
            ttl: HOPS,
            protocol: self.protocol,
            checksum: U16::ZERO,
            source: self.ends.source.last_four(),
            destination: self.ends.destination.last_four(),
        };
        ip.checksum = U16::new(Checksum::default().over(ip.as_bytes()).finish());
    }

    #[inline(always)]
    pub fn write_v6(&self, ip: &mut Ipv6) {
        ip.version_class_label = U32::new(6 << 28 | u32::from(self.class & 0b11) << 20);
        ip.payload_length = length_field(self.length);
        (ip.next_header, ip.hop_limit) = (self.protocol, HOPS);
        ip.source = self.ends.source.bytes();
        ip.destination = self.ends.destination.bytes();
    }
}

/// A merged packet of more than 64 KiB has the length 0 (BIG TCP).
#[inline(always)]
fn length_field(length: u32) -> U16 {
    U16::new(u16::try_from(length).unwrap_or(0))
}

impl Offer {
    #[inline(always)]
    pub fn write(&mut self, terms: &Terms, stamps: [u32; 2], port: u16) {
        let connection = &terms.connection;
        self.source = connection.source.bytes();
        self.destination = connection.destination.bytes();
        (self.ports, self.vni) = (U32::new(connection.ports), U32::new(connection.vni));
        self.sequence = U32::new(terms.first);
        self.acknowledged = U32::new(terms.peers_first);
        self.timestamps = [U32::new(terms.timestamps[0]), U32::new(terms.timestamps[1])];
        self.stamps = [U32::new(stamps[0]), U32::new(stamps[1])];
        (self.port, self.is_declined) = (U16::new(port), U16::ZERO);
    }

    /// Sets what the offer says of the calling node's terms.
    #[inline(always)]
    pub fn read(&self, terms: &mut Terms) {
        terms.connection.source = Address::from_v6(self.destination);
        terms.connection.destination = Address::from_v6(self.source);
        terms.connection.ports = self.ports.get().rotate_left(16);
        terms.connection.vni = self.vni.get();
        (terms.first, terms.peers_first) = (self.acknowledged.get(), self.sequence.get());
        terms.timestamps = [self.timestamps[1].get(), self.timestamps[0].get()];
    }
}

/// The flags of the packet that a lane's state calls for.
#[inline(always)]
pub fn flags_of(state: u32) -> u8 {
    match state {
        CALLED => Tcp::SYN,
        ANSWERED => Tcp::SYN | Tcp::ACK,
        READY => Tcp::ACK,
        _ => Tcp::RST | Tcp::ACK,
    }
}

impl Control {
    /// Of a packet with these flags, bytes.
    #[inline(always)]
    pub fn length(flags: u8) -> u32 {
        if flags & Tcp::SYN == 0 {
            size_of::<Tcp>() as u32
        } else {
            size_of::<Self>() as u32
        }
    }

    /// Makes a packet with these flags between the ends `wire`.
    #[inline(always)]
    pub fn write(&mut self, lane: &Lane, wire: &Ends, flags: u8, mss: u16) {
        let (is_syn, has_ack) = (flags & Tcp::SYN != 0, u32::from(flags & Tcp::ACK != 0));
        let length = Self::length(flags) as u16;
        self.as_mut_bytes().fill(0);
        self.tcp.ports = wire.ports.to_be_bytes();
        self.tcp.sequence = U32::new(lane.sent.wrapping_sub(is_syn.into()));
        self.tcp.acknowledged = U32::new(lane.seen * has_ack);
        self.tcp.offset_flags = U16::new((length / 4) << 12 | u16::from(flags));
        self.tcp.window = U16::new(WINDOW);
        if is_syn {
            let ([high, low], [own, echo]) = (mss.to_be_bytes(), lane.terms.timestamps);
            (self.mss, self.options) = ([2, 4, high, low], OPTIONS);
            // The rest is the end of the options otherwise.
            if own != 0 {
                self.timestamp_option = TIMESTAMPS;
                self.timestamps = [U32::new(own), U32::new(echo * has_ack)];
            }
        }
        // The bytes that map an IPv4 address add nothing to a sum.
        let sum = Checksum::default()
            .over(wire.source.as_bytes())
            .over(wire.destination.as_bytes())
            .add_word(PROTOCOL_TCP.into())
            .add_word(length);
        self.tcp.checksum = U16::new(sum.over(self.as_bytes()).finish());
    }
}
