//! Packets that another node has sent in the ingress network: a client's packet for a task of this node, or a reply for a
//! client of this node.

use overlay_common::{
    flow::{FLOW_FORWARD, FlowKey, SCOPE_HOST},
    reason::Reason,
    service::{PORT_ENCRYPTED, PORT_HOST},
    walk::Walk,
};
use overlay_ebpf::{
    decision::{mesh::REASSIGNED, protection::Protection, socket::is_same},
    packet::{
        header::{Ethernet, Tcp},
        quote::Quote,
    },
};

use super::{
    Next, host,
    port::{self, Published},
};
use crate::{
    map::{self, flow::FlowEntry},
    program::{
        TcFrame,
        conntrack::{self, Direction},
        nat::{Translation, fragments},
        origin::Origin,
        parse::Parsed,
    },
};

/// Fills `published` for a client's packet, or `translation` for a reply.
#[inline(always)]
pub(super) fn classify(
    frame: &mut TcFrame,
    origin: &Origin,
    parsed: &Parsed,
    published: &mut Published,
    translation: &mut Translation,
) -> Result<Next, Reason> {
    if parsed.lacks_ports {
        return Err(Reason::UnknownFragment);
    }
    if let Some(entry) = lookup_client(origin, &parsed.key, translation) {
        check_encryption(origin, translation.protection)?;
        if parsed.tcp_flags & Tcp::SYN != 0
            && frame.header::<Ethernet>(0)?.destination[0] & REASSIGNED != 0
        {
            entry.set_backend(0);
        }
        fragments::track_request(parsed);
        let protocol = parsed.transport.protocol;
        conntrack::update(entry, Direction::Opposite, protocol, parsed.tcp_flags);
        if host::refuse_oversize(frame, parsed, translation)? {
            return Ok(Next::Responded(Walk::MtuReported));
        }
        return Ok(Next::ToClient);
    }
    let port = port::of_packet(&parsed.key).filter(|port| port.flags & PORT_HOST == 0);
    let port = port.ok_or(Reason::UnexpectedMeshFrame)?;
    let required = Protection::from_flag(port.flags & PORT_ENCRYPTED != 0);
    check_encryption(origin, required)?;
    published.load(port, &parsed.key, false);
    Ok(Next::Serve)
}

/// Finds the client's connection that a reply with this key belongs to, and fills `translation`. The connection's task must be
/// on the node that has sent the reply: no other packet from there may leave this node.
#[inline(never)]
fn lookup_client(
    origin: &Origin,
    reply_key: &FlowKey,
    translation: &mut Translation,
) -> Option<FlowEntry> {
    if !map::transit::is_entry(&reply_key.source) {
        return None;
    }
    translation.reverse_key = FlowKey {
        scope: FlowKey::scope(SCOPE_HOST, (reply_key.scope >> 24) as u8),
        ..reply_key.opposite()
    };
    let entry = map::flow::lookup(&translation.reverse_key)?;
    let flow = entry.flow();
    if flow.kind != FLOW_FORWARD || flow.peer() != origin.peer {
        return None;
    }
    translation.protection = Protection::from_flag(flow.is_encrypted());
    translation.is_through_host = flow.is_through_host();
    Some(entry)
}

/// Fails if another node has sent a packet in the clear that must be encrypted.
#[inline(always)]
pub(super) fn check_encryption(origin: &Origin, required: Protection) -> Result<(), Reason> {
    if required == Protection::Encrypted
        && origin.protection == Protection::Plain
        && origin.peer != 0
    {
        return Err(Reason::Cleartext);
    }
    Ok(())
}

/// Fills `translation` for an ICMP error: a task's error goes to the client, and an error about a reply goes to the task.
#[inline(always)]
pub(super) fn lookup_quoted(
    origin: &Origin,
    error: &Parsed,
    quote: &Quote,
    translation: &mut Translation,
) -> Result<Next, Reason> {
    let key = quote.opposite_key(origin.vni);
    if !is_same(&error.key.destination, &key.destination) {
        return Err(Reason::UnexpectedMeshFrame);
    }
    let is_for_client = is_same(&error.key.source, &key.source)
        && lookup_client(origin, &key, translation).is_some();
    let next = if is_for_client {
        Next::ToClient
    } else {
        let entry = map::flow::lookup(&key).filter(|entry| entry.flow().kind == FLOW_FORWARD);
        translation.load_entry(entry.ok_or(Reason::UnexpectedMeshFrame)?, &key);
        Next::ToLocalTask
    };
    check_encryption(origin, translation.protection)?;
    Ok(next)
}
