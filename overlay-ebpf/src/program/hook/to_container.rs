//! TC egress of the host end of an endpoint that has a policy: applies its ingress rules, and makes the refusals for both
//! directions.

use core::mem::offset_of;

use overlay_common::{
    event::Hook,
    interface::{INTERFACE_POLICY, INTERFACE_SHORTCUT},
    marks::{
        MARK_BORROWED, MARK_FORBIDDEN, MARK_NO_ROOM, MARK_OTHER_HOLDER, MARK_REFUSAL,
        tc_index::TRIAL,
    },
    network::GATEWAY_MAC,
    reason::Reason,
    switch::mac_number,
};
use overlay_ebpf::{
    arrival::admission,
    packet::header::{ETHERTYPE_IPV6, Ethernet},
};

use crate::{
    map::{self, state::Slot},
    program::{
        TcFrame,
        count::report,
        forward::stamp,
        parse::{self, Parsed},
        policy::{self, PolicyVerdict},
        respond::refuse,
    },
};

/// Ethernet, IP and TCP without options.
const HEADERS_V4: u32 = 54;
const HEADERS_V6: u32 = 74;

#[derive(Default)]
pub(crate) struct Slots {
    policy: policy::Slots,
    parsed: Slot<Parsed>,
}

/// What becomes of a packet.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum Outcome {
    Deliver,
    /// The packet has become a refusal, which goes back to its sender as if the receiver had sent it.
    Return,
    /// The packet is counted already, or was only a copy.
    Drop,
}

/// Whether a packet must be delivered with `redirect_peer` instead of through the host end `ifindex`. Otherwise later packets
/// from the flow cache would overtake it, or the pair would drop it for its size.
#[inline(never)]
pub(crate) fn must_be_skipped(frame: &TcFrame, ifindex: u32) -> bool {
    map::interface::has(ifindex, INTERFACE_SHORTCUT) || frame.0.exceeds_mtu_of(ifindex)
}

/// Runs this program on a copy of such a packet, at once. Returns whether the rules allow the packet; otherwise the copy has
/// been counted or refused.
#[inline(never)]
pub(crate) fn allows_copy(frame: &mut TcFrame, ifindex: u32) -> bool {
    if !map::interface::has(ifindex, INTERFACE_POLICY) {
        return true;
    }
    map::trial::set_passed(false);
    frame.0.set_tc_index(TRIAL);
    frame.0.send_copy(ifindex);
    frame.0.set_tc_index(0);
    map::trial::has_passed()
}

#[inline(always)]
pub(super) fn pull_headers(frame: &mut TcFrame) {
    frame.0.pull(HEADERS_V4);
    let ethernet = frame.header::<Ethernet>(0);
    if ethernet.is_ok_and(|ethernet| ethernet.ethertype == ETHERTYPE_IPV6) {
        frame.0.pull(HEADERS_V6);
    }
}

#[inline(always)]
pub(crate) fn decide(frame: &mut TcFrame, slots: &mut Slots) -> Outcome {
    pull_headers(frame);
    let verdict = match frame.0.mark() {
        MARK_FORBIDDEN => Ok(PolicyVerdict::Refuse),
        MARK_NO_ROOM => Ok(PolicyVerdict::TableFull),
        MARK_REFUSAL => Ok(PolicyVerdict::Pass),
        MARK_OTHER_HOLDER if stamp::is_enforced(frame) => Ok(PolicyVerdict::Pending),
        MARK_BORROWED if stamp::is_enforced(frame) => Ok(PolicyVerdict::Drop),
        _ => apply_policy(frame, &mut slots.policy),
    };
    let reason = match verdict {
        Ok(PolicyVerdict::Pass) if frame.0.tc_index() == TRIAL => {
            map::trial::set_passed(true);
            return Outcome::Drop;
        }
        Ok(PolicyVerdict::Pass) => return Outcome::Deliver,
        Ok(verdict @ (PolicyVerdict::Refuse | PolicyVerdict::TableFull)) => {
            return refuse(
                frame,
                if verdict == PolicyVerdict::Refuse {
                    Reason::Forbidden
                } else {
                    Reason::TableFull
                },
                &mut slots.parsed,
            );
        }
        Ok(PolicyVerdict::Drop) => Reason::Forbidden,
        Ok(PolicyVerdict::Pending) => Reason::RulesPending,
        Err(reason) => reason,
    };
    report::drop(frame, reason, Hook::ToContainer, frame.0.length());
    Outcome::Drop
}

#[inline(always)]
fn apply_policy(frame: &TcFrame, slots: &mut policy::Slots) -> Result<PolicyVerdict, Reason> {
    // The agent writes an endpoint's policy before its interface. Until then, no packet is addressed to the endpoint.
    let interface = map::interface::get(frame.0.ifindex()).ok_or(Reason::UnknownInterface)?;
    policy::ingress(frame, interface, slots)
}

#[inline(always)]
fn refuse(frame: &mut TcFrame, reason: Reason, slot: &mut Slot<Parsed>) -> Outcome {
    report::drop(frame, reason, Hook::ToContainer, frame.0.length());
    if turn_into_refusal(frame, reason, slot).is_err() {
        return Outcome::Drop;
    }
    if matches!(frame.0.mark(), MARK_FORBIDDEN | MARK_NO_ROOM) {
        return Outcome::Deliver;
    }
    frame.0.set_mark(MARK_REFUSAL);
    frame.0.set_tc_index(0);
    Outcome::Return
}

/// Fails for a frame to a group, to which no error may be sent.
#[inline(never)]
pub(super) fn turn_into_refusal(
    frame: &mut TcFrame,
    reason: Reason,
    slot: &mut Slot<Parsed>,
) -> Result<(), Reason> {
    let parsed = parse::packet(frame, 0, slot)?;
    let ethernet = frame.header::<Ethernet>(0)?;
    if ethernet.is_multicast() || admission::is_multicast(&parsed.key.destination) {
        return Err(Reason::Forbidden);
    }
    // A task has reached itself through its virtual IP. A frame for its own Ethernet address would be dropped.
    if mac_number(&ethernet.source) == mac_number(&ethernet.destination) {
        frame
            .0
            .store(offset_of!(Ethernet, source) as u32, &GATEWAY_MAC)?;
    }
    refuse::packet(frame, parsed, reason).map(drop)
}
