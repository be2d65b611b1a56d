//! Counts and reports drops.

use overlay_common::{
    address::Address,
    event::{Event, Hook},
    reason::Reason,
    walk::Walk,
};
use overlay_ebpf::{
    arrival::{
        admission::ETHERNET,
        underlay,
        underlay::{INNER_V4, INNER_V6, Outer},
    },
    departure::{egress, egress::Egress},
    packet::{
        frame::{Bytes, Frame},
        header::{Arp, ETHERTYPE_ARP, ETHERTYPE_IPV4, ETHERTYPE_IPV6, Ethernet, Ipv4, Ipv6},
    },
};

use crate::{
    map::{self, config, counter, event},
    program::{TcFrame, XdpFrame},
};

/// Counts a drop, and reports one of several. Not inlined: it reads the packet again, so that other code need not
/// keep what only a report needs. At a port of Docker's bridge, the report names the host end of the container's endpoint.
#[inline(never)]
pub(crate) fn drop(frame: &TcFrame, reason: Reason, hook: Hook, length: u32) {
    if reason == Reason::Housekeeping {
        return counter::count_walk(Walk::Consumed, length);
    }
    count(
        reason,
        hook,
        (frame.0.ifindex(), length),
        |event| match hook {
            Hook::FromHost | Hook::FromLayer3 => read_addresses::<_, 0>(frame, event),
            Hook::FromContainer | Hook::ToContainer => {
                event.vni = map::interface::get(event.ifindex).map_or(0, |interface| interface.vni);
                read_addresses::<_, 0>(frame, event);
            }
            Hook::FromUnderlay => read_vxlan(frame, event),
            Hook::ToUnderlay => {
                if let Ok(Egress::Vxlan { vni }) = egress::read(frame, config::port()) {
                    event.vni = vni;
                }
                read_addresses::<_, 0>(frame, event);
            }
            Hook::FromTunnel => {
                event.vni = frame.0.tunnel().map_or(0, |(_, vni)| vni);
                read_addresses::<_, 0>(frame, event);
            }
            Hook::FromBridged | Hook::ToBridged => {
                let port = map::policy::bridge_port(event.ifindex);
                event.ifindex = port.map_or(0, |port| port.endpoint);
                event.vni = map::interface::get(event.ifindex).map_or(0, |interface| interface.vni);
                read_addresses::<_, 0>(frame, event);
            }
            Hook::XdpUnderlay => {}
        },
    );
}

/// The same for a packet of the XDP program.
#[inline(never)]
pub(crate) fn drop_in_xdp(frame: &XdpFrame, reason: Reason, length: u32) {
    let hook = Hook::XdpUnderlay;
    count(reason, hook, (frame.0.ifindex(), length), |event| {
        read_vxlan(frame, event);
    });
}

#[inline(always)]
fn count(reason: Reason, hook: Hook, (ifindex, length): (u32, u32), read: impl FnOnce(&mut Event)) {
    #[cfg(feature = "log")]
    super::log::drop(hook, reason, length);
    let count = counter::count_reason(reason, length);
    let sample = config::event_sample();
    if sample == 0 || !count.is_multiple_of(u64::from(sample)) {
        return;
    }
    event::report(|event| {
        *event = Event {
            boot_ns: event::now(),
            source: Address::UNSPECIFIED,
            destination: Address::UNSPECIFIED,
            reason: reason as u32,
            hook: hook as u32,
            ifindex,
            vni: 0,
            length,
            sample,
        };
        read(event);
    });
}

#[inline(always)]
fn read_vxlan<B: Bytes>(frame: &Frame<B>, event: &mut Event) {
    let v4 = underlay::outer_v4(frame, config::local_ipv4().last_four(), config::port());
    if let Ok(Outer::Vxlan(header)) = v4 {
        event.vni = header.vni;
        event.source = header.source;
        return read_addresses::<_, INNER_V4>(frame, event);
    }
    let v6 = underlay::outer_v6(frame, config::local_ipv6().bytes(), config::port());
    if let Ok(Outer::Vxlan(header)) = v6 {
        event.vni = header.vni;
        event.source = header.source;
        read_addresses::<_, INNER_V6>(frame, event);
    } else if event.reason == Reason::DirectRefused as u32 {
        read_addresses::<_, 0>(frame, event);
    }
}

/// Reads both addresses of the frame whose Ethernet header is at `AT`, as far as they are readable.
#[inline(always)]
fn read_addresses<B: Bytes, const AT: usize>(frame: &Frame<B>, event: &mut Event) {
    let Ok(ethernet) = frame.header::<Ethernet>(AT) else {
        return;
    };
    match ethernet.ethertype {
        ETHERTYPE_IPV4 => {
            if let Ok(ip) = frame.header::<Ipv4>(AT + ETHERNET) {
                event.source = Address::from_v4(ip.source);
                event.destination = Address::from_v4(ip.destination);
            }
        }
        ETHERTYPE_IPV6 => {
            if let Ok(ip) = frame.header::<Ipv6>(AT + ETHERNET) {
                event.source = Address::from_v6(ip.source);
                event.destination = Address::from_v6(ip.destination);
            }
        }
        ETHERTYPE_ARP => {
            if let Ok(arp) = frame.header::<Arp>(AT + ETHERNET) {
                event.source = Address::from_v4(arp.sender);
                event.destination = Address::from_v4(arp.target);
            }
        }
        _ => {}
    }
}
