//! A task's replies to the clients of published ports, on the task's node.

use overlay_common::{
    flow::{FLOW_REVERSE, FlowKey, SCOPE_HOST},
    reason::Reason,
    walk::Walk,
};
use overlay_ebpf::{
    decision::{
        cache::{Hints, Scope},
        socket::is_same,
        verdict::Verdict,
    },
    packet::{quote::Quote, transport::Icmp},
};

use super::host;
use crate::{
    map::{self, flow::FlowEntry},
    program::{
        TcFrame,
        conntrack::{self, Direction},
        forward::encapsulate,
        nat::{self, Translation, fragments, sctp},
        origin::Sender,
        parse::{self, Parsed},
        respond,
    },
};

/// Reverses the NAT of a container's packet to the outside, and sends the packet to its client or entry node. False if the
/// packet is neither a reply nor an ICMP error about a client's packet.
#[inline(always)]
pub(in crate::program) fn send(
    frame: &mut TcFrame,
    sender: &Sender,
    parsed: &mut Parsed,
    slots: &mut nat::Slots,
    hints: &mut Hints,
    verdict: &mut Verdict,
) -> Result<bool, Reason> {
    fragments::track_reply(parsed)?;
    let translation = slots.translation.zeroed();
    translation.protection = sender.protection;
    if parsed.icmp == Icmp::Error {
        let quote = parse::quote(frame, &parsed.transport, &mut slots.quote);
        let Some(quote) = quote.filter(|quote| lookup_quoted(parsed, quote, translation)) else {
            return Ok(false);
        };
        nat::translate_error(frame, parsed, quote, &translation.reverse_key)?;
    } else {
        if !track(parsed, translation) {
            return Ok(false);
        }
        // Before NAT, so that the ICMP error quotes what the task has sent.
        let is_refused = if translation.peer == 0 {
            host::refuse_oversize(frame, parsed, translation)?
        } else {
            encapsulate::refuse_oversize_to(frame, &parsed.ip, translation)?
        };
        if is_refused {
            *verdict = respond::back(frame, Walk::MtuReported);
            return Ok(true);
        }
        sctp::prepare(frame, parsed, &translation.reverse_key)?;
        nat::translate(frame, parsed, &translation.reverse_key)?;
    }
    hints.scope = Scope::Flow;
    let walk = if translation.peer == 0 {
        Walk::PublishedReply
    } else {
        Walk::MeshReplied
    };
    super::send::<true>(
        frame,
        parsed,
        translation,
        walk,
        &mut slots.outgoing,
        hints,
        verdict,
    )
    .map(|()| true)
}

/// Updates the connection of a reply, and loads its translation. False if the packet is no reply.
#[inline(never)]
fn track(parsed: &Parsed, translation: &mut Translation) -> bool {
    if parsed.lacks_ports {
        return false;
    }
    let Some(entry) = lookup(&parsed.key, translation) else {
        return false;
    };
    let protocol = parsed.transport.protocol;
    conntrack::update(entry, Direction::Own, protocol, parsed.tcp_flags);
    true
}

/// Loads the translation for a task's ICMP error about a client's packet. False for other errors.
#[inline(never)]
fn lookup_quoted(error: &Parsed, quote: &Quote, translation: &mut Translation) -> bool {
    let key = quote.opposite_key(error.key.vni());
    is_same(&error.key.source, &key.source)
        && is_same(&error.key.destination, &key.destination)
        && lookup(&key, translation).is_some()
}

/// Loads the translation of [`entry`].
#[inline(always)]
fn lookup(key: &FlowKey, translation: &mut Translation) -> Option<FlowEntry> {
    let entry = entry(key)?;
    translation.load_entry(entry, key);
    Some(entry)
}

/// The reverse entry with this key, if its client is outside.
#[inline(always)]
pub(super) fn entry(key: &FlowKey) -> Option<FlowEntry> {
    let entry = map::flow::lookup(key)?;
    let flow = entry.flow();
    let is_outside = flow.vni == SCOPE_HOST || flow.vni == map::node::ingress_vni();
    (flow.kind == FLOW_REVERSE && is_outside).then_some(entry)
}
