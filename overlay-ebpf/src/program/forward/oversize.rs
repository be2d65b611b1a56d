//! Packets from the host that exceed their container's MTU. A pair would drop them, but `redirect_peer` takes any size.
//! That only works for received packets, so the gateway receives them first.

use overlay_common::{
    interface::INTERFACE_POLICY, marks::tc_index::OVERSIZE, reason::Reason, walk::Walk,
};
use overlay_ebpf::{
    arrival::admission::ETHERNET,
    decision::verdict::Verdict,
    packet::header::{ETHERTYPE_IPV4, Ethernet, Ipv4, PROTOCOL_TCP},
};

use crate::{map, program::TcFrame};

/// The largest frame of an Ethernet device with the usual MTU, bytes.
pub(in crate::program) const USUAL_FRAME: u32 = 1514;

/// Prepares a packet from outside for the host's kernel.
#[inline(always)]
pub(in crate::program) fn prepare_for_host(frame: &mut TcFrame) -> Result<(), Reason> {
    if frame.0.length() > USUAL_FRAME && frame.0.gso_size() == 0 {
        allow_fragments(frame)?;
    }
    Ok(())
}

/// Lets the kernel forward segments that a card has merged without noting their size (LRO). Their sender cannot make them
/// smaller.
#[inline(never)]
fn allow_fragments(frame: &mut TcFrame) -> Result<(), Reason> {
    /// Offsets of the flags and of the checksum.
    const FLAGS: u32 = ETHERNET as u32 + 6;
    const CHECKSUM: u32 = ETHERNET as u32 + 10;

    let (Ok(ethernet), Ok(ip)) = (frame.header::<Ethernet>(0), frame.header::<Ipv4>(ETHERNET))
    else {
        return Ok(());
    };
    if ethernet.ethertype != ETHERTYPE_IPV4
        || ip.protocol != PROTOCOL_TCP
        || ip.flags_offset.get() != Ipv4::DONT_FRAGMENT
        || !frame.0.exceeds_mtu()
    {
        return Ok(());
    }
    frame
        .0
        .correct_ip(CHECKSUM, Ipv4::DONT_FRAGMENT.to_be().into(), 0)?;
    frame.0.store(FLAGS, &0_u8)
}

/// Called at the gateway for a frame that is ready for the container behind `ifindex`.
#[inline(always)]
pub(in crate::program) fn send(frame: &mut TcFrame, ifindex: u32) -> Verdict {
    frame.0.set_tc_index(OVERSIZE);
    frame.0.set_mark(ifindex);
    Verdict::receive(frame.0.ifindex())
}

/// The verdict for a frame that [`send`] has sent.
#[inline(always)]
pub(in crate::program) fn receive(frame: &mut TcFrame) -> Option<Verdict> {
    // A container's own marks end at its pair.
    let ifindex = frame.0.mark();
    if frame.0.tc_index() != OVERSIZE
        || ifindex == 0
        || map::node::get()?.gateway_near != frame.0.ifindex()
    {
        return None;
    }
    frame.0.set_tc_index(0);
    frame.0.set_mark(0);
    frame.0.set_packet_host();
    Some(if map::interface::has(ifindex, INTERFACE_POLICY) {
        Verdict::through_host_end(ifindex, Walk::FromOutside)
    } else {
        Verdict::to_container(ifindex, Walk::FromOutside)
    })
}
