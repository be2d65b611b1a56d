//! Learns the MTU of the paths to other nodes.

use overlay_ebpf::{
    arrival::admission::ETHERNET,
    packet::header::{ETHERTYPE_IPV6, Ethernet, Ipv6, PROTOCOL_ICMPV6, PacketTooBig},
    response::too_big,
};

use crate::{
    map::{self, config},
    program::TcFrame,
};

/// Stores what a router reports about a packet to a peer. The host gets the report as well. If it arrives at a device
/// that does not lead to the peer, the host's rules decide whether it counts.
#[inline(always)]
pub(in crate::program) fn learn_mtu(frame: &mut TcFrame) {
    let is_v6 = frame
        .header::<Ethernet>(0)
        .is_ok_and(|ethernet| ethernet.ethertype == ETHERTYPE_IPV6);
    let is_icmp = frame
        .header::<Ipv6>(ETHERNET)
        .is_ok_and(|ip| ip.next_header == PROTOCOL_ICMPV6);
    if is_v6 && is_icmp {
        learn_from(frame);
    }
}

#[inline(never)]
fn learn_from(frame: &mut TcFrame) {
    frame.0.pull(size_of::<PacketTooBig>() as u32);
    let local = config::local_ipv6().bytes();
    let report = too_big::read(frame, &local, config::port(), map::path::secret());
    let Some(report) = report else { return };
    if map::peer::id_at(&report.receiver, frame.0.ifindex()).is_some() {
        map::path::insert(&report);
    } else if map::peer::id_of(&report.receiver).is_some() {
        map::path::leave_to_host();
    }
}
