//! Packets from outside that are not VXLAN: a client's packet for a published port, an ICMP error about a reply, or, mostly,
//! the host's own traffic.

use overlay_common::{
    flow::{FLOW_FORWARD, SCOPE_HOST},
    reason::Reason,
    service::Port,
};
use overlay_ebpf::{
    decision::{cache::Hints, outbound, socket::is_same},
    packet::{header::PROTOCOL_UDP, quote::Quote},
};

use super::{
    Next, host,
    port::{self, Published},
};
use crate::{
    map,
    program::{
        TcFrame,
        forward::oversize::USUAL_FRAME,
        nat::{Translation, reassembly},
        origin::Origin,
        parse::Parsed,
    },
};

/// Fills `published` if the programs serve the packet now. The host gets all others, and forwards those for published ports
/// back to the programs.
#[inline(always)]
pub(super) fn classify(
    frame: &mut TcFrame,
    origin: &Origin,
    parsed: &mut Parsed,
    published: &mut Published,
    hints: &mut Hints,
) -> Result<Next, Reason> {
    if !parsed.transport.has_ports() {
        return Ok(Next::NotOurs);
    }
    if parsed.lacks_ports {
        // Nothing shows yet whom the packet is for.
        reassembly::take_mark(frame);
        reassembly::begin(parsed);
        return Ok(Next::NotOurs);
    }
    let key = &parsed.key;
    if origin.is_through_host && published.load_forwarded(key) {
        host::cache_if_busy(hints);
        return Ok(Next::Serve);
    }
    let port = port::of_packet(key);
    let is_reassembled = reassembly::take_mark(frame);
    let Some(port) = port else {
        return Ok(Next::NotOurs);
    };
    if origin.is_through_host {
        host::cache_if_busy(hints);
    } else if outbound::is_dns(&key.destination) || !map::transit::is_own(&key.destination) {
        // A port may be published at every address of the node, but never at the address of its DNS server.
        return Ok(Next::NotOurs);
    } else if !is_reassembled
        && (!host::takes_direct_path(frame.0.ifindex(), port, parsed)
            || reassembly::join(frame, parsed))
    {
        return Ok(Next::NotOurs);
    }
    if is_reassembled && parsed.ip.is_v4
        || frame.0.length() > USUAL_FRAME && is_merged(frame, parsed)
    {
        // The agent's rules have set the bit, or the client cannot make smaller packets.
        parsed.ip.dont_fragment = false;
    }
    admit(origin, port, parsed, published)?;
    Ok(Next::Serve)
}

/// The host's own processes reach its own tasks even if the port is not open to it.
#[inline(never)]
fn admit(
    origin: &Origin,
    port: &Port,
    parsed: &mut Parsed,
    published: &mut Published,
) -> Result<(), Reason> {
    published.load(port, &parsed.key, true);
    let allowed = port::check_client(port, &parsed.key);
    if !host::is_own_client(origin, &parsed.key.source) {
        return allowed;
    }
    // Their datagrams are made for the loopback device.
    parsed.ip.dont_fragment &= parsed.ip.protocol != PROTOCOL_UDP;
    if allowed.is_ok() || port.here.size == 0 {
        return allowed;
    }
    published.frontend.ring = port.here;
    Ok(())
}

/// Whether a bridge has reassembled the client's fragments (`br_netfilter`), or the card has merged its segments (LRO).
#[inline(always)]
fn is_merged(frame: &TcFrame, parsed: &Parsed) -> bool {
    !parsed.ip.is_v4 && parsed.ip.protocol == PROTOCOL_UDP || frame.0.exceeds_mtu()
}

/// Fills `translation` if an ICMP error from outside is about a task's reply.
#[inline(never)]
pub(super) fn lookup_quoted(
    origin: &Origin,
    error: &Parsed,
    quote: &Quote,
    translation: &mut Translation,
) -> Next {
    let key = quote.opposite_key(SCOPE_HOST);
    let Some(entry) = map::flow::lookup(&key) else {
        return Next::NotOurs;
    };
    let flow = entry.flow();
    if flow.kind != FLOW_FORWARD
        || flow.is_through_host() && !origin.is_through_host
        || !is_same(&error.key.destination, &key.destination)
    {
        return Next::NotOurs;
    }
    translation.load_entry(entry, &key);
    if translation.peer == 0 {
        Next::ToLocalTask
    } else {
        Next::ToRemoteTask
    }
}
