//! Lowers the MSS that a container announces. `advmss` on its routes would do the same, but scripts read the last word of `ip route`,
//! and a fixed value would outlast a change of the MTU.

use core::mem::offset_of;

use overlay_common::{interface::INTERFACE_ENCRYPTED, reason::Reason};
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

/// Costs nearly all packets two comparisons.
#[inline(always)]
pub(super) fn clamp(frame: &mut TcFrame) -> Result<(), Reason> {
    match frame.0.length() as usize {
        length if length == TCP_V4 + SYN => clamp_at::<TCP_V4>(frame),
        length if length == TCP_V6 + SYN => clamp_at::<TCP_V6>(frame),
        _ => Ok(()),
    }
}

#[inline(never)]
fn clamp_at<const AT: usize>(frame: &mut TcFrame) -> Result<(), Reason> {
    let Some((old, new)) = announced::<AT>(frame).and_then(|old| Some((old, even_mss(old)?)))
    else {
        return Ok(());
    };
    // ESP pays for each segment.
    if map::interface::get(frame.0.ifindex()).is_none_or(|it| it.flags & INTERFACE_ENCRYPTED != 0) {
        return Ok(());
    }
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
