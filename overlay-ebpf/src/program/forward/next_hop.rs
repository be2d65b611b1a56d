//! Frames whose Ethernet destination is not that of their IP destination. They go to the endpoint that they name, such
//! as a router, or one with a floating address.

use overlay_common::{
    address::Address, endpoint::EndpointKey, reason::Reason, route::NOBODY, switch::StationKey,
    walk::Walk,
};
use overlay_ebpf::{
    arrival::{switch, switch::GATEWAY},
    decision::{socket::is_same, verdict::Verdict},
};

use super::{encapsulate, encapsulate::Tunnel};
use crate::{
    map::{self, work::Work},
    program::{TcFrame, answer},
};

/// Who has an Ethernet address.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(in crate::program) enum Holder {
    /// The endpoint of this node behind `work.device`.
    Local,
    /// An endpoint of the node `work.peer`, with the address `work.task` unless that is `::`.
    Remote,
    /// Nobody: it belongs to an address of the network that is not in use.
    Gone,
    /// Nobody that is known.
    Unknown,
}

/// Looks up an Ethernet address in the network `work.vni`.
#[inline(never)]
pub(in crate::program) fn holder(mac: u64, work: &mut Work) -> Holder {
    let key = StationKey::new(work.vni, mac);
    work.device = map::switch::station(&key);
    work.task = Address::UNSPECIFIED;
    if work.device == 0 {
        if let Some(learned) = map::switch::learned(&key) {
            (work.device, work.peer, work.task) = (learned.ifindex, learned.peer, learned.address);
        } else if let Some(network) = map::network::get(work.vni) {
            (work.peer, work.task) = (0, switch::origin(mac, network));
        } else {
            return Holder::Unknown;
        }
    }
    map::work::barrier();
    locate(work)
}

#[inline(always)]
fn locate(work: &mut Work) -> Holder {
    if work.device != 0 {
        return match map::interface::get(work.device) {
            Some(interface) if interface.vni == work.vni => Holder::Local,
            Some(_) | None => Holder::Gone,
        };
    }
    if work.peer != 0 {
        return Holder::Remote;
    }
    match map::route::get(&EndpointKey::new(work.vni, work.task)) {
        None => Holder::Unknown,
        Some(route) if route.peer == NOBODY => Holder::Gone,
        Some(route) => {
            work.peer = route.peer;
            Holder::Remote
        }
    }
}

/// Who gets a container's packet.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(in crate::program) enum Receiver {
    /// Whoever has its IP destination.
    Destination,
    /// The endpoint behind `work.device`.
    Local,
    /// The node `work.peer`.
    Remote,
    Nobody,
}

/// Decides by the Ethernet destination `mac` about the packet in `work`. A container may still have the former address
/// of a neighbour, but never that of a gateway: what it sends to an unknown one must not leave through the host.
#[inline(never)]
pub(in crate::program) fn receiver(mac: u64, work: &mut Work) -> Receiver {
    if mac == GATEWAY || !work.is_outside && mac == switch::derived(&work.packet.destination) {
        return Receiver::Destination;
    }
    match holder(mac, work) {
        Holder::Local if is_destination(work) => Receiver::Destination,
        Holder::Local => Receiver::Local,
        Holder::Remote | Holder::Gone if is_same(&work.task, &work.packet.destination) => {
            Receiver::Destination
        }
        Holder::Remote => Receiver::Remote,
        Holder::Unknown if !work.is_outside => Receiver::Destination,
        Holder::Gone | Holder::Unknown => Receiver::Nobody,
    }
}

/// Whether a peer's packet in `work` names an endpoint of this node that does not have its IP destination.
#[inline(never)]
pub(in crate::program) fn is_local(mac: u64, work: &mut Work) -> bool {
    let is_derived = work.packet.is_v4 && mac == switch::derived(&work.packet.destination);
    !is_derived && holder(mac, work) == Holder::Local && !is_destination(work)
}

/// Whether the packet in `work` is for an address of the endpoint behind `work.device`.
#[inline(always)]
fn is_destination(work: &Work) -> bool {
    map::interface::get(work.device).is_some_and(|interface| {
        is_same(&interface.ipv4, &work.packet.destination)
            || is_same(&interface.ipv6, &work.packet.destination)
    })
}

/// Whether an endpoint of this node may have an Ethernet address.
#[inline(never)]
pub(in crate::program) fn may_be_here(vni: u32, mac: u64) -> bool {
    let key = StationKey::new(vni, mac);
    map::switch::station(&key) != 0
        || map::switch::learned(&key).is_some_and(|learned| learned.ifindex != 0)
}

/// Delivers a frame as it is to the endpoint behind `work.device`.
#[inline(always)]
pub(in crate::program) fn to_endpoint(frame: &TcFrame, work: &Work) -> Result<Verdict, Reason> {
    if work.device == frame.0.ifindex() {
        return Err(Reason::NoNextHop);
    }
    Ok(Verdict::through_host_end(work.device, Walk::Switched))
}

/// Sends a frame as it is to the node `work.peer`. `is_packet`: `work` has its IP packet, which may be too big.
#[inline(always)]
pub(in crate::program) fn to_node(
    frame: &mut TcFrame,
    work: &Work,
    is_packet: bool,
) -> Result<Verdict, Reason> {
    let peer = map::peer::get(work.peer).ok_or(Reason::NoPeer)?;
    if is_packet && encapsulate::refuse_oversize(frame, &work.packet, peer, work.protection)? {
        return Ok(answer::back(frame, Walk::MtuReported));
    }
    let tunnel = Tunnel {
        vni: work.vni,
        protection: work.protection,
    };
    encapsulate::prepare_device(frame, tunnel, peer, Walk::Device)
}
