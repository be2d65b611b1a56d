//! Aborts of SCTP associations that no task takes (RFC 9260, 8.4). An ICMP error would have to quote more of the packet
//! than the first eight bytes, and the sender would accept it only while the association begins.

use zerocopy::{IntoBytes as _, network_endian::U16};

use super::{INIT, checksum};
use crate::{
    packet::header::{Ethernet, Ipv4, Ipv6, PROTOCOL_SCTP, headers},
    response::{reply_ethernet, write_ipv4, write_ipv6},
};

/// Types of chunks.
const ABORT: u8 = 6;
const ERROR: u8 = 9;
const COOKIE_ACK: u8 = 11;
const SHUTDOWN_COMPLETE: u8 = 14;

/// Length of an abort without a cause, bytes.
const LENGTH: u8 = 4;

/// Flag of a chunk: the verification tag is the receiver's own, not that of the sender.
const REFLECTED: u8 = 1;

headers! {
    /// The header of a packet, and that of its first chunk.
    pub struct Sctp [16] {
        pub ports: [u8; 4],
        /// Verification tag: what the receiver chose for this association.
        pub tag: [u8; 4],
        /// See [`checksum`].
        pub checksum: [u8; 4],
        pub kind: u8,
        pub flags: u8,
        /// Its length, bytes.
        pub length: U16,
    }

    /// The end of an association over IPv4 in its frame.
    pub struct EndV4 [50] {
        /// To the sender.
        pub ethernet: Ethernet,
        /// To the sender.
        pub ip: Ipv4,
        /// The chunk.
        pub sctp: Sctp,
    }

    /// The end of an association over IPv6 in its frame.
    pub struct EndV6 [70] {
        /// To the sender.
        pub ethernet: Ethernet,
        /// To the sender.
        pub ip: Ipv6,
        /// The chunk.
        pub sctp: Sctp,
    }
}

impl Sctp {
    /// Whether the packet begins an association. Then the tag for the reply comes next, in the chunk.
    #[inline(always)]
    pub fn is_start(&self) -> bool {
        self.kind == INIT
    }

    /// Whether the packet must not be answered.
    #[inline(always)]
    pub fn is_final(&self) -> bool {
        matches!(self.kind, ABORT | ERROR | COOKIE_ACK | SHUTDOWN_COMPLETE)
    }
}

/// Ends the association of an IPv4 packet without options. `tag` is the one for the reply, if the packet is the first.
#[inline(always)]
pub fn end_v4(
    ethernet: &Ethernet,
    ip: &Ipv4,
    sctp: &Sctp,
    tag: Option<[u8; 4]>,
    answer: &mut EndV4,
) {
    reply_ethernet(ethernet, &mut answer.ethernet);
    let length = (size_of::<Ipv4>() + size_of::<Sctp>()) as u16;
    write_ipv4(ip, length, PROTOCOL_SCTP, &mut answer.ip);
    end(sctp, tag, &mut answer.sctp);
}

/// Ends the association of an IPv6 packet without extension headers. `tag` as for [`end_v4`].
#[inline(always)]
pub fn end_v6(
    ethernet: &Ethernet,
    ip: &Ipv6,
    sctp: &Sctp,
    tag: Option<[u8; 4]>,
    answer: &mut EndV6,
) {
    reply_ethernet(ethernet, &mut answer.ethernet);
    let length = size_of::<Sctp>() as u16;
    write_ipv6(
        &ip.destination,
        &ip.source,
        length,
        PROTOCOL_SCTP,
        &mut answer.ip,
    );
    end(sctp, tag, &mut answer.sctp);
}

#[inline(always)]
fn end(sctp: &Sctp, tag: Option<[u8; 4]>, answer: &mut Sctp) {
    let (tag, flags) = match tag {
        Some(tag) => (tag, 0),
        None => (sctp.tag, REFLECTED),
    };
    let [a, b, c, d] = sctp.ports;
    *answer = Sctp {
        ports: [c, d, a, b],
        tag,
        checksum: [0; 4],
        kind: ABORT,
        flags,
        length: U16::new(u16::from(LENGTH)),
    };
    answer.checksum = checksum::of(answer.as_bytes());
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use zerocopy::{FromZeros, IntoBytes};

    use super::*;

    fn reply_to(kind: u8, tag: Option<[u8; 4]>) -> Sctp {
        let packet = Sctp {
            ports: [0x9c, 0x40, 0x13, 0x88],
            tag: [1, 2, 3, 4],
            kind,
            ..Sctp::new_zeroed()
        };
        let mut answer = Sctp::new_zeroed();
        end(&packet, tag, &mut answer);
        answer
    }

    #[test]
    fn the_first_packet_is_answered_with_the_tag_that_it_chose() {
        let abort = reply_to(INIT, Some([9; 4]));

        assert_eq!(abort.ports, [0x13, 0x88, 0x9c, 0x40]);
        assert_eq!((abort.tag, abort.kind, abort.flags), ([9; 4], 6, 0));
        assert_eq!(abort.length.get(), 4);
    }

    #[test]
    fn later_packets_get_their_own_tag_back() {
        let abort = reply_to(0, None);

        assert_eq!((abort.tag, abort.kind, abort.flags), ([1, 2, 3, 4], 6, 1));
    }

    #[test]
    fn answers_are_not_answered() {
        for kind in [6, 9, 11, 14] {
            let sctp = Sctp {
                kind,
                ..Sctp::new_zeroed()
            };
            assert!(sctp.is_final() && !sctp.is_start());
        }
    }

    proptest! {
        #[test]
        fn both_families_get_the_same_chunk(ports: [u8; 4], tag: Option<[u8; 4]>, source: [u8; 4]) {
            let sctp = Sctp { ports, ..Sctp::new_zeroed() };
            let (mut v4, mut v6) = (EndV4::new_zeroed(), EndV6::new_zeroed());
            let ip = Ipv4 { source, ..Ipv4::new_zeroed() };

            end_v4(&Ethernet::new_zeroed(), &ip, &sctp, tag, &mut v4);
            end_v6(&Ethernet::new_zeroed(), &Ipv6::new_zeroed(), &sctp, tag, &mut v6);

            prop_assert_eq!(v4.ip.destination, source);
            prop_assert_eq!(v4.ip.total_length.get(), 36);
            prop_assert_eq!(v6.ip.payload_length.get(), 16);
            prop_assert_eq!(v4.sctp, v6.sctp);
            let mut zeroed = v4.sctp;
            zeroed.checksum = [0; 4];
            prop_assert_eq!(checksum::of(zeroed.as_bytes()), v4.sctp.checksum);
        }
    }
}
