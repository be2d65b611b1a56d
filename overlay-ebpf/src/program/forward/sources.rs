//! Sources that are not the sender's own. Endpoints without a source check may use addresses that belong to nobody else.

use overlay_common::{
    address::Address,
    endpoint::EndpointKey,
    interface::{INTERFACE_PRESUMED_ROUTER, Interface},
    marks::MARK_BORROWED,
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
    packet::header::{ETHERTYPE_ARP, ETHERTYPE_IPV6, Ethernet},
};
use zerocopy::FromZeros as _;

use super::{
    neighbour,
    next_hop::{self, Holder, Station},
};
use crate::{
    map::{
        self,
        state::{Slot, barrier},
    },
    program::{TcFrame, origin::Origin},
};

#[inline(always)]
pub(in crate::program) fn read<'a>(
    frame: &TcFrame,
    slot: &'a mut Slot<Sources>,
) -> Result<&'a Sources, Reason> {
    Ok(slot.fill(|| switch::sources(frame))?)
}

/// Checks the sources of a frame from an endpoint without a source check, and learns its Ethernet address.
#[inline(always)]
pub(in crate::program) fn check_endpoint(
    frame: &TcFrame,
    Sources { source, announced }: &Sources,
    interface: &Interface,
) -> Result<(), Reason> {
    let (mac, ifindex, vni) = (switch::sender(frame)?, frame.0.ifindex(), interface.vni);
    let is_own = |address| is_same(address, &interface.ipv4) || is_same(address, &interface.ipv6);
    if !is_own(source) && is_taken(vni, source, NOBODY) {
        return Err(Reason::AddressTaken);
    }
    let announces_own = !announced.is_unspecified() && is_own(announced);
    if !announces_own && is_taken(vni, announced, NOBODY) {
        return Err(Reason::AddressTaken);
    }
    if mac != mac_number(&interface.mac) {
        learn(vni, mac, ifindex, NOBODY)?;
    }
    if announces_own {
        map::switch::announce_mac(ifindex, mac);
    }
    Ok(())
}

/// Whether a presumed router sends an IP packet from an address that the source check would refuse.
#[inline(never)]
pub(in crate::program) fn is_borrowed(
    Sources { source, .. }: &Sources,
    frame: &TcFrame,
    interface: &Interface,
) -> bool {
    barrier();
    let ethertype = frame.header::<Ethernet>(0).map(|it| it.ethertype);
    let is_allowed = is_same(source, &interface.ipv4)
        || is_same(source, &interface.ipv6)
        || ethertype == Ok(ETHERTYPE_IPV6)
            && (source.is_unspecified() || !source.is_v4() && outbound::is_link_local(source));
    interface.flags & INTERFACE_PRESUMED_ROUTER != 0
        && ethertype != Ok(ETHERTYPE_ARP)
        && !is_allowed
}

/// Checks the address that a peer's frame announces, and learns the frame's Ethernet source.
#[inline(always)]
pub(in crate::program) fn check_peer(
    frame: &TcFrame,
    sources: &Sources,
    origin: &Origin,
) -> Result<(), Reason> {
    if is_taken(origin.vni, &sources.announced, origin.peer) {
        return Err(Reason::AddressTaken);
    }
    // The stamp has replaced its real Ethernet source.
    if frame.0.mark() == MARK_BORROWED {
        return Ok(());
    }
    learn(origin.vni, switch::sender(frame)?, 0, origin.peer)
}

/// Stores that an Ethernet address is behind a host end or a peer. Fails if it is another endpoint's own.
#[inline(never)]
fn learn(vni: u32, mac: u64, ifindex: u32, peer: u32) -> Result<(), Reason> {
    let key = StationKey::new(vni, mac);
    if switch::is_group(mac) || mac == GATEWAY || map::switch::station(&key) != 0 {
        return Err(Reason::AddressTaken);
    }
    let mut station = Station::new_zeroed();
    let holder = next_hop::lookup(vni, mac, &mut station);
    if holder == Holder::Remote && !station.address.is_unspecified() {
        return if station.peer == peer {
            Ok(())
        } else {
            Err(Reason::AddressTaken)
        };
    }
    let learned = Learned {
        address: Address::UNSPECIFIED,
        ifindex,
        peer,
    };
    map::switch::learn(&key, &learned);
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
        || map::endpoint::exists(&key)
}

/// Whether a peer may use the source of its frame in an encrypted network.
#[inline(never)]
pub(in crate::program) fn are_of_peer(sources: &Sources, origin: &Origin) -> bool {
    let (source, vni, peer) = (&sources.source, origin.vni, origin.peer);
    let route = map::route::get(&EndpointKey::new(vni, *source));
    if route.is_some_and(|route| route.peer == peer) {
        return true;
    }
    // No node has a lease for link-local addresses.
    if !source.is_v4() && outbound::is_link_local(source) {
        return true;
    }
    has_unchecked(vni, peer) && !is_taken(vni, source, peer)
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
