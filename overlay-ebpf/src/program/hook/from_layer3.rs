//! TC ingress of a device whose packets have no Ethernet header, such as a VPN's: serves clients of published ports,
//! and lets the rest pass.

use overlay_common::{address::Address, flow::SCOPE_HOST, reason::Reason};
use overlay_ebpf::{
    arrival::{admission, admission::Packet},
    decision::{next::Next, protection::Protection, verdict::Verdict},
    packet::header::{
        ETHERTYPE_IPV4, ETHERTYPE_IPV6, Ipv4, Ipv6, PROTOCOL_FRAGMENT, PROTOCOL_ICMP,
        PROTOCOL_ICMPV6,
    },
};

use crate::{
    map,
    program::{TcFrame, mesh},
};

/// IPv6 and TCP.
const HEADERS: u32 = 60;

/// Offset of an Ethernet header's type.
const ETHERTYPE: u32 = 12;

/// Decides about a packet from such a device.
#[inline(always)]
pub(crate) fn decide(frame: &mut TcFrame) -> Result<Verdict, Reason> {
    if !prepare(frame) {
        return Ok(Verdict::PASS);
    }
    let work = map::work::current()?;
    let next = mesh::client::next(frame, work)?;
    if next == Next::NotOurs {
        return Ok(Verdict::PASS);
    }
    mesh::serve_and_carry_out(frame, work, next)
}

/// Puts an Ethernet header before a packet that may be ours; returns whether it did. The kernel removes the header again
/// if the packet is the host's own. Not inlined, so that the verifier checks the following code only once.
#[inline(never)]
fn prepare(frame: &mut TcFrame) -> bool {
    frame.0.pull(HEADERS);
    let Ok(work) = map::work::get(SCOPE_HOST, Protection::Plain) else {
        return false;
    };
    if !may_be_ours(frame, &mut work.packet.is_v4) || frame.0.add_ethernet().is_err() {
        return false;
    }
    let ethertype = if work.packet.is_v4 {
        ETHERTYPE_IPV4
    } else {
        ETHERTYPE_IPV6
    };
    frame.0.store(ETHERTYPE, &ethertype).is_ok()
}

/// Whether a packet is for a published port, or may be: ICMP errors and fragments have to be looked at more closely.
/// Most packets of such a device are for the host itself, and stay as they are.
#[inline(never)]
fn may_be_ours(frame: &TcFrame, is_v4: &mut bool) -> bool {
    // A whole header: for its first byte alone, the compiler makes a comparison that the verifier does not understand.
    let Ok(ip) = frame.header::<Ipv4>(0) else {
        return false;
    };
    *is_v4 = ip.version_ihl >> 4 == 4;
    let (packet, behind) = if *is_v4 {
        (admission::ipv4(frame, 0), size_of::<Ipv4>())
    } else {
        (admission::ipv6(frame, 0), size_of::<Ipv6>())
    };
    let Ok(packet) = packet else { return false };
    if !map::transit::is_own(&packet.destination) {
        return false;
    }
    !is_usual(&packet) || is_published(frame, &packet, behind)
}

#[inline(always)]
fn is_usual(packet: &Packet) -> bool {
    packet.is_plain
        && ![PROTOCOL_ICMP, PROTOCOL_ICMPV6, PROTOCOL_FRAGMENT].contains(&packet.protocol)
}

#[inline(always)]
fn is_published(frame: &TcFrame, packet: &Packet, at: usize) -> bool {
    let Ok([_, _, first, second]) = frame.header::<[u8; 4]>(at) else {
        return false;
    };
    let destination: Address = packet.destination;
    mesh::published(destination, packet.protocol, [*first, *second]).is_some()
}
