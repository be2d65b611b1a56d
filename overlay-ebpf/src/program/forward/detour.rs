//! Keeps a flow in order when some of its packets can only be decapsulated by the kernel's vxlan device.

use overlay_common::address::Address;
use overlay_ebpf::{
    arrival::admission::ETHERNET,
    packet::header::{ETHERTYPE_IPV4, ETHERTYPE_IPV6, Ethernet, Ipv4, Ipv6, PROTOCOL_TCP, Vxlan},
};

use crate::{
    map::{self, detour::Detour},
    program::TcFrame,
};

/// Notes that a VXLAN packet is passed to the kernel, so that the later packets of its flow follow it. The inner frame is at `AT`.
#[inline(always)]
pub(in crate::program) fn begin<const AT: usize>(frame: &TcFrame) {
    take::<AT>(frame, true);
}

/// Whether the packet has to follow an earlier one to the kernel.
#[inline(always)]
pub(in crate::program) fn is_active<const AT: usize>(frame: &TcFrame) -> bool {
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
        map::cache::invalidate_all();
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
    if map::node::is_ingress(vni) && is_reply_to_client::<AT>(frame, is_v4) {
        return Some(Detour::of(&Address::UNSPECIFIED, protocol == PROTOCOL_TCP));
    }
    Some(detour)
}

/// Whether a packet of the ingress network seems to be a reply for a client of this node, which leaves the node again.
#[inline(always)]
pub(in crate::program) fn is_reply_to_client<const AT: usize>(
    frame: &TcFrame,
    is_v4: bool,
) -> bool {
    let source = if is_v4 {
        let ip = frame.header::<Ipv4>(AT + ETHERNET);
        ip.map(|ip| Address::from_v4(ip.source))
    } else {
        let ip = frame.header::<Ipv6>(AT + ETHERNET);
        ip.map(|ip| Address::from_v6(ip.source))
    };
    source.is_ok_and(|source| map::transit::is_own(&source))
}
