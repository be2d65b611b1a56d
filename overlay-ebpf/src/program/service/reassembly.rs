//! Datagrams for services whose first fragment does not come first. Only the first one has the ports. So all
//! fragments of such a datagram are left to the kernel, which puts them together before it tracks connections. Then a
//! rule of the agent (`plumbing/rules`) sends the datagram back to the programs through the gateway, its fragments in
//! order.

use overlay_common::{
    marks::{REASSEMBLE, REASSEMBLED},
    reason::Reason,
};
use overlay_ebpf::packet::{flow, transport::FragmentKind};

use crate::{
    map::{
        fragment::{are_fragments_left, leave_fragments},
        work::Work,
    },
    program::TcFrame,
};

/// Whether a packet comes back after the kernel has put it together. It has no mark then.
#[inline(always)]
pub(in crate::program) fn is_done(frame: &mut TcFrame) -> bool {
    let is_done = frame.0.mark() == REASSEMBLED;
    if is_done {
        frame.0.set_mark(0);
    }
    is_done
}

/// Whether the kernel sends back what it has put together. It is marked for [`is_done`] then.
#[inline(always)]
pub(in crate::program) fn is_returning(frame: &mut TcFrame) -> bool {
    let mark = frame.0.mark();
    if mark == REASSEMBLE {
        frame.0.set_mark(REASSEMBLED);
    }
    mark == REASSEMBLE
}

/// Leaves all fragments of a packet to the kernel. `work.fragment` is the key of one that came before the first one.
/// False for protocols without ports.
#[inline(always)]
pub(in crate::program) fn begin(work: &Work) -> bool {
    let has_ports = work.transport.fragment == FragmentKind::Later && work.transport.has_ports();
    if has_ports {
        leave_fragments(&work.fragment);
    }
    has_ports
}

/// Whether a first fragment must join other fragments that were left to the kernel. It is marked then, so
/// that the whole packet comes back.
#[inline(always)]
pub(in crate::program) fn is_awaited(frame: &mut TcFrame, work: &mut Work) -> Result<bool, Reason> {
    if work.transport.fragment != FragmentKind::First {
        return Ok(false);
    }
    work.fragment = flow::fragment_key(frame, work.vni, &work.transport)?;
    if !are_fragments_left(&work.fragment) {
        return Ok(false);
    }
    frame.0.set_mark(REASSEMBLE);
    Ok(true)
}
