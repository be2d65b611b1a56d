//! Published ports (the routing mesh): a client outside sends to a port of any node, the *entry node*. The packet goes to a
//! task on that node, or through the `ingress` network to another node. The task sees the client's own address, and the client
//! sees replies from the entry node. A container that connects to its own node is such a client, with its transit address.
//!
//! | node | module | job |
//! |---|---|---|
//! | entry node | [`host`] | lets the host's kernel forward between the client and the programs |
//! | entry node | [`client`] | recognises a client's packet |
//! | entry node | [`serve`] | selects a task, and tracks the connection |
//! | task's node | [`peer`] | recognises the packet that the entry node has sent on unchanged |
//! | task's node | [`serve`] | tracks both directions; then the packet gets DNAT |
//! | task's node | [`reply`] | reverses the DNAT for replies, and sends them to the entry node |
//! | task's node | [`stray`] | finds the replies that would follow the task's default route instead |
//! | entry node | [`peer`] | sends the replies of tracked connections to the client |
//!
//! If the entry node has the task, it does the jobs of both nodes. The host itself translates the ports in [`forwarded`].

mod client;
pub(super) mod flow;
pub(super) mod forwarded;
pub(super) mod host;
mod peer;
pub(super) mod port;
pub(super) mod reply;
mod serve;
pub(super) mod stray;

use overlay_common::{address::Address, reason::Reason, switch::mac_number, walk::Walk};
use overlay_ebpf::{
    decision::{
        cache::{Hints, Scope},
        mesh::{REASSIGNED, TaskMacs},
        outbound,
        verdict::Verdict,
    },
    packet::{copy::copy, transport::Icmp},
};

use self::port::Published;
use super::{
    TcFrame,
    forward::{
        deliver,
        encapsulate::{self, Outgoing, Tunnel},
    },
    nat::{self, Translation, fragments, sctp},
    origin::Origin,
    outlined::{outlined, outlined_into},
    parse::{self, Parsed},
    respond, segment,
};
use crate::map::{self, scratch, state::Slot};

/// Ethernet, IPv6 and TCP, which a refusal quotes.
const HEADERS: u32 = 74;

#[derive(Default)]
pub(crate) struct Slots {
    pub(super) parsed: Slot<Parsed>,
    pub(super) nat: nat::Slots,
    published: Slot<Published>,
    walk: Slot<Walk>,
}

/// The next step for a packet from outside of this node. Only one variant may have a field: then the type fits one word in
/// which every bit is defined, as the verifier requires.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Next {
    /// The packet belongs to no published port.
    NotOurs,
    /// The packet is a client's, and needs a task.
    Serve,
    ToLocalTask,
    ToRemoteTask,
    /// The packet is another node's reply for a client of this node.
    ToClient,
    /// The packet has become a response to its sender.
    Responded(Walk),
}

/// Handles a client's packet, or a packet that another node has sent in the ingress network. For a packet from outside
/// that belongs to no published port, `verdict` stays as it is.
#[inline(always)]
pub(super) fn inbound(
    frame: &mut TcFrame,
    origin: &Origin,
    is_from_client: bool,
    slots: &mut Slots,
    hints: &mut Hints,
    verdict: &mut Verdict,
) -> Result<(), Reason> {
    let not_ours = || match (origin.peer, origin.is_through_host) {
        (0, false) => Ok(()),
        (0, true) => Err(Reason::ClosedPort),
        _ => Err(Reason::UnexpectedMeshFrame),
    };
    hints.scope = Scope::Flow;
    let parsed = match parse::packet(frame, origin.vni, &mut slots.parsed) {
        Ok(parsed) => parsed,
        Err(Reason::Malformed) if origin.peer != 0 => return Err(Reason::Malformed),
        Err(_) => return not_ours(),
    };
    let (published, translation) = (slots.published.zeroed(), slots.nat.translation.zeroed());
    let mut next;
    if parsed.icmp == Icmp::Error {
        let Some(quote) = parse::quote(frame, &parsed.transport, &mut slots.nat.quote) else {
            return not_ours();
        };
        next = if is_from_client {
            client::lookup_quoted(origin, parsed, quote, translation)
        } else {
            outlined(Next::NotOurs, || {
                peer::lookup_quoted(origin, parsed, quote, translation)
            })?
        };
        if next == Next::ToLocalTask {
            nat::translate_error(frame, parsed, quote, &translation.reverse_key)?;
        }
    } else {
        next = if is_from_client {
            outlined(Next::NotOurs, || {
                client::classify(frame, origin, parsed, published, hints)
            })
        } else {
            outlined(Next::NotOurs, || {
                peer::classify(frame, origin, parsed, published, translation)
            })
        }?;
        if next == Next::Serve {
            let flow = &mut slots.nat.flow;
            next = match outlined(Next::NotOurs, || {
                serve::request(frame, origin, parsed, published, flow, translation)
            }) {
                Ok(next) => next,
                Err(reason) => {
                    frame.0.pull(HEADERS);
                    let (frontend, slot) = (&published.frontend, &mut slots.nat.refusal);
                    Next::Responded(nat::refuse(frame, parsed, frontend, reason, slot)?)
                }
            };
        }
        if next == Next::ToLocalTask {
            fragments::track_request(parsed);
            sctp::prepare(frame, parsed, &translation.reverse_key)?;
            nat::translate(frame, parsed, &translation.reverse_key)?;
        }
    }
    let walk = match next {
        Next::NotOurs | Next::Serve => return not_ours(),
        Next::ToLocalTask => {
            return outlined_into(verdict, || to_local_task(frame, origin, translation));
        }
        Next::ToRemoteTask => Walk::MeshSent,
        Next::ToClient => Walk::MeshReturned,
        Next::Responded(walk) if origin.peer == 0 && !origin.is_through_host => {
            *verdict = respond::back(frame, walk);
            return Ok(());
        }
        Next::Responded(walk) => {
            let walk = slots.walk.hide(walk);
            turn_around(frame, origin, parsed, translation)?;
            walk
        }
    };
    let walk = slots.walk.hide(walk);
    send::<false>(
        frame,
        parsed,
        translation,
        walk,
        &mut slots.nat.outgoing,
        hints,
        verdict,
    )
}

/// Parses a packet again that has become a reset or an ICMP error, and directs it back to where the original came from.
#[inline(never)]
fn turn_around(
    frame: &TcFrame,
    origin: &Origin,
    parsed: &mut Parsed,
    translation: &mut Translation,
) -> Result<(), Reason> {
    copy(&parsed.key, &mut translation.reverse_key);
    (translation.peer, translation.is_through_host) = (origin.peer, origin.is_through_host);
    parse::read(frame, origin.vni, parsed)
}

#[inline(always)]
fn to_local_task(
    frame: &mut TcFrame,
    origin: &Origin,
    translation: &Translation,
) -> Result<Verdict, Reason> {
    let key = translation.receiver();
    let Some(task) = map::endpoint::get(&key) else {
        return Err(deliver::why_missing(&key));
    };
    let walk = if origin.peer == 0 {
        Walk::Published
    } else {
        Walk::MeshDelivered
    };
    segment::clamp_incoming(frame, &task)?;
    deliver::into_container(frame, &task, walk)
}

/// Sends a packet to another node, or to a client of this node.
#[inline(always)]
fn send<const IS_FROM_CONTAINER: bool>(
    frame: &mut TcFrame,
    parsed: &Parsed,
    translation: &Translation,
    walk: Walk,
    slot: &mut Slot<Outgoing>,
    hints: &mut Hints,
    verdict: &mut Verdict,
) -> Result<(), Reason> {
    if translation.peer == 0 {
        outlined_into(verdict, || to_client(frame, parsed, translation, walk))
    } else {
        let outgoing = to_node(parsed, translation, walk, slot);
        write_macs(frame, translation, outgoing)?;
        encapsulate::to_peer::<IS_FROM_CONTAINER>(frame, outgoing, hints, verdict)
    }
}

/// Prepares a packet for the ingress network.
#[inline(never)]
fn to_node<'a>(
    parsed: &Parsed,
    translation: &Translation,
    walk: Walk,
    slot: &'a mut Slot<Outgoing>,
) -> &'a mut Outgoing {
    let tunnel = Tunnel {
        vni: map::node::ingress_vni(),
        protection: translation.protection,
    };
    slot.set(Outgoing {
        packet: parsed.ip,
        mac: 0,
        sender: 0,
        tunnel,
        peer: translation.peer,
        walk,
    })
}

/// The Ethernet addresses of a request name its task. Those of a reply only say whether it is [`REASSIGNED`].
#[inline(never)]
fn write_macs(
    frame: &mut TcFrame,
    translation: &Translation,
    outgoing: &mut Outgoing,
) -> Result<(), Reason> {
    if outgoing.tunnel.vni == 0 {
        return Err(Reason::NoIngress);
    }
    let (key, is_request) = (&translation.reverse_key, outgoing.walk == Walk::MeshSent);
    let server = if is_request {
        key.source
    } else {
        key.destination
    };
    let macs =
        scratch::fill(|macs| *macs = TaskMacs::of(&server, translation.is_through_entry_node))?;
    if is_request {
        frame.0.store(0, &*macs)?;
    }
    map::state::barrier();
    let mut destination = macs.destination;
    destination[0] |= u8::from(translation.is_reassigned) * REASSIGNED;
    outgoing.mac = mac_number(&destination);
    Ok(())
}

/// Sends a reply by the host's route to the client. With direct server return, its source is an address of the entry node.
#[inline(always)]
fn to_client(
    frame: &mut TcFrame,
    parsed: &Parsed,
    translation: &Translation,
    walk: Walk,
) -> Result<Verdict, Reason> {
    let key = &translation.reverse_key;
    let (client, source) = (&key.source, &key.destination);
    if translation.is_through_host {
        return host::to_client(frame, &parsed.transport, source, walk);
    }
    if map::transit::endpoint_of(client).is_some() {
        let node = map::node::get().ok_or(Reason::NoUnderlay)?;
        return Ok(Verdict::redirect(node.gateway_near, walk));
    }
    let (ifindex, next_hop) = if outbound::is_link_local(client) {
        // Every device has a route to link-local addresses.
        let ifindex = map::transit::device_of(source).ok_or(Reason::NoWayBack)?;
        (ifindex, Address::UNSPECIFIED)
    } else {
        frame.0.route(source, client)?
    };
    Ok(Verdict::to_neighbour(ifindex, next_hop, walk))
}
