//! TC ingress of a device whose packets have no Ethernet header, such as a VPN's: serves clients of published ports,
//! and lets the rest pass.

use overlay_common::{reason::Reason, service::PortKey};
use overlay_ebpf::{
    arrival::admission::{self, Packet},
    decision::{cache::Hints, verdict::Verdict},
    packet::header::{
        ETHERTYPE_IPV4, ETHERTYPE_IPV6, Ipv4, Ipv6, PROTOCOL_FRAGMENT, PROTOCOL_ICMP,
        PROTOCOL_ICMPV6,
    },
};

use crate::{
    map::{
        self,
        state::{Slot, barrier},
    },
    program::{TcFrame, mesh, origin::Origin},
};

/// IPv6 and TCP.
const HEADERS: u32 = 60;

/// Offset of an Ethernet header's type.
const ETHERTYPE: u32 = 12;

#[derive(Default)]
pub(crate) struct Slots {
    origin: Slot<Origin>,
    mesh: mesh::Slots,
    /// Nothing reads them: this hook has no flow cache.
    hints: Slot<Hints>,
    verdict: Slot<Verdict>,
}

#[inline(always)]
pub(crate) fn decide(frame: &mut TcFrame, slots: &mut Slots) -> Result<Verdict, Reason> {
    if !prepare(frame) {
        return Ok(Verdict::PASS);
    }
    let (origin, hints) = (slots.origin.zeroed(), slots.hints.zeroed());
    let verdict = slots.verdict.set(Verdict::PASS);
    mesh::inbound(frame, origin, true, &mut slots.mesh, hints, verdict)?;
    barrier();
    Ok(*verdict)
}

/// Puts an Ethernet header before a packet that may be ours; returns whether it did. The kernel removes the header again
/// if the packet is the host's own. Not inlined, so that the verifier checks the following code only once.
#[inline(never)]
fn prepare(frame: &mut TcFrame) -> bool {
    frame.0.pull(HEADERS);
    let mut is_v4 = false;
    if !may_be_ours(frame, &mut is_v4) || frame.0.add_ethernet().is_err() {
        return false;
    }
    let ethertype = if is_v4 {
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
    let key = PortKey::single(packet.destination, packet.protocol, [*first, *second]);
    mesh::port::lookup(&key).is_some()
}
