//! Writes and checks the [stamps](overlay_common::holder) of frames in the tunnel.

use core::mem::offset_of;

use overlay_common::{
    endpoint::EndpointKey,
    holder::{NO_ENDPOINT, is_stamped, replaces_derived, stamp_in, stamped},
    marks::{MARK_BORROWED, MARK_OTHER_HOLDER},
    policy::POLICY_AUDIT,
    reason::Reason,
    switch::mac_bytes,
};
use overlay_ebpf::{
    arrival::switch,
    decision::outbound,
    packet::header::{ETHERTYPE_ARP, ETHERTYPE_IPV4, Ethernet},
};

use super::{encapsulate::Outgoing, neighbour};
use crate::{
    map::{self, config, scratch, state::barrier},
    program::{TcFrame, origin::Sender},
};

/// Gives a container's packet its stamps. `backend` is the one that a virtual IP has chosen, or 0.
#[inline(never)]
pub(in crate::program) fn outgoing(
    frame: &TcFrame,
    outgoing: &mut Outgoing,
    sender: &Sender,
    backend: u32,
) {
    barrier();
    if !has_stamps(sender.vni) {
        return;
    }
    outgoing.sender = of_sender(frame, sender);
    // Packets of balanced sockets look like any others.
    let may_be_balanced = config::container_sockets() != 0;
    if backend != 0 {
        name_task(outgoing, backend);
    } else if may_be_balanced || sender.has_policy && is_enforced(frame) {
        name_receiver(outgoing);
    }
}

/// This node may already know the next holder of the address, and still have the backend.
#[inline(never)]
fn name_task(outgoing: &mut Outgoing, backend: u32) {
    if let Some(stamp) = map::holder::of_backend(backend) {
        outgoing.mac = stamped(*stamp, true);
    }
}

/// In the ingress network, Ethernet addresses name tasks.
#[inline(always)]
fn has_stamps(vni: u32) -> bool {
    !map::node::is_ingress(vni)
}

#[inline(never)]
fn name_receiver(outgoing: &mut Outgoing) {
    let key = EndpointKey::new(outgoing.tunnel.vni, outgoing.packet.destination);
    if let Some(stamp) = map::holder::stamp(&key) {
        outgoing.mac = stamped(*stamp, true);
    }
}

/// Whether the endpoint at whose host end the frame is has a policy that refuses anything.
#[inline(never)]
pub(in crate::program) fn is_enforced(frame: &TcFrame) -> bool {
    barrier();
    map::policy::get(&frame.0.ifindex()).is_some_and(|policy| policy.flags & POLICY_AUDIT == 0)
}

/// Gives its sender's stamp to a container's frame for a next hop or a group on other nodes.
#[inline(never)]
pub(in crate::program) fn switched(frame: &mut TcFrame, sender: &Sender) -> Result<(), Reason> {
    if !has_stamps(sender.vni) {
        return Ok(());
    }
    let mac = of_sender(frame, sender);
    set_sender(frame, mac)
}

/// The stamped Ethernet source for a container's frame, or 0 if it keeps its own.
#[inline(never)]
fn of_sender(frame: &TcFrame, sender: &Sender) -> u64 {
    barrier();
    if sender.is_borrowing {
        return stamped(NO_ENDPOINT, true);
    }
    let (Some(key), Ok(own)) = (source(frame, sender.vni), switch::sender(frame)) else {
        return 0;
    };
    let is_derived = own == switch::derived(&key.address);
    map::holder::stamp(&key).map_or(0, |stamp| stamped(*stamp, is_derived))
}

#[inline(always)]
fn source(frame: &TcFrame, vni: u32) -> Option<EndpointKey> {
    let ethertype = frame.header::<Ethernet>(0).ok()?.ethertype;
    if ethertype == ETHERTYPE_ARP {
        return None;
    }
    let address = outbound::source(frame, ethertype == ETHERTYPE_IPV4).ok()?;
    Some(EndpointKey::new(vni, address))
}

/// Replaces the Ethernet source, unless `mac` is 0.
#[inline(never)]
pub(in crate::program) fn set_sender(frame: &mut TcFrame, mac: u64) -> Result<(), Reason> {
    if mac == 0 {
        return Ok(());
    }
    let bytes = scratch::fill(|bytes| *bytes = mac_bytes(mac))?;
    frame.0.store(offset_of!(Ethernet, source) as u32, &*bytes)
}

/// Whether the stamp in `mac` is not that of the holder which this node knows for an address.
#[inline(never)]
pub(in crate::program) fn names_other_holder(key: &EndpointKey, mac: u64) -> bool {
    map::holder::stamp(key).is_some_and(|stamp| *stamp != stamp_in(mac))
}

/// Restores the Ethernet source of a peer's frame. If the frame `may_meet_policy`, and its IP source is borrowed or has another
/// holder here, marks it for `to_container`.
#[inline(never)]
pub(in crate::program) fn receive(
    frame: &mut TcFrame,
    vni: u32,
    may_meet_policy: bool,
) -> Result<(), Reason> {
    barrier();
    let mac = switch::sender(frame)?;
    if !is_stamped(mac) {
        return Ok(());
    }
    let Some(key) = source(frame, vni) else {
        return Ok(());
    };
    if may_meet_policy && stamp_in(mac) == NO_ENDPOINT {
        frame.0.set_mark(MARK_BORROWED);
    } else if may_meet_policy && names_other_holder(&key, mac) {
        frame.0.set_mark(MARK_OTHER_HOLDER);
    }
    set_sender(frame, real_sender(&key, mac))
}

/// The Ethernet address that the stamped source `mac` replaces.
#[inline(never)]
fn real_sender(key: &EndpointKey, mac: u64) -> u64 {
    if !replaces_derived(mac)
        && let Some(route) = map::route::get(key)
    {
        return neighbour::remote_mac(route, &key.address);
    }
    switch::derived(&key.address)
}
