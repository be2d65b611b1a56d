//! TC egress of the host's Ethernet devices. Drops packets that should be encrypted but are not. The kernel's xfrm policies ensure
//! that they are, unless somebody removes them.

use overlay_common::{encryption, network::NETWORK_ENCRYPTED, reason::Reason};
use overlay_ebpf::{
    decision::{cache::peek_ports, verdict::Verdict},
    departure::{egress, egress::Egress},
    packet::header::{ETHERTYPE_IPV6, Ethernet, PROTOCOL_UDP},
};

use crate::{
    map::{self, config},
    program::{TcFrame, cache},
};

/// Decides about a packet that is about to leave.
#[inline(always)]
pub(crate) fn decide(frame: &mut TcFrame) -> Result<Verdict, Reason> {
    if cache::is_replayed(frame) {
        return Ok(Verdict::PASS);
    }
    // Most packets end here.
    let may_be_vxlan = peek_ports(frame, |_, protocol, ports| {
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

#[inline(always)]
fn is_network_encrypted(vni: u32) -> bool {
    map::network::get(vni).is_some_and(|network| network.flags & NETWORK_ENCRYPTED != 0)
}
