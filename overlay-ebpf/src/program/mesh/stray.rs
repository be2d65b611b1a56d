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
        state::{Slot, barrier, opaque},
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
    /// The endpoint at which the client of a published port has reached the container. The key is then that of the reverse entry.
    // The verifier checks each round of the loop on its own, so the rounds do as little as they can.
    #[inline(always)]
    pub(in crate::program) fn find(&mut self) -> Option<&'static ReplyPath> {
        for position in 0..REPLY_PATHS {
            self.container.position = position;
            let path = map::reply::path(&self.container)?;
            if move_to_path(path, &mut self.key) && has_client(&self.key) {
                return Some(path);
            }
        }
        None
    }
}

#[inline(never)]
fn move_to_path(path: &ReplyPath, key: &mut FlowKey) -> bool {
    let interface = map::interface::get(path.ifindex);
    interface.map(|interface| move_to(interface, key)).is_some()
}

#[inline(never)]
fn has_client(key: &FlowKey) -> bool {
    reply::entry(key).is_some()
}

/// Makes `key` that of a packet from an endpoint's own address. It does not branch on the family, which would double the verifier's work.
#[inline(always)]
fn move_to(interface: &Interface, key: &mut FlowKey) {
    let ipv6 = ipv6_mask(&key.destination);
    let own = |word: usize| interface.ipv6.words[word] & ipv6 | interface.ipv4.words[word] & !ipv6;
    key.source.words = [own(0), own(1)];
    key.scope = in_network(interface, key);
}

/// The scope that `key` has in an endpoint's network.
#[inline(always)]
fn in_network(interface: &Interface, key: &FlowKey) -> u32 {
    FlowKey::scope(interface.vni, (key.scope >> 24) as u8)
}

/// All ones for an IPv6 address, and 0 for an IPv4 address.
#[inline(always)]
fn ipv6_mask(address: &Address) -> u64 {
    let [high, low] = address.words;
    let prefix = low & u64::from_ne_bytes([255, 255, 255, 255, 0, 0, 0, 0]);
    let difference = opaque(high | prefix ^ Address::from_v4([0; 4]).words[1]);
    opaque(opaque(difference | difference.wrapping_neg()) >> 63).wrapping_neg()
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
    if parsed.icmp == Icmp::Error && !read_quote(frame, parsed, &mut slots.nat, &mut search.key) {
        return Ok(0);
    }
    barrier();
    let mut found = None;
    for position in 0..REPLY_PATHS {
        search.container.position = position;
        let Some(path) = map::reply::path(&search.container) else {
            break;
        };
        if let Some(interface) = map::interface::get(path.ifindex)
            && is_reply(interface, &mut search.key, parsed)?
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

/// Makes `key` that of a reply to the packet that an ICMP error quotes. False if the error does not go to that packet's sender.
#[inline(never)]
fn read_quote(frame: &TcFrame, error: &Parsed, slots: &mut nat::Slots, key: &mut FlowKey) -> bool {
    barrier();
    let Some(quote) = parse::quote(frame, &error.transport, &mut slots.quote) else {
        return false;
    };
    *key = quote.opposite_key(0);
    is_same(&error.key.destination, &key.destination)
}

/// Makes `parsed` a packet of this endpoint, and returns whether it is a reply there. `sent` is the key with which it was sent, or
/// that from [`read_quote`].
#[inline(never)]
fn is_reply(
    interface: &Interface,
    sent: &mut FlowKey,
    parsed: &mut Parsed,
) -> Result<bool, Reason> {
    barrier();
    move_to(interface, &mut parsed.key);
    let is_error = parsed.icmp == Icmp::Error;
    // TCP always replies from the address that its client has reached, and an error quotes that address.
    if (is_error || parsed.transport.protocol == PROTOCOL_TCP)
        && !is_same(&sent.source, &parsed.key.source)
    {
        return Ok(false);
    }
    barrier();
    if parsed.icmp == Icmp::Error {
        sent.scope = in_network(interface, sent);
        return Ok(has_client(sent));
    }
    track_fragment(parsed)?;
    Ok(!parsed.lacks_ports && has_client(&parsed.key))
}

#[inline(never)]
fn track_fragment(parsed: &mut Parsed) -> Result<(), Reason> {
    if parsed.transport.fragment == FragmentKind::Later {
        parsed.lookup_ports();
    }
    barrier();
    fragments::track_reply(parsed)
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
    if search.find().is_some()
        && let Some(entry) = reply::entry(&search.key)
    {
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
