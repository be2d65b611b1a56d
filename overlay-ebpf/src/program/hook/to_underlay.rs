//! TC egress of the host's Ethernet devices. Learns what has become of containers' packets for the
//! outside, and drops packets that should be encrypted but are not. The kernel's xfrm policies ensure that they are,
//! unless somebody removes them.

use overlay_common::{
    encryption, marks::ticket::FRAGMENTABLE, network::NETWORK_ENCRYPTED, reason::Reason,
};
use overlay_ebpf::{
    arrival::admission::ETHERNET,
    decision::{cache::glance, verdict::Verdict},
    departure::{egress, egress::Egress},
    packet::header::{ETHERTYPE_IPV4, ETHERTYPE_IPV6, Ethernet, Ipv4, PROTOCOL_UDP},
};

use crate::{
    map::{self, config},
    program::{
        TcFrame, cache,
        outside::{firewall, learn},
    },
};

/// Ethernet, IP and TCP without options.
const RESET_V4: u32 = 54;
const RESET_V6: u32 = 74;

/// Decides about a packet that is about to leave.
#[inline(always)]
pub(crate) fn decide(frame: &mut TcFrame) -> Result<Verdict, Reason> {
    if cache::is_repeated(frame) {
        return Ok(Verdict::PASS);
    }
    if frame.0.ticket() & FRAGMENTABLE != 0 {
        allow_fragments(frame)?;
    }
    learn::leave(frame);
    if is_own_reset(frame) && is_stray_reset(frame) {
        return Err(Reason::StrayReset);
    }
    // Most packets end here.
    let may_be_vxlan = glance(frame, |_, protocol, ports| {
        protocol == PROTOCOL_UDP && ports.destination.get() == config::port()
    });
    if may_be_vxlan == Some(false) {
        return Ok(Verdict::PASS);
    }
    frame.0.pull(egress::HEADERS_V4);
    let Ok(ethernet) = frame.header::<Ethernet>(0) else {
        return Ok(Verdict::PASS);
    };
    if ethernet.ethertype == ETHERTYPE_IPV6 {
        frame.0.pull(egress::HEADERS_V6);
    }
    let is_asked = encryption::is_ours(config::mark(), frame.0.mark());
    let is_encrypted = match egress::read(frame, config::port()) {
        Ok(Egress::Other) | Err(_) => false,
        Ok(Egress::Fragment) => is_asked,
        Ok(Egress::Vxlan { vni }) => is_asked || is_network_encrypted(vni),
    };
    if is_encrypted {
        return Err(Reason::Unencrypted);
    }
    Ok(Verdict::PASS)
}

/// The kernel's resets have no options, and so their length tells most other packets from them.
#[inline(always)]
fn is_own_reset(frame: &TcFrame) -> bool {
    matches!(frame.0.length(), RESET_V4 | RESET_V6) && !frame.0.was_received()
}

#[inline(never)]
fn is_stray_reset(frame: &TcFrame) -> bool {
    map::work::current().is_ok_and(|work| {
        cache::read_plain(frame, &mut work.result) && firewall::is_stray_reset(frame, work)
    })
}

/// Clears the bit "don't fragment", which the copy by the agent's rules has got.
#[inline(never)]
fn allow_fragments(frame: &mut TcFrame) -> Result<(), Reason> {
    /// Offsets of the flags and of the checksum.
    const FLAGS: u32 = ETHERNET as u32 + 6;
    const CHECKSUM: u32 = ETHERNET as u32 + 10;

    frame.0.set_ticket(frame.0.ticket() & !FRAGMENTABLE);
    let (Ok(ethernet), Ok(ip)) = (frame.header::<Ethernet>(0), frame.header::<Ipv4>(ETHERNET))
    else {
        return Ok(());
    };
    if ethernet.ethertype != ETHERTYPE_IPV4 || ip.flags_offset.get() != Ipv4::DONT_FRAGMENT {
        return Ok(());
    }
    frame
        .0
        .correct_ip(CHECKSUM, Ipv4::DONT_FRAGMENT.to_be().into(), 0)?;
    frame.0.store(FLAGS, &0_u8)
}

#[inline(always)]
fn is_network_encrypted(vni: u32) -> bool {
    map::network::get(vni).is_some_and(|network| network.flags & NETWORK_ENCRYPTED != 0)
}
