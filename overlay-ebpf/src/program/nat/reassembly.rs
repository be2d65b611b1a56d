//! Requests whose first fragment is overtaken by a later one. Only the first has the ports, so all fragments of such a packet
//! are passed to the kernel, which reassembles packets for its conntrack. A rule of the agent (`host_network/rules`) then sends the
//! packet back to the programs through the gateway, with its fragments in order.

use overlay_common::marks::{REASSEMBLE, REASSEMBLED};
use overlay_ebpf::packet::transport::FragmentKind;

use crate::{
    map::fragment::{is_passed_to_kernel, pass_to_kernel},
    program::{TcFrame, parse::Parsed},
};

/// A fragment has overtaken the first: passes all fragments of its packet to the kernel from now on. False for protocols without ports.
#[inline(never)]
pub(in crate::program) fn begin(fragment: &Parsed) -> bool {
    let has_ports = fragment.transport.has_ports();
    if has_ports {
        pass_to_kernel(&fragment.fragment_key());
    }
    has_ports
}

/// Whether a packet is a first fragment that must join later ones in the kernel. If so, marks it for the agent's rule.
#[inline(never)]
pub(in crate::program) fn join(frame: &mut TcFrame, parsed: &Parsed) -> bool {
    let is_awaited = parsed.transport.fragment == FragmentKind::First
        && is_passed_to_kernel(&parsed.fragment_key());
    if is_awaited {
        frame.0.set_mark(REASSEMBLE);
    }
    is_awaited
}

/// Whether the agent's rule is sending this packet back. If so, marks it for [`take_mark`].
#[inline(always)]
pub(in crate::program) fn is_returning(frame: &mut TcFrame) -> bool {
    let mark = frame.0.mark();
    if mark == REASSEMBLE {
        frame.0.set_mark(REASSEMBLED);
    }
    mark == REASSEMBLE
}

/// Whether a packet has come back from the kernel. Clears that mark.
#[inline(always)]
pub(in crate::program) fn take_mark(frame: &mut TcFrame) -> bool {
    let is_reassembled = frame.0.mark() == REASSEMBLED;
    if is_reassembled {
        frame.0.set_mark(0);
    }
    is_reassembled
}
