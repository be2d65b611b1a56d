//! TC egress of the host end of an endpoint that has a policy. Every packet for it passes here, whatever its way.

use core::mem::offset_of;

use overlay_common::{
    event::Hook,
    interface::{INTERFACE_POLICY, INTERFACE_SHORTCUT},
    marks::{MARK_FORBIDDEN, MARK_NO_ROOM, MARK_REFUSAL, ticket::TRIAL},
    network::GATEWAY_MAC,
    reason::Reason,
    switch::mac_number,
    walk::Walk,
};
use overlay_ebpf::{
    arrival::{admission, admission::ETHERNET},
    packet::{
        header::{ETHERTYPE_IPV4, ETHERTYPE_IPV6, Ethernet},
        transport,
    },
};

use crate::{
    map::{self, work::barrier},
    program::{TcFrame, answer::refuse, count::report, policy, policy::Ruling},
};

/// Ethernet, IP and TCP without options.
const HEADERS_V4: u32 = 54;
const HEADERS_V6: u32 = 74;

/// What becomes of a packet.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum Outcome {
    Deliver,
    /// It is a refusal now, which `from_container` sends like an answer of the container.
    Return,
    /// It is counted already, or was only a copy.
    Drop,
}

/// Whether a packet has to skip the host end `ifindex`. The flow cache would let later ones overtake it there, or the pair
/// would drop it for its size.
#[inline(never)]
pub(crate) fn is_skipped(frame: &TcFrame, ifindex: u32) -> bool {
    map::interface::has(ifindex, INTERFACE_SHORTCUT) || frame.0.exceeds_mtu_of(ifindex)
}

/// Lets this program judge a copy of a packet, at once. Returns whether the packet may be delivered; otherwise the copy is
/// counted or refused.
#[inline(never)]
pub(crate) fn try_copy(frame: &mut TcFrame, ifindex: u32) -> bool {
    if !map::interface::has(ifindex, INTERFACE_POLICY) {
        return true;
    }
    map::policy::set_passed(false);
    frame.0.set_ticket(TRIAL);
    frame.0.send_copy(ifindex);
    frame.0.set_ticket(0);
    map::policy::has_passed()
}

#[inline(always)]
pub(crate) fn decide(frame: &mut TcFrame) -> Outcome {
    frame.0.pull(HEADERS_V4);
    let ethernet = frame.header::<Ethernet>(0);
    if ethernet.is_ok_and(|ethernet| ethernet.ethertype == ETHERTYPE_IPV6) {
        frame.0.pull(HEADERS_V6);
    }
    let ruling = match frame.0.mark() {
        MARK_FORBIDDEN => Ok(Ruling::Refuse),
        MARK_NO_ROOM => Ok(Ruling::NoRoom),
        MARK_REFUSAL => Ok(Ruling::Pass),
        _ => apply_policy(frame),
    };
    let reason = match ruling {
        Ok(Ruling::Pass) if frame.0.ticket() == TRIAL => {
            map::policy::set_passed(true);
            return Outcome::Drop;
        }
        Ok(Ruling::Pass) => return Outcome::Deliver,
        Ok(ruling @ (Ruling::Refuse | Ruling::NoRoom)) => {
            return refuse(
                frame,
                if ruling == Ruling::Refuse {
                    Reason::Forbidden
                } else {
                    Reason::TableFull
                },
            );
        }
        Ok(Ruling::Drop) => Reason::Forbidden,
        Ok(Ruling::Wait) => Reason::RulesPending,
        Err(reason) => reason,
    };
    report::drop(frame, reason, Hook::ToContainer, frame.0.length());
    Outcome::Drop
}

#[inline(always)]
fn apply_policy(frame: &TcFrame) -> Result<Ruling, Reason> {
    // Its policy is written first. Until the interface follows, nothing is addressed to it.
    let interface = map::interface::get(frame.0.ifindex()).ok_or(Reason::UnknownInterface)?;
    policy::apply(frame, interface, map::work::current()?, true)
}

#[inline(always)]
fn refuse(frame: &mut TcFrame, reason: Reason) -> Outcome {
    report::drop(frame, reason, Hook::ToContainer, frame.0.length());
    if turn_into_refusal(frame, reason).is_err() {
        return Outcome::Drop;
    }
    if matches!(frame.0.mark(), MARK_FORBIDDEN | MARK_NO_ROOM) {
        return Outcome::Deliver;
    }
    frame.0.set_mark(MARK_REFUSAL);
    frame.0.set_ticket(0);
    Outcome::Return
}

/// Fails for a frame to a group, which nobody may answer with an error.
#[inline(never)]
fn turn_into_refusal(frame: &mut TcFrame, reason: Reason) -> Result<(), Reason> {
    let check = map::policy::check()?;
    let ethernet = frame.header::<Ethernet>(0)?;
    if ethernet.is_multicast() {
        return Err(Reason::Forbidden);
    }
    let packet = if ethernet.ethertype == ETHERTYPE_IPV4 {
        admission::ipv4(frame, ETHERNET)?
    } else {
        admission::ipv6(frame, ETHERNET)?
    };
    if admission::is_multicast(&packet.destination) {
        return Err(Reason::Forbidden);
    }
    check.transport = transport::find(frame, packet.is_v4)?.ok_or(Reason::Forbidden)?;
    check.packet = packet;
    // A task has reached itself through its VIP. A frame for its own Ethernet address would be dropped.
    if mac_number(&ethernet.source) == mac_number(&ethernet.destination) {
        frame
            .0
            .store(offset_of!(Ethernet, source) as u32, &GATEWAY_MAC)?;
    }
    barrier();
    refuse::turn_into_refusal(
        frame,
        &check.packet,
        &check.transport,
        reason,
        &mut Walk::Reset,
    )
}
