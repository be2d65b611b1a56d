//! Sources that are not the sender's own. Endpoints without a source check may use those that belong to nobody else.

use overlay_common::{
    address::Address,
    endpoint::EndpointKey,
    interface::Interface,
    reason::Reason,
    route::NOBODY,
    switch::{GROUP_UNCHECKED, LIST_NODES_BY_NUMBER, Learned, ListenerKey, StationKey, mac_number},
};
use overlay_ebpf::{
    arrival::{
        switch,
        switch::{GATEWAY, Sources},
    },
    decision::{outbound, socket::is_same},
};

use super::{neighbour, next_hop, next_hop::Holder};
use crate::{
    map::{self, work::Work},
    program::TcFrame,
};

/// If a function begins by reading the frame, LLVM passes it the frame's bounds as 32-bit numbers, which the verifier
/// refuses.
#[inline(always)]
fn sources(frame: &TcFrame) -> Result<Sources, Reason> {
    map::work::barrier();
    switch::sources(frame)
}

/// Checks the sources of a frame from an endpoint without a source check, and learns its Ethernet address.
#[inline(never)]
pub(in crate::program) fn check_endpoint(
    frame: &TcFrame,
    interface: &Interface,
    work: &mut Work,
) -> Result<(), Reason> {
    let sources = sources(frame)?;
    let (mac, ifindex) = (switch::sender(frame)?, frame.0.ifindex());
    (work.key.source, work.key.destination) = (sources.source, sources.announced);
    map::work::barrier();
    let (source, announced) = (&work.key.source, &work.key.destination);
    let is_own = |address| is_same(address, &interface.ipv4) || is_same(address, &interface.ipv6);
    if !is_own(source) && is_taken(work.vni, source, NOBODY) {
        return Err(Reason::AddressTaken);
    }
    let is_moved = !announced.is_unspecified() && is_own(announced);
    if !is_moved && is_taken(work.vni, announced, NOBODY) {
        return Err(Reason::AddressTaken);
    }
    if mac != mac_number(&interface.mac) {
        learn(mac, ifindex, NOBODY, work)?;
    }
    if is_moved {
        map::switch::announce_mac(ifindex, mac);
    }
    Ok(())
}

/// Checks what the node `work.mesh_peer` announces, and learns the frame's Ethernet source.
#[inline(never)]
pub(in crate::program) fn check_peer(frame: &TcFrame, work: &mut Work) -> Result<(), Reason> {
    let peer = work.mesh_peer;
    work.key.destination = sources(frame)?.announced;
    map::work::barrier();
    if is_taken(work.vni, &work.key.destination, peer) {
        return Err(Reason::AddressTaken);
    }
    learn(switch::sender(frame)?, 0, peer, work)
}

/// Stores that an Ethernet address is behind a host end or a peer, unless it is an endpoint's own.
#[inline(always)]
fn learn(mac: u64, ifindex: u32, peer: u32, work: &mut Work) -> Result<(), Reason> {
    if switch::is_group(mac) || mac == GATEWAY {
        return Err(Reason::AddressTaken);
    }
    let key = StationKey::new(work.vni, mac);
    if map::switch::station(&key) != 0 {
        return Err(Reason::AddressTaken);
    }
    if next_hop::holder(mac, work) == Holder::Remote && !work.task.is_unspecified() {
        return if work.peer == peer {
            Ok(())
        } else {
            Err(Reason::AddressTaken)
        };
    }
    let address = Address::UNSPECIFIED;
    map::switch::learn(
        &key,
        &Learned {
            address,
            ifindex,
            peer,
        },
    );
    Ok(())
}

/// Whether an address belongs to an endpoint of this node, a service, the gateway, or another peer than `peer`.
#[inline(never)]
fn is_taken(vni: u32, address: &Address, peer: u32) -> bool {
    if address.is_unspecified() {
        return false;
    }
    let key = EndpointKey::new(vni, *address);
    map::route::get(&key).is_some_and(|route| route.peer != NOBODY && route.peer != peer)
        || map::service::vip(&key).is_some()
        || neighbour::is_gateway(vni, address)
        || map::endpoint::get(&key).is_some()
}

/// Whether the node `work.mesh_peer` may have sent this frame of an encrypted network.
#[inline(never)]
pub(in crate::program) fn is_of_peer(frame: &TcFrame, work: &mut Work) -> bool {
    let peer = work.mesh_peer;
    let Ok(sources) = sources(frame) else {
        return false;
    };
    work.key.source = sources.source;
    map::work::barrier();
    let source = &work.key.source;
    let route = map::route::get(&EndpointKey::new(work.vni, *source));
    if route.is_some_and(|route| route.peer == peer) {
        return true;
    }
    // No node has a lease for these.
    if !source.is_v4() && outbound::is_link_local(source) {
        return true;
    }
    has_unchecked(work.vni, peer) && !is_taken(work.vni, source, peer)
}

/// Whether a peer has endpoints without a source check.
#[inline(never)]
fn has_unchecked(vni: u32, peer: u32) -> bool {
    let key = ListenerKey {
        group: GROUP_UNCHECKED,
        vni,
        number: LIST_NODES_BY_NUMBER | peer,
    };
    map::switch::listener(&key).is_some()
}
