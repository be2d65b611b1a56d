//! Keeps a flow in order when some of its packets can only be decapsulated by the kernel's vxlan device.

use overlay_common::{address::Address, walk::Walk};
use overlay_ebpf::{
    arrival::admission::ETHERNET,
    decision::verdict::Verdict,
    packet::header::{ETHERTYPE_IPV4, ETHERTYPE_IPV6, Ethernet, Ipv4, Ipv6, PROTOCOL_TCP, Vxlan},
};

use crate::{
    map::{self, detour::Detour},
    program::{TcFrame, mesh},
};

/// Leaves a VXLAN packet to the kernel, and the later packets of its flow, too. The inner frame is at `AT`.
#[inline(always)]
pub(in crate::program) fn begin<const AT: usize>(frame: &TcFrame) -> Verdict {
    take::<AT>(frame, true);
    Verdict::leave(Walk::LeftToKernel)
}

/// Whether the packet has to follow an earlier one to the kernel.
#[inline(always)]
pub(in crate::program) fn is_followed<const AT: usize>(frame: &TcFrame) -> bool {
    take::<AT>(frame, false)
}

#[inline(never)]
fn take<const AT: usize>(frame: &TcFrame, is_forced: bool) -> bool {
    let Some(detour) = of_packet::<AT>(frame) else {
        return false;
    };
    if !detour.is_taken() {
        if !is_forced {
            return false;
        }
        // The flow cache would keep the flow on the fast path.
        map::cache::end_all();
    }
    detour.extend();
    true
}

/// An entry of the flow cache serves all flows between two addresses, so a detour is that of a whole address: the
/// receiver's. Replies to the clients of this node share one.
#[inline(always)]
fn of_packet<const AT: usize>(frame: &TcFrame) -> Option<Detour> {
    let vni = frame.header::<Vxlan>(AT - size_of::<Vxlan>()).ok()?.vni();
    let (destination, protocol, is_v4) = match frame.header::<Ethernet>(AT).ok()?.ethertype {
        ETHERTYPE_IPV4 => {
            let ip = frame.header::<Ipv4>(AT + ETHERNET).ok()?;
            (Address::from_v4(ip.destination), ip.protocol, true)
        }
        ETHERTYPE_IPV6 => {
            let ip = frame.header::<Ipv6>(AT + ETHERNET).ok()?;
            (Address::from_v6(ip.destination), ip.next_header, false)
        }
        _ => return None,
    };
    let detour = Detour::of(&destination, protocol == PROTOCOL_TCP);
    if mesh::is_ingress(vni) && mesh::peer::is_answer(frame, AT + ETHERNET, is_v4) {
        return Some(Detour::of(&Address::UNSPECIFIED, protocol == PROTOCOL_TCP));
    }
    Some(detour)
}
