//! Frames whose Ethernet destination is not that of their IP destination. They go to the endpoint that they name, such
//! as a router, or one with a floating address.

use overlay_common::{
    address::Address, endpoint::EndpointKey, reason::Reason, route::NOBODY, switch::StationKey,
    walk::Walk,
};
use overlay_ebpf::{
    arrival::switch::{self, GATEWAY},
    decision::{socket::is_same, verdict::Verdict},
};
use zerocopy::FromZeros;

use super::{
    encapsulate::{self, Tunnel},
    stamp,
};
use crate::{
    map,
    program::{TcFrame, origin::Sender, parse, respond},
};

/// Who has an Ethernet address.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(in crate::program) enum Holder {
    /// The endpoint of this node behind [`Station::ifindex`].
    Local,
    /// An endpoint of the node [`Station::peer`].
    Remote,
    /// Nobody: the Ethernet address is derived from an IP address of the network that is not in use.
    Gone,
    Unknown,
}

/// Where an Ethernet address is. Fields that do not apply are zero.
#[derive(FromZeros)]
pub(in crate::program) struct Station {
    /// The IP address of the endpoint on another node.
    pub(in crate::program) address: Address,
    pub(in crate::program) ifindex: u32,
    pub(in crate::program) peer: u32,
}

/// Looks up an Ethernet address, and fills `station`, which must be zeroed.
#[inline(never)]
pub(in crate::program) fn lookup(vni: u32, mac: u64, station: &mut Station) -> Holder {
    let key = StationKey::new(vni, mac);
    station.ifindex = map::switch::station(&key);
    if station.ifindex == 0 {
        if let Some(learned) = map::switch::learned(&key) {
            (station.address, station.ifindex) = (learned.address, learned.ifindex);
            station.peer = learned.peer;
        } else if let Some(network) = map::network::get(vni) {
            station.address = switch::origin(mac, network);
            return lookup_route(vni, station);
        } else {
            return Holder::Unknown;
        }
    }
    if station.ifindex != 0 {
        return match map::interface::get(station.ifindex) {
            Some(interface) if interface.vni == vni => Holder::Local,
            Some(_) | None => Holder::Gone,
        };
    }
    if station.peer != 0 {
        return Holder::Remote;
    }
    lookup_route(vni, station)
}

/// Finds the node that has [`Station::address`].
#[inline(always)]
fn lookup_route(vni: u32, station: &mut Station) -> Holder {
    match map::route::get(&EndpointKey::new(vni, station.address)) {
        None => Holder::Unknown,
        Some(route) if route.peer == NOBODY => Holder::Gone,
        Some(route) => {
            station.peer = route.peer;
            Holder::Remote
        }
    }
}

/// Looks up the Ethernet destination `mac` of a container's packet. `None` if the packet goes to its IP destination `key`.
///
/// A container may still have the former Ethernet address of a neighbour, but never that of a gateway. So a packet for the
/// outside that names an unknown next hop must not leave through the host.
#[inline(never)]
pub(in crate::program) fn lookup_next_hop(
    key: &EndpointKey,
    mac: u64,
    is_outside: bool,
    station: &mut Station,
) -> Option<Holder> {
    if mac == GATEWAY || !is_outside && mac == switch::derived(&key.address) {
        return None;
    }
    match lookup(key.vni, mac, station) {
        Holder::Local if has_address(station.ifindex, &key.address) => None,
        Holder::Remote | Holder::Gone if is_same(&station.address, &key.address) => None,
        Holder::Unknown if !is_outside => None,
        holder @ (Holder::Local | Holder::Remote | Holder::Gone | Holder::Unknown) => Some(holder),
    }
}

/// The host end of the endpoint of this node that has the Ethernet address `mac`, but not the IP destination `key` of a peer's
/// packet; or 0.
#[inline(never)]
pub(in crate::program) fn local_next_hop(key: &EndpointKey, mac: u64) -> u32 {
    if key.address.is_v4() && mac == switch::derived(&key.address) {
        return 0;
    }
    local_station(key.vni, mac)
        .filter(|ifindex| !has_address(*ifindex, &key.address))
        .unwrap_or(0)
}

/// The host end of the endpoint of this node that has an Ethernet address.
#[inline(always)]
pub(in crate::program) fn local_station(vni: u32, mac: u64) -> Option<u32> {
    let mut station = Station::new_zeroed();
    (lookup(vni, mac, &mut station) == Holder::Local).then_some(station.ifindex)
}

#[inline(always)]
fn has_address(ifindex: u32, address: &Address) -> bool {
    map::interface::get(ifindex).is_some_and(|interface| {
        is_same(&interface.ipv4, address) || is_same(&interface.ipv6, address)
    })
}

/// Whether an endpoint of this node may have an Ethernet address. Cheaper than [`local_station`].
#[inline(never)]
pub(in crate::program) fn may_be_local(vni: u32, mac: u64) -> bool {
    let key = StationKey::new(vni, mac);
    map::switch::station(&key) != 0
        || map::switch::learned(&key).is_some_and(|learned| learned.ifindex != 0)
}

/// Delivers a frame unchanged to the endpoint behind the host end `ifindex`.
#[inline(always)]
pub(in crate::program) fn to_endpoint(frame: &TcFrame, ifindex: u32) -> Result<Verdict, Reason> {
    if ifindex == frame.0.ifindex() {
        return Err(Reason::NoNextHop);
    }
    Ok(Verdict::through_host_end(ifindex, Walk::Switched))
}

/// Sends a container's IP packet to the next hop on a peer, or responds that it is too big.
#[inline(always)]
pub(in crate::program) fn packet_to_node(
    frame: &mut TcFrame,
    sender: &Sender,
    peer_id: u32,
) -> Result<Verdict, Reason> {
    let peer = map::peer::get(peer_id).ok_or(Reason::NoPeer)?;
    if encapsulate::refuse_oversize(frame, &parse::ip(frame)?, peer, sender.protection)? {
        return Ok(respond::back(frame, Walk::MtuReported));
    }
    stamp::switched(frame, sender)?;
    encapsulate::prepare_device(frame, Tunnel::of(sender), peer, Walk::Device)
}

/// Sends a container's small frame unchanged to a peer.
#[inline(always)]
pub(in crate::program) fn frame_to_node(
    frame: &mut TcFrame,
    sender: &Sender,
    peer_id: u32,
) -> Result<Verdict, Reason> {
    let peer = map::peer::get(peer_id).ok_or(Reason::NoPeer)?;
    encapsulate::prepare_device(frame, Tunnel::of(sender), peer, Walk::Device)
}
