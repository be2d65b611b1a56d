//! Published ports (the routing mesh): a client outside sends to a port of any node. The packet goes to a task on
//! this node, or through the `ingress` network to another node, and the answers have the node's address. The client's
//! address is kept. A container that connects to its own node is an outside client with its transit address.
//!
//! | who | where | does |
//! |---|---|---|
//! | the entry node | [`host`] | lets the host's kernel forward from and to the client |
//! | the entry node | [`client`] | chooses a task, stores the flow in the scope of the host |
//! | the task's node | [`peer`] | rewrites the packet for the task, stores both directions |
//! | the task's node | [`answer`] | rewrites the task's answers, and sends them back the same way |
//! | the entry node | [`peer`] | sends the answers of known flows to the client |

pub(super) mod answer;
pub(super) mod choice;
pub(super) mod client;
pub(super) mod clients;
pub(super) mod host;
pub(super) mod peer;
mod rewrite;
mod serve;

use overlay_common::{
    address::Address,
    endpoint::EndpointKey,
    reason::Reason,
    service::{Port, PortKey, every_like},
    walk::Walk,
};
use overlay_ebpf::{
    arrival::{
        admission,
        admission::{ETHERNET, Packet},
    },
    decision::{mesh::TaskMacs, next::Next, outbound, verdict::Verdict},
    packet::side::Side,
};

use super::{
    TcFrame, answer as answers,
    forward::{deliver, encapsulate, encapsulate::Tunnel},
    outlined::outlined_verdict,
};
use crate::map::{self, scratch, work::Work};

/// Sends a client's packet to a task, or does what else was decided. All packets from outside pass here, so that the
/// verifier checks the following code only once.
#[inline(always)]
pub(super) fn serve_and_carry_out(
    frame: &mut TcFrame,
    work: &mut Work,
    mut next: Next,
) -> Result<Verdict, Reason> {
    if next == Next::Published {
        next = serve::serve(frame, work)?;
    }
    if next == Next::Refused {
        next = serve::refuse(frame, work)?;
    }
    carry_out(frame, work, next, Reason::UnexpectedMeshFrame)
}

/// Does what was decided. A packet that belongs to no published port is dropped for `reason`.
#[inline(always)]
pub(super) fn carry_out(
    frame: &mut TcFrame,
    work: &mut Work,
    next: Next,
    reason: Reason,
) -> Result<Verdict, Reason> {
    let side = match next {
        Next::NotOurs | Next::Error | Next::Published | Next::Refused => return Err(reason),
        Next::ToLocalTask => Some(Side::Destination),
        Next::ToClient | Next::ToEntryNode => Some(Side::Source),
        Next::Answered(_) | Next::ToRemoteTask => None,
    };
    // Both are read again where they are needed: otherwise the verifier would check all that follows once for each
    // value.
    work.next = Some(next);
    if let Some(side) = side {
        work.side = side;
        rewrite::end(frame, work)?;
    }
    if is_for_client(work) {
        return outlined_verdict(frame, work, to_client);
    }
    outlined_verdict(frame, work, send)
}

/// Whether the packet needs a route to a client. `work` then has its source and its walk.
#[inline(never)]
fn is_for_client(work: &mut Work) -> bool {
    work.verdict.walk = Some(match work.next {
        Some(Next::ToClient) if work.mesh_peer == 0 => Walk::PublishedAnswer,
        Some(Next::ToClient) => Walk::MeshReturned,
        Some(Next::Answered(walk)) if work.is_through_host => {
            work.task = work.key.destination;
            walk
        }
        _ => return false,
    });
    true
}

/// Sends a packet to its destination.
#[inline(always)]
fn send(frame: &mut TcFrame, work: &mut Work) -> Result<Verdict, Reason> {
    let (walk, is_for_task) = match work.next.ok_or(Reason::UnexpectedMeshFrame)? {
        Next::NotOurs | Next::Error | Next::Published | Next::Refused | Next::ToClient => {
            return Err(Reason::UnexpectedMeshFrame);
        }
        Next::Answered(walk) if work.mesh_peer == 0 => return Ok(answers::back(frame, walk)),
        Next::ToLocalTask => {
            let walk = if work.mesh_peer == 0 {
                Walk::Published
            } else {
                Walk::MeshDelivered
            };
            let key = EndpointKey::new(work.network, work.task);
            return deliver::into_container(frame, deliver::endpoint(&key)?, walk);
        }
        // Through the entry node.
        Next::Answered(walk) => {
            work.peer = work.mesh_peer;
            work.packet = read(frame, work.packet.is_v4)?;
            (walk, false)
        }
        Next::ToEntryNode => (Walk::MeshAnswered, false),
        Next::ToRemoteTask => (Walk::MeshSent, true),
    };
    let peer = map::peer::get(work.peer).ok_or(Reason::NoPeer)?;
    let macs = scratch::fill(|macs| *macs = TaskMacs::of(&work.task, work.is_through_entry_node))?;
    let mac = macs.destination;
    if is_for_task {
        frame.0.store(0, macs)?;
    }
    let tunnel = Tunnel {
        vni: ingress(),
        protection: work.protection,
    };
    encapsulate::to_peer(frame, tunnel, &work.packet, (mac, walk), peer)
}

/// Whether this is the ingress network, in which nodes forward packets of published ports.
#[inline(always)]
pub(super) fn is_ingress(vni: u32) -> bool {
    vni != 0 && ingress() == vni
}

/// The ingress network, or 0.
#[inline(always)]
pub(super) fn ingress() -> u32 {
    map::node::get().map_or(0, |node| node.ingress_vni)
}

/// What answers at a port. Not inlined: the verifier checks what follows once, and not for each entry that may be found.
#[inline(never)]
pub(super) fn published(address: Address, protocol: u8, port: [u8; 2]) -> Option<&'static Port> {
    if !map::service::may_be_published(port) {
        return None;
    }
    let mut key = PortKey::single(every_like(&address), protocol, port);
    if let Some(published) = map::service::port(&key) {
        return Some(published);
    }
    key.address = address;
    if let Some(published) = map::service::port(&key) {
        return Some(published);
    }
    in_range(&key)
}

/// What answers at a port of a range, at this address or all of its family.
#[inline(always)]
fn in_range(key: &PortKey) -> Option<&'static Port> {
    let mut every = *key;
    every.address = every_like(&key.address);
    if let Some(published) = map::service::port_in_range(&every) {
        return Some(published);
    }
    map::service::port_in_range(key)
}

#[inline(always)]
fn read(frame: &TcFrame, is_v4: bool) -> Result<Packet, Reason> {
    if is_v4 {
        admission::ipv4(frame, ETHERNET)
    } else {
        admission::ipv6(frame, ETHERNET)
    }
}

/// Sends a packet from this node's address `work.task` to a client, by the host's route to it. With direct return the
/// address is another node's.
#[inline(always)]
fn to_client(frame: &mut TcFrame, work: &mut Work) -> Result<Verdict, Reason> {
    let walk = work.verdict.walk.ok_or(Reason::NoWayBack)?;
    if work.is_through_host {
        return host::to_client(frame, work, walk);
    }
    if map::transit::behind(&work.packet.destination).is_some() {
        let node = map::node::get().ok_or(Reason::NoUnderlay)?;
        return Ok(Verdict::redirect(node.gateway_near, walk));
    }
    let (from, client) = (&work.task, &work.packet.destination);
    let (ifindex, next_hop) = if outbound::is_link_local(client) {
        // Every device has a route to link-local addresses.
        let ifindex = map::transit::device_of(from).ok_or(Reason::NoWayBack)?;
        (ifindex, Address::UNSPECIFIED)
    } else {
        frame.0.route(from, client)?
    };
    Ok(Verdict::to_neighbour(ifindex, next_hop, walk))
}
