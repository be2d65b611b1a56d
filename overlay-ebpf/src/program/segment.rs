//! Lowers the MSS that a container announces, and the one that it hears from the outside.
//! `advmss` on its routes would do the same, but scripts read the last word of `ip route`,
//! and a fixed value would outlast a change of the MTU.

use core::mem::offset_of;

use overlay_common::{endpoint::Endpoint, interface::INTERFACE_ENCRYPTED, reason::Reason};
use overlay_ebpf::{
    arrival::admission::ETHERNET,
    decision::{cache::peek_ports, segment::even_mss},
    packet::header::{ETHERTYPE_IPV4, Ethernet, Ipv4, Ipv6, PROTOCOL_TCP, Tcp},
};

use super::TcFrame;
use crate::{context::Change, map};

/// Bytes of a SYN with Linux's usual options: MSS, SACK, timestamps and window scale. Others stay as they are, such as signed ones.
const SYN: usize = 40;

const TCP_V4: usize = ETHERNET + size_of::<Ipv4>();
const TCP_V6: usize = ETHERNET + size_of::<Ipv6>();

/// In place of an MTU, for a container's own MSS.
const OWN: u32 = u32::MAX;

/// For what a container sends. Costs nearly all packets two comparisons.
#[inline(always)]
pub(super) fn clamp(frame: &mut TcFrame) -> Result<(), Reason> {
    if may_be_syn(frame) {
        lower(frame, frame.0.ifindex(), OWN)
    } else {
        Ok(())
    }
}

/// For what a container receives from the outside, if its own MTU limits its segments. A smaller MSS, as from a
/// firewall's rule, stays as it would on a bridge.
#[inline(always)]
pub(super) fn clamp_incoming(frame: &mut TcFrame, endpoint: &Endpoint) -> Result<(), Reason> {
    if may_be_syn(frame) {
        lower(frame, endpoint.ifindex, endpoint.mtu)
    } else {
        Ok(())
    }
}

#[inline(always)]
fn may_be_syn(frame: &TcFrame) -> bool {
    let length = frame.0.length() as usize;
    length == TCP_V4 + SYN || length == TCP_V6 + SYN
}

/// ESP pays for each segment.
#[inline(never)]
fn is_plain(ifindex: u32) -> bool {
    map::interface::get(ifindex).is_some_and(|it| it.flags & INTERFACE_ENCRYPTED == 0)
}

#[inline(never)]
fn lower(frame: &mut TcFrame, ifindex: u32, mtu: u32) -> Result<(), Reason> {
    map::state::barrier();
    if frame.0.length() as usize == TCP_V4 + SYN {
        lower_at::<TCP_V4>(frame, ifindex, mtu)
    } else {
        lower_at::<TCP_V6>(frame, ifindex, mtu)
    }
}

#[inline(always)]
fn lower_at<const AT: usize>(frame: &mut TcFrame, ifindex: u32, mtu: u32) -> Result<(), Reason> {
    let Some(old) = announced::<AT>(frame) else {
        return Ok(());
    };
    let largest = mtu.wrapping_sub((AT - ETHERNET + size_of::<Tcp>()) as u32);
    if mtu != OWN && u32::from(old) < largest {
        return Ok(());
    }
    let Some(new) = even_mss(largest.min(old.into()) as u16).filter(|_| is_plain(ifindex)) else {
        return Ok(());
    };
    let checksum = (AT + offset_of!(Tcp, checksum)) as u32;
    frame
        .0
        .correct(checksum, false, Change::Half(old.to_be(), new.to_be()))?;
    frame
        .0
        .store((AT + size_of::<Tcp>() + 2) as u32, &new.to_be_bytes())
}

#[inline(always)]
fn announced<const AT: usize>(frame: &TcFrame) -> Option<u16> {
    let &[2, 4, high, low, 4, 2, 8, 10] = frame.header::<[u8; 8]>(AT + size_of::<Tcp>()).ok()?
    else {
        return None;
    };
    let [offset, flags] = frame.header::<Tcp>(AT).ok()?.offset_flags.to_bytes();
    let is_syn = (frame.header::<Ethernet>(0).ok()?.ethertype == ETHERTYPE_IPV4) == (AT == TCP_V4)
        && peek_ports(frame, |_, protocol, _| protocol == PROTOCOL_TCP)?
        && usize::from(offset >> 4) * 4 == SYN
        && flags & Tcp::SYN != 0;
    is_syn.then_some(u16::from_be_bytes([high, low]))
}
