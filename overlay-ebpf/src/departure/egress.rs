//! Classifies the frames that leave over the underlay, to find VXLAN in cleartext.

use overlay_common::reason::Reason;

use crate::{
    arrival::admission::ETHERNET,
    packet::{
        frame::{Bytes, Frame},
        header::{
            ETHERTYPE_IPV4, ETHERTYPE_IPV6, Ethernet, Ipv4, Ipv6, PROTOCOL_FRAGMENT, PROTOCOL_UDP,
            Vxlan,
        },
    },
};

/// Bytes that must be readable at the start of a frame: Ethernet and IPv4.
pub const HEADERS_V4: u32 = 34;
/// The same for Ethernet and IPv6.
pub const HEADERS_V6: u32 = 54;

/// Lengths of the UDP and VXLAN headers.
const UDP_AND_VXLAN: usize = 16;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Egress {
    /// No VXLAN in cleartext. ESP counts as this.
    Other,
    /// A later fragment of a UDP packet, which does not have the ports.
    Fragment,
    /// UDP to the port of VXLAN.
    Vxlan { vni: u32 },
}

/// Classifies an outgoing frame. `port` is the port of VXLAN.
#[inline(always)]
pub fn read<B: Bytes>(frame: &Frame<B>, port: u16) -> Result<Egress, Reason> {
    match frame.header::<Ethernet>(0)?.ethertype {
        ETHERTYPE_IPV4 => v4(frame, port),
        ETHERTYPE_IPV6 => v6(frame, port),
        _ => Ok(Egress::Other),
    }
}

#[inline(always)]
fn v4<B: Bytes>(frame: &Frame<B>, port: u16) -> Result<Egress, Reason> {
    let ip = frame.header::<Ipv4>(ETHERNET)?;
    if ip.protocol != PROTOCOL_UDP {
        return Ok(Egress::Other);
    }
    if ip.is_later_fragment() {
        return Ok(Egress::Fragment);
    }
    let length = u32::from(ip.version_ihl & 0x0f) * 4;
    Ok(vxlan(frame, ETHERNET as u32 + length, port))
}

/// The kernel's vxlan device sends no extension headers, but its packets may be fragmented afterwards.
#[inline(always)]
fn v6<B: Bytes>(frame: &Frame<B>, port: u16) -> Result<Egress, Reason> {
    let behind = (ETHERNET + size_of::<Ipv6>()) as u32;
    match frame.header::<Ipv6>(ETHERNET)?.next_header {
        PROTOCOL_UDP => Ok(vxlan(frame, behind, port)),
        PROTOCOL_FRAGMENT => {
            let fragment = frame.0.copy::<8>(behind)?.0;
            let [next, _, high, low, ..] = fragment;
            if next != PROTOCOL_UDP {
                return Ok(Egress::Other);
            }
            if u16::from_be_bytes([high, low]) >> 3 != 0 {
                return Ok(Egress::Fragment);
            }
            Ok(vxlan(frame, behind + 8, port))
        }
        _ => Ok(Egress::Other),
    }
}

/// A packet that is too short for VXLAN is no VXLAN.
#[inline(always)]
fn vxlan<B: Bytes>(frame: &Frame<B>, at: u32, port: u16) -> Egress {
    let Ok(headers) = frame.0.copy::<UDP_AND_VXLAN>(at) else {
        return Egress::Other;
    };
    let headers = headers.0;
    if u16::from_be_bytes([headers[2], headers[3]]) != port {
        return Egress::Other;
    }
    if headers[8] & Vxlan::VNI_VALID == 0 {
        return Egress::Other;
    }
    Egress::Vxlan {
        vni: u32::from_be_bytes([0, headers[12], headers[13], headers[14]]),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PORT: u16 = 4789;

    fn udp(port: u16) -> Vec<u8> {
        let mut bytes = vec![0x9c, 0x40];
        bytes.extend(port.to_be_bytes());
        bytes.extend([0, 80, 0, 0, 8, 0, 0, 0, 0, 0, 42, 0]);
        bytes
    }

    fn ipv4(protocol: u8, flags_offset: u16, options: usize, payload: &[u8]) -> Vec<u8> {
        let mut bytes = vec![0; 12];
        bytes.extend([8, 0, 0x45 + options as u8, 0, 0, 100, 0, 0]);
        bytes.extend(flags_offset.to_be_bytes());
        bytes.extend([64, protocol, 0, 0, 192, 0, 2, 1, 192, 0, 2, 2]);
        bytes.extend(vec![1; options * 4]);
        bytes.extend(payload);
        bytes
    }

    fn ipv6(next_header: u8, payload: &[u8]) -> Vec<u8> {
        let mut bytes = vec![0; 12];
        bytes.extend([0x86, 0xdd, 0x60, 0, 0, 0, 0, 100, next_header, 64]);
        bytes.extend([0x20; 32]);
        bytes.extend(payload);
        bytes
    }

    fn egress(bytes: &[u8]) -> Result<Egress, Reason> {
        read(&Frame(bytes), PORT)
    }

    #[test]
    fn a_network_is_found_behind_every_kind_of_header() {
        let found = Ok(Egress::Vxlan { vni: 42 });
        let fragment = |offset: u16| {
            let mut bytes = vec![PROTOCOL_UDP, 0];
            bytes.extend(offset.to_be_bytes());
            bytes.extend([0; 4]);
            bytes.extend(udp(PORT));
            bytes
        };

        assert_eq!(egress(&ipv4(17, 0, 0, &udp(PORT))), found);
        assert_eq!(egress(&ipv4(17, 0, 10, &udp(PORT))), found);
        assert_eq!(egress(&ipv4(17, 0x2000, 0, &udp(PORT))), found);
        assert_eq!(egress(&ipv6(17, &udp(PORT))), found);
        assert_eq!(egress(&ipv6(44, &fragment(1))), found);
        assert_eq!(egress(&ipv6(44, &fragment(8))), Ok(Egress::Fragment));
    }

    #[test]
    fn a_later_fragment_hides_its_port() {
        assert_eq!(egress(&ipv4(17, 1, 0, &[7; 8])), Ok(Egress::Fragment));
        assert_eq!(egress(&ipv4(17, 0x2001, 0, &udp(80))), Ok(Egress::Fragment));
    }

    #[test]
    fn everything_else_may_go() {
        let other = Ok(Egress::Other);

        assert_eq!(egress(&ipv4(50, 0, 0, &udp(PORT))), other);
        assert_eq!(egress(&ipv4(50, 1, 0, &udp(PORT))), other);
        assert_eq!(egress(&ipv4(6, 0, 0, &udp(PORT))), other);
        assert_eq!(egress(&ipv4(17, 0, 0, &udp(53))), other);
        assert_eq!(egress(&ipv4(17, 0, 0, &udp(PORT)[..15])), other);
        assert_eq!(egress(&ipv6(50, &udp(PORT))), other);
        assert_eq!(egress(&ipv6(44, &[50, 0, 0, 8, 0, 0, 0, 0])), other);
        let mut arp = vec![0; 12];
        arp.extend([8, 6, 0, 1]);
        assert_eq!(egress(&arp), other);
    }

    proptest! {
        #[test]
        fn only_what_is_cut_short_is_refused(bytes in prop::collection::vec(any::<u8>(), 0..120)) {
            if let Err(reason) = egress(&bytes) {
                prop_assert_eq!(reason, Reason::Malformed);
            }
        }
    }
}
