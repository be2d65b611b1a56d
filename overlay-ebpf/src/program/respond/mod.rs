//! Turns a packet into a response to its sender. The caller sends the response. These functions are not inlined: responses are
//! rare, and their bytes would fill the stack of all other packets.

pub(super) mod refuse;

use overlay_common::{
    address::{Address, Mac},
    network::Network,
    reason::Reason,
    walk::Walk,
};
use overlay_ebpf::{
    arrival::admission::{ETHERNET, Packet},
    decision::{path_mtu, rate_limit::Limited, verdict::Verdict},
    packet::{
        frame::{Bytes as _, Copied},
        header::{Arp, ETHERTYPE_IPV6, Ethernet, Header, Ipv4, Ipv6, PROTOCOL_FRAGMENT},
    },
    response::{self, time_exceeded},
};

use super::TcFrame;
use crate::map::{rate_limit, scratch, state::barrier};

/// The verdict that sends a response back out of the device at which the packet has arrived.
#[inline(always)]
pub(super) fn back(frame: &TcFrame, walk: Walk) -> Verdict {
    let ifindex = frame.0.ifindex();
    // Otherwise the compiler may merge this read with one of a map, through a pointer that the verifier refuses.
    barrier();
    Verdict::redirect(ifindex, walk)
}

/// Turns the ARP request or neighbour solicitation at `AT` into the reply that `target` has the Ethernet address `mac`. Returns
/// how the reply is counted.
#[inline(always)]
pub(super) fn neighbour<const AT: usize>(
    frame: &mut TcFrame,
    target: &Address,
    mac: Mac,
) -> Result<Walk, Reason> {
    if frame.header::<Ethernet>(AT)?.ethertype == ETHERTYPE_IPV6 {
        advertisement::<AT>(frame, target, mac).map(|()| Walk::NeighbourAnswered)
    } else {
        arp::<AT>(frame, mac).map(|()| Walk::ArpAnswered)
    }
}

#[inline(never)]
fn arp<const AT: usize>(frame: &mut TcFrame, mac: Mac) -> Result<(), Reason> {
    let request = frame.header::<Arp>(AT + ETHERNET)?;
    let reply = scratch::fill(|reply| response::arp(request, mac, reply))?;
    resize_to::<AT, _>(frame, &*reply)
}

#[inline(never)]
fn advertisement<const AT: usize>(
    frame: &mut TcFrame,
    target: &Address,
    mac: Mac,
) -> Result<(), Reason> {
    let (sender, ip) = (frame.header(AT)?, frame.header(AT + ETHERNET)?);
    let reply = scratch::fill(|reply| response::neighbour(sender, ip, target.bytes(), mac, reply))?;
    resize_to::<AT, _>(frame, &*reply)
}

/// Turns a container's packet into an ICMP "time exceeded" from its network's gateway.
#[inline(never)]
pub(super) fn time_exceeded(
    frame: &mut TcFrame,
    network: &Network,
    packet: &Packet,
) -> Result<(), Reason> {
    barrier();
    if path_mtu::is_icmp_error_forbidden(frame, packet)? {
        return Err(Reason::HopLimit);
    }
    rate_limit::take(Limited::TimeExceeded, frame.0.ifindex())?;
    let ethernet = frame.header(0)?;
    if packet.is_v4 {
        let (ip, start) = (
            frame.header(ETHERNET)?,
            frame.header(ETHERNET + size_of::<Ipv4>())?,
        );
        let gateway = &network.gateway_ipv4;
        let reply =
            scratch::fill(|reply| time_exceeded::reply_v4(ethernet, ip, start, gateway, reply))?;
        resize_to::<0, _>(frame, &*reply)
    } else {
        let (ip, start) = (
            frame.header(ETHERNET)?,
            frame.header(ETHERNET + size_of::<Ipv6>())?,
        );
        let gateway = &network.gateway_ipv6;
        let reply =
            scratch::fill(|reply| time_exceeded::reply_v6(ethernet, ip, start, gateway, reply))?;
        resize_to::<0, _>(frame, &*reply)
    }
}

/// Turns a packet into the ICMP error that names the MTU of its path.
#[inline(always)]
pub(super) fn too_big(frame: &mut TcFrame, is_v4: bool, mtu: u32) -> Result<(), Reason> {
    if is_v4 {
        fragmentation_needed(frame, mtu)
    } else {
        packet_too_big(frame, mtu)
    }
}

#[inline(never)]
fn fragmentation_needed(frame: &mut TcFrame, mtu: u32) -> Result<(), Reason> {
    rate_limit::take(Limited::TooBig, frame.0.ifindex())?;
    let (ethernet, ip) = (frame.header(0)?, frame.header(ETHERNET)?);
    let start = frame.header(ETHERNET + size_of::<Ipv4>())?;
    let reply = scratch::fill(|reply| {
        response::fragmentation_needed(ethernet, ip, start, mtu as u16, reply);
    })?;
    turn_into(frame, &*reply)
}

#[inline(never)]
fn packet_too_big(frame: &mut TcFrame, mtu: u32) -> Result<(), Reason> {
    rate_limit::take(Limited::TooBig, frame.0.ifindex())?;
    hide_fragment_header(frame)?;
    let (ethernet, ip) = (frame.header(0)?, frame.header(ETHERNET)?);
    let start = frame.header(ETHERNET + size_of::<Ipv6>())?;
    let reply = scratch::fill(|reply| response::packet_too_big(ethernet, ip, start, mtu, reply))?;
    turn_into(frame, &*reply)
}

/// An error quotes eight bytes behind the IP header, and its receiver needs the ports there.
#[inline(never)]
fn hide_fragment_header(frame: &mut TcFrame) -> Result<(), Reason> {
    const NEXT_HEADER: u32 = (ETHERNET + core::mem::offset_of!(Ipv6, next_header)) as u32;
    const BEHIND: u32 = (ETHERNET + size_of::<Ipv6>()) as u32;

    if frame.0.copy(NEXT_HEADER)? != Copied([PROTOCOL_FRAGMENT]) {
        return Ok(());
    }
    let Copied([protocol, _, high, low]) = frame.0.copy(BEHIND)?;
    if u16::from_be_bytes([high, low]) >> 3 != 0 {
        return Ok(());
    }
    let start = frame.0.copy::<8>(BEHIND + 8)?;
    frame.0.store(NEXT_HEADER, &protocol)?;
    frame.0.store(BEHIND, &start.0)
}

/// Replaces everything from `AT` on by `reply`.
#[inline(always)]
fn resize_to<const AT: usize, T: Header>(frame: &mut TcFrame, reply: &T) -> Result<(), Reason> {
    frame.0.resize((AT + size_of::<T>()) as u32)?;
    frame.0.store(AT as u32, reply)
}

/// The same for a packet that may have come out of a tunnel, and cannot be resized. The receiver ignores what follows the IP packet.
#[inline(always)]
fn turn_into<T: Header>(frame: &mut TcFrame, reply: &T) -> Result<(), Reason> {
    make_room(frame, size_of::<T>() as u32)?;
    frame.0.store(0, reply)
}

#[inline(never)]
fn make_room(frame: &mut TcFrame, length: u32) -> Result<(), Reason> {
    frame.0.make_room(length)
}
