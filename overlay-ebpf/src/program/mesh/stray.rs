//! Replies that would follow a container's default route, although their requests have come through one of its endpoints.
//!
//! A UDP socket that is bound to no address has no source by which a routing rule could select its replies, and a container that
//! forwards a port routes the replies before it restores their source. Only the connection's entry tells such a reply from a
//! packet that the container sends from the same port on its own.

use overlay_common::{
    address::Address,
    flow::FlowKey,
    interface::{INTERFACE_ENCRYPTED, Interface},
    node::DIRECT_NONE,
    reason::Reason,
    reply::{REPLY_PATHS, ReplyKey, ReplyPath},
};
use overlay_ebpf::{
    decision::{cache::Hints, protection::Protection, socket::is_same, verdict::Verdict},
    packet::{
        copy::copy,
        header::{PROTOCOL_TCP, PROTOCOL_UDP},
        transport::{FragmentKind, Icmp},
    },
};
use zerocopy::FromZeros;

use super::reply;
use crate::{
    map::{
        self,
        flow::FlowEntry,
        state::{Slot, barrier},
    },
    program::{
        TcFrame, conntrack,
        nat::{self, fragments},
        origin::Sender,
        parse::{self, Parsed},
    },
};

#[derive(Default)]
pub(in crate::program) struct Slots {
    search: Slot<Search>,
    parsed: Slot<Parsed>,
    sender: Slot<Sender>,
    nat: nat::Slots,
    hints: Slot<Hints>,
}

/// The search for a connection among the endpoints of a container.
// In another order, LLVM clears two fields together through misaligned stack.
#[repr(C)]
#[derive(FromZeros)]
pub(in crate::program) struct Search {
    /// The key of a reply. The search sets its source and its network.
    pub(in crate::program) key: FlowKey,
    pub(in crate::program) container: ReplyKey,
}

impl Search {
    /// The endpoint at which the client of a published port has reached the container, and the reverse entry of that connection.
    #[inline(always)]
    pub(in crate::program) fn find(&mut self) -> Option<(&'static ReplyPath, FlowEntry)> {
        for position in 0..REPLY_PATHS {
            self.container.position = position;
            let path = map::reply::path(&self.container)?;
            if let Some(entry) = lookup_at(path, &mut self.key) {
                return Some((path, entry));
            }
        }
        None
    }
}

#[inline(never)]
fn lookup_at(path: &ReplyPath, key: &mut FlowKey) -> Option<FlowEntry> {
    move_to(map::interface::get(path.ifindex)?, key);
    reply::entry(key)
}

/// Makes `key` that of a packet from an endpoint's own address.
#[inline(always)]
fn move_to(interface: &Interface, key: &mut FlowKey) {
    copy(own_address(interface, key), &mut key.source);
    key.scope = FlowKey::scope(interface.vni, (key.scope >> 24) as u8);
}

#[inline(always)]
fn own_address<'a>(interface: &'a Interface, key: &FlowKey) -> &'a Address {
    if key.destination.is_v4() {
        &interface.ipv4
    } else {
        &interface.ipv6
    }
}

/// Handles a packet that a container has sent to Docker's bridge like a reply at its endpoint, if it is one. Returns the host end of
/// that endpoint, or 0 if the packet is unchanged.
#[inline(always)]
pub(in crate::program) fn from_bridged(
    frame: &mut TcFrame,
    slots: &mut Slots,
    verdict: &mut Verdict,
) -> Result<u32, Reason> {
    let Some((search, parsed)) = begin(frame, &mut slots.search, &mut slots.parsed) else {
        return Ok(0);
    };
    copy(&parsed.key, &mut search.key);
    let mut found = None;
    for position in 0..REPLY_PATHS {
        search.container.position = position;
        let Some(path) = map::reply::path(&search.container) else {
            break;
        };
        if let Some(interface) = map::interface::get(path.ifindex)
            && is_reply(frame, interface, &search.key, parsed, &mut slots.nat)?
        {
            found = Some((path.ifindex, interface));
            break;
        }
    }
    let Some((ifindex, interface)) = found else {
        note_contact(parsed);
        return Ok(0);
    };
    let sender = slots.sender.zeroed();
    sender.vni = interface.vni;
    sender.protection = Protection::from_flag(interface.flags & INTERFACE_ENCRYPTED != 0);
    barrier();
    // The packet keeps its source until NAT replaces it, so that an ICMP error quotes what the container has sent.
    let hints = slots.hints.zeroed();
    let is_sent = reply::send(frame, sender, parsed, &mut slots.nat, hints, verdict)?;
    Ok(if is_sent { ifindex } else { 0 })
}

/// Reads a packet at a port of Docker's bridge. `None` if its container has no clients at its endpoints.
#[inline(always)]
fn begin<'a>(
    frame: &TcFrame,
    search: &'a mut Slot<Search>,
    parsed: &'a mut Slot<Parsed>,
) -> Option<(&'a mut Search, &'a mut Parsed)> {
    let search = search.zeroed();
    search.container = ReplyKey::of_bridge_port(frame.0.ifindex());
    map::reply::path(&search.container)?;
    Some((search, parse::packet(frame, 0, parsed).ok()?))
}

/// Makes `parsed` a packet of this endpoint, and returns whether it is a reply there. `sent` is the key with which it was sent.
#[inline(never)]
fn is_reply(
    frame: &TcFrame,
    interface: &Interface,
    sent: &FlowKey,
    parsed: &mut Parsed,
    slots: &mut nat::Slots,
) -> Result<bool, Reason> {
    barrier();
    // TCP always replies from the address that its client has reached.
    if parsed.transport.protocol == PROTOCOL_TCP
        && !is_same(&sent.source, own_address(interface, sent))
    {
        return Ok(false);
    }
    move_to(interface, &mut parsed.key);
    if parsed.icmp == Icmp::Error {
        let quote = parse::quote(frame, &parsed.transport, &mut slots.quote);
        let translation = slots.translation.zeroed();
        return Ok(quote.is_some_and(|quote| reply::lookup_quoted(parsed, quote, translation)));
    }
    if parsed.transport.fragment == FragmentKind::Later {
        parsed.lookup_ports();
    }
    fragments::track_reply(parsed)?;
    Ok(!parsed.lacks_ports && reply::entry(&parsed.key).is_some())
}

/// The host keeps the source port of a datagram, and the direct path would take the answers for those of a client.
#[inline(never)]
fn note_contact(parsed: &Parsed) {
    let key = &parsed.key;
    if parsed.transport.protocol == PROTOCOL_UDP
        && !parsed.lacks_ports
        && map::node::get().is_some_and(|node| node.direct(parsed.ip.is_v4) != DIRECT_NONE)
    {
        map::contact::note(&key.destination, key.destination_port, PROTOCOL_UDP);
    }
}

/// A UDP client may use one source port both at a port that Docker publishes and at one of ours. The container's replies to both
/// look alike, so they follow the latest request: this removes the entries of the other way, which its next request makes again.
#[inline(always)]
pub(in crate::program) fn to_bridged(frame: &TcFrame, slots: &mut Slots) {
    let Some((search, parsed)) = begin(frame, &mut slots.search, &mut slots.parsed) else {
        return;
    };
    if parsed.transport.protocol != PROTOCOL_UDP || !parsed.transport.has_header() {
        return;
    }
    turn(&parsed.key, &mut search.key);
    if let Some((_, entry)) = search.find() {
        turn_to_request(entry, &search.key, &mut parsed.key);
        conntrack::remove(entry, &search.key);
        map::cache::invalidate_flow(&search.key);
        map::cache::invalidate_flow(&parsed.key);
    }
}

#[inline(never)]
fn turn(key: &FlowKey, opposite: &mut FlowKey) {
    *opposite = key.opposite();
}

#[inline(never)]
fn turn_to_request(entry: FlowEntry, key: &FlowKey, request: &mut FlowKey) {
    *request = entry.flow().reverse_key(key);
}
