//! Keeps a flow in order when some of its packets can only be decapsulated by the kernel's vxlan device.

use overlay_common::{address::Address, flow::FlowKey};
use overlay_ebpf::{
    arrival::admission::ETHERNET,
    packet::{
        flow,
        header::{
            ETHERTYPE_IPV4, ETHERTYPE_IPV6, Ethernet, Ipv4, Ipv6, PROTOCOL_FRAGMENT, PROTOCOL_TCP,
            Udp, Vxlan,
        },
    },
};

use crate::{
    map::{self, detour::Detour},
    program::TcFrame,
};

/// Of IPv6, bytes.
const FRAGMENT_HEADER: usize = 8;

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
    let Ok(vxlan) = frame.header::<Vxlan>(AT - size_of::<Vxlan>()) else {
        return false;
    };
    let is_ingress = map::node::is_ingress(vxlan.vni());
    let Some(mut flow) = inner_flow::<AT>(frame) else {
        return false;
    };
    let is_tcp = flow.protocol() == PROTOCOL_TCP;
    // A detour covers all packets that share an entry of the flow cache, which would keep them on the fast path. Between
    // containers, an entry serves all flows of two addresses. Each client's connection has one of its own.
    let detour = if is_ingress {
        if is_forced {
            map::cache::invalidate_flow(&flow);
        }
        if !is_tcp {
            // Fragments have no ports.
            (flow.scope, flow.source_port, flow.destination_port) = (0, [0; 2], [0; 2]);
        }
        Detour::of_client(flow::hash(&flow))
    } else {
        Detour::of(&flow.destination, is_tcp)
    };
    if !detour.is_taken() {
        if !is_forced {
            return false;
        }
        if !is_ingress {
            map::cache::invalidate_all();
        }
    }
    detour.extend();
    true
}

/// Its ports are arbitrary if the packet has none.
#[inline(always)]
fn inner_flow<const AT: usize>(frame: &TcFrame) -> Option<FlowKey> {
    let ports_at = |at| frame.header::<Udp>(AT + ETHERNET + at);
    let key = |source, destination, protocol, ports: Result<&Udp, _>| FlowKey {
        source,
        destination,
        scope: FlowKey::scope(0, protocol),
        source_port: ports.map_or([0; 2], |it| it.source.to_bytes()),
        destination_port: ports.map_or([0; 2], |it| it.destination.to_bytes()),
    };
    match frame.header::<Ethernet>(AT).ok()?.ethertype {
        ETHERTYPE_IPV4 => {
            let ip = frame.header::<Ipv4>(AT + ETHERNET).ok()?;
            let ports = ports_at(size_of::<Ipv4>());
            Some(key(
                Address::from_v4(ip.source),
                Address::from_v4(ip.destination),
                ip.protocol,
                ports,
            ))
        }
        ETHERTYPE_IPV6 => {
            let ip = frame.header::<Ipv6>(AT + ETHERNET).ok()?;
            let ports = if ip.next_header == PROTOCOL_FRAGMENT {
                ports_at(size_of::<Ipv6>() + FRAGMENT_HEADER)
            } else {
                ports_at(size_of::<Ipv6>())
            };
            Some(key(
                Address::from_v6(ip.source),
                Address::from_v6(ip.destination),
                ip.next_header,
                ports,
            ))
        }
        _ => None,
    }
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
    source.is_ok_and(|source| map::transit::is_entry(&source))
}
