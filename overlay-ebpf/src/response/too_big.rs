//! Routers' reports that a packet of this node was too big for the path to a peer (RFC 8201), and what is remembered of
//! them. Only for IPv6: on IPv4 the routers fragment our packets, which allow it.
//!
//! A report is accepted if it quotes a packet that this node has sent to a peer. The flow labels of these packets
//! contain a secret number, so only who has seen one can make a report.

use overlay_common::{address::Address, encryption::ESP_PORT};

use crate::packet::{
    frame::{Bytes, Frame},
    header::{PROTOCOL_ESP, PROTOCOL_ICMPV6, PROTOCOL_UDP, PacketTooBig},
};

/// The smallest MTU that a path may have (RFC 8200, 5).
const MIN_MTU: u32 = 1280;

/// Seconds after which a path is tried again, as in the kernel. It may have become wider. If not, the next report comes
/// within one round trip.
const KEPT: u32 = 600;

/// The flow label of a packet to a peer. It differs between flows, as routers need it to balance them (RFC 6438).
/// `source_port` is 0 if only the kernel knows the port.
#[inline(always)]
pub fn flow_label(secret: u32, source_port: u16) -> u32 {
    (secret ^ u32::from(source_port)) & 0x000f_ffff
}

/// A router's report.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Report {
    /// To whom the packet was sent. The caller checks that it is a peer.
    pub receiver: Address,
    /// The largest packet that fits, bytes.
    pub mtu: u32,
}

/// Reads a report about VXLAN to `port`, or about its encrypted form, that was sent from `local`.
#[inline(always)]
pub fn read<B: Bytes>(
    frame: &Frame<B>,
    local: &[u8; 16],
    port: u16,
    secret: u32,
) -> Option<Report> {
    let report = frame.header::<PacketTooBig>(0).ok()?;
    let quoted = &report.original;
    if report.ip.next_header != PROTOCOL_ICMPV6
        || report.kind != PacketTooBig::TYPE
        || quoted.source != *local
    {
        return None;
    }
    let [high, low, to @ ..] = report.original_start;
    let source_port = match quoted.next_header {
        PROTOCOL_UDP if to[..2] == port.to_be_bytes() => u16::from_be_bytes([high, low]),
        // Behind address translation, the peer may have any port.
        PROTOCOL_UDP if [high, low] == ESP_PORT.to_be_bytes() => 0,
        PROTOCOL_ESP => 0,
        _ => return None,
    };
    let label = quoted.version_class_label.get() & 0x000f_ffff;
    let is_ours = label == flow_label(secret, source_port) || label == flow_label(secret, 0);
    is_ours.then(|| Report {
        receiver: Address::from_v6(quoted.destination),
        mtu: report.mtu.get().max(MIN_MTU),
    })
}

/// What a router has reported about the path to a peer.
#[repr(C)]
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Narrow {
    /// The largest packet that fits, bytes.
    pub mtu: u32,
    /// When, in seconds.
    pub reported: u32,
}

impl Narrow {
    /// The MTU of the path, whose first link has the MTU `link`.
    #[inline(always)]
    pub fn mtu_at(&self, now: u32, link: u32) -> u32 {
        if self.mtu < link && now.wrapping_sub(self.reported) < KEPT {
            self.mtu
        } else {
            link
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use zerocopy::{
        FromZeros, IntoBytes,
        network_endian::{U16, U32},
    };

    use super::*;
    use crate::packet::header::{Ipv6, PROTOCOL_TCP};

    const LOCAL: [u8; 16] = [1; 16];
    const REMOTE: [u8; 16] = [2; 16];
    const PORT: u16 = 4789;
    const SECRET: u32 = 0x8765_4321;

    fn report(next_header: u8, ports: [u16; 2], label: u32) -> PacketTooBig {
        let mut report = PacketTooBig::new_zeroed();
        report.ip.next_header = PROTOCOL_ICMPV6;
        report.kind = PacketTooBig::TYPE;
        report.mtu = U32::new(1400);
        report.original = Ipv6 {
            version_class_label: U32::new(6 << 28 | 0xff << 20 | label),
            next_header,
            source: LOCAL,
            destination: REMOTE,
            ..Ipv6::new_zeroed()
        };
        let ports = ports.map(U16::new);
        report.original_start[..4].copy_from_slice(ports.as_bytes());
        report
    }

    fn read_from(report: &PacketTooBig) -> Option<Report> {
        read(&Frame(report.as_bytes()), &LOCAL, PORT, SECRET)
    }

    #[test]
    fn reports_about_every_kind_of_our_packets_are_accepted() {
        let expected = Some(Report {
            receiver: Address::from_v6(REMOTE),
            mtu: 1400,
        });
        let native = report(17, [40000, PORT], flow_label(SECRET, 40000));
        let by_the_kernel = report(17, [40000, PORT], flow_label(SECRET, 0));
        let encrypted = report(50, [0x1234, 0x5678], flow_label(SECRET, 0));
        let in_udp = report(17, [ESP_PORT, 61000], flow_label(SECRET, 0));

        for report in [native, by_the_kernel, encrypted, in_udp] {
            assert_eq!(read_from(&report), expected);
        }
    }

    #[test]
    fn others_are_not() {
        let label = flow_label(SECRET, 40000);
        let mut unreachable = report(17, [40000, PORT], label);
        unreachable.kind = 1;
        let mut of_another_host = report(17, [40000, PORT], label);
        of_another_host.original.source = REMOTE;
        let cases = [
            report(17, [40000, PORT], label ^ 1),
            report(17, [40001, PORT], label),
            report(17, [40000, PORT], 0),
            report(17, [40000, 53], label),
            report(PROTOCOL_TCP, [40000, PORT], label),
            report(50, [40000, PORT], label),
            unreachable,
            of_another_host,
        ];

        for report in cases {
            assert_eq!(read_from(&report), None, "{report:?}");
        }
    }

    #[test]
    fn no_path_is_narrower_than_ipv6_allows() {
        let mut report = report(17, [40000, PORT], flow_label(SECRET, 0));
        report.mtu = U32::new(68);

        assert_eq!(read_from(&report).map(|report| report.mtu), Some(1280));
    }

    #[test]
    fn a_path_is_tried_again_after_ten_minutes() {
        let narrow = Narrow {
            mtu: 1400,
            reported: 5000,
        };

        assert_eq!(narrow.mtu_at(5000, 1500), 1400);
        assert_eq!(narrow.mtu_at(5599, 1500), 1400);
        assert_eq!(narrow.mtu_at(5600, 1500), 1500);
        // The link itself has become narrower.
        assert_eq!(narrow.mtu_at(5000, 1300), 1300);
    }

    proptest! {
        #[test]
        fn no_bytes_break_the_reading(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            if let Some(report) = read(&Frame(&bytes[..]), &LOCAL, PORT, SECRET) {
                prop_assert!(report.mtu >= MIN_MTU);
            }
        }
    }
}
