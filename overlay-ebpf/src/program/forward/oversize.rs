//! Packets from the host that exceed their container's MTU: those that may be fragmented, and segments that a card has
//! merged. A pair would drop them, but `redirect_peer` takes any size. That only works for received packets, so the
//! gateway receives them first.

use overlay_common::{marks::ticket::OVERSIZE, walk::Walk};
use overlay_ebpf::decision::verdict::Verdict;

use crate::{map, program::TcFrame};

/// Called at the gateway for a frame that is ready for the container behind `ifindex`.
#[inline(always)]
pub(in crate::program) fn send(frame: &mut TcFrame, ifindex: u32) -> Verdict {
    frame.0.set_ticket(OVERSIZE);
    frame.0.set_mark(ifindex);
    Verdict::receive(frame.0.ifindex())
}

/// The verdict for a frame that [`send`] has sent.
#[inline(always)]
pub(in crate::program) fn receive(frame: &mut TcFrame) -> Option<Verdict> {
    // A container's own marks end at its pair.
    let ifindex = frame.0.mark();
    if frame.0.ticket() != OVERSIZE
        || ifindex == 0
        || map::node::get()?.gateway_near != frame.0.ifindex()
    {
        return None;
    }
    frame.0.set_ticket(0);
    frame.0.set_mark(0);
    frame.0.set_packet_host();
    Some(Verdict::to_container(ifindex, Walk::FromOutside))
}
