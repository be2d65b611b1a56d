//! Both directions of a container's port of `docker_gwbridge`. Docker's bridge carries the packets; these programs count them for
//! one of the container's endpoints, and apply that endpoint's policy. They only take the replies to the clients of our published ports.

use overlay_common::{
    event::Hook,
    interface::{INTERFACE_POLICY, Interface},
    marks::MARK_REFUSAL,
    policy::BridgePort,
    reason::Reason,
};
use overlay_ebpf::{
    arrival::admission,
    decision::{outbound, verdict::Verdict},
    packet::{
        flow,
        header::{ETHERTYPE_ARP, ETHERTYPE_IPV4, ETHERTYPE_IPV6, Ethernet},
    },
};

use super::to_container::{self, Outcome};
use crate::{
    map::{
        self,
        state::{Slot, barrier},
    },
    program::{
        TcFrame,
        count::{report, traffic},
        mesh::stray,
        outlined::outlined,
        parse::Parsed,
        policy::{self, PolicyVerdict, Way},
    },
};

#[derive(Default)]
pub(crate) struct Slots {
    policy: policy::Slots,
    parsed: Slot<Parsed>,
    stray: stray::Slots,
    verdict: Slot<Verdict>,
    /// In a register, it would make the verifier check the policy twice.
    is_flooded: Slot<bool>,
}

/// The verdict for a container's packet if it is a reply to the client of a published port. No rule applies to those.
#[inline(always)]
pub(crate) fn take_reply(frame: &mut TcFrame, slots: &mut Slots) -> Result<Verdict, Reason> {
    if !may_be_reply(frame) {
        return Ok(Verdict::PASS);
    }
    let (length, verdict) = (frame.0.length(), slots.verdict.set(Verdict::PASS));
    let endpoint = outlined(0, || stray::from_bridged(frame, &mut slots.stray, verdict))?;
    // A response of the program goes back to the sender, and does not count as sent.
    if endpoint != 0 && verdict.ifindex != frame.0.ifindex() {
        traffic::count_sent_by(frame, endpoint, length);
    }
    Ok(*verdict)
}

/// Inlined, its outcomes would stay in the caller's registers, and the verifier of Linux 6.1 would check the search for each.
#[inline(never)]
fn may_be_reply(frame: &mut TcFrame) -> bool {
    barrier();
    to_container::pull_headers(frame);
    frame.0.mark() != MARK_REFUSAL && is_unicast_ip(frame)
}

/// `hook` is one of the two of a bridge port.
#[inline(always)]
pub(crate) fn decide(frame: &mut TcFrame, hook: Hook, slots: &mut Slots) -> Outcome {
    let Some(port) = map::policy::bridge_port(frame.0.ifindex()) else {
        return Outcome::Deliver;
    };
    // The program of the other direction has made this packet. A container's own marks end at its interface.
    if frame.0.mark() == MARK_REFUSAL {
        frame.0.set_mark(0);
        return Outcome::Deliver;
    }
    let (endpoint, is_ingress) = (port.endpoint, hook == Hook::ToBridged);
    to_container::pull_headers(frame);
    let is_flooded = is_ingress && slots.is_flooded.hide(is_flooded(frame, port));
    let verdict = match map::interface::get(endpoint) {
        Some(interface) if interface.flags & INTERFACE_POLICY == 0 => Ok(PolicyVerdict::Pass),
        Some(interface) => {
            let way = Way {
                is_ingress,
                is_flooded,
            };
            apply_policy(frame, (port, interface), way, &mut slots.policy)
        }
        // The endpoint has a policy, but has lost its address or its network.
        None => Err(Reason::UnknownInterface),
    };
    let (reason, is_refused) = match verdict {
        Ok(PolicyVerdict::Pass) => {
            if !is_flooded && is_unicast_ip(frame) {
                if is_ingress {
                    traffic::count_received(frame, endpoint, false);
                    stray::to_bridged(frame, &mut slots.stray);
                } else {
                    traffic::count_sent_by(frame, endpoint, frame.0.length());
                }
            }
            return Outcome::Deliver;
        }
        // Nobody has tried to reach this container, and a reset would end the connection of another.
        _ if is_flooded => (Reason::Housekeeping, false),
        Ok(PolicyVerdict::Refuse) => (Reason::Forbidden, true),
        Ok(PolicyVerdict::TableFull) => (Reason::TableFull, true),
        Ok(PolicyVerdict::Drop) => (Reason::Forbidden, false),
        Ok(PolicyVerdict::Pending) => (Reason::RulesPending, false),
        Err(reason) => (reason, false),
    };
    report::drop(frame, reason, hook, frame.0.length());
    if !is_refused || to_container::turn_into_refusal(frame, reason, &mut slots.parsed).is_err() {
        return Outcome::Drop;
    }
    frame.0.set_mark(MARK_REFUSAL);
    Outcome::Return
}

#[inline(always)]
fn apply_policy(
    frame: &TcFrame,
    endpoint: (&BridgePort, &Interface),
    way: Way,
    slots: &mut policy::Slots,
) -> Result<PolicyVerdict, Reason> {
    // The host would take further VLAN tags off, and route the packet that they hide.
    let ethertype = frame.header::<Ethernet>(0)?.ethertype;
    if !matches!(ethertype, ETHERTYPE_IPV4 | ETHERTYPE_IPV6 | ETHERTYPE_ARP) {
        return Err(Reason::UnsupportedProtocol);
    }
    Ok(match policy::at_bridge_port(frame, endpoint, way, slots)? {
        Some(verdict) => verdict,
        None if !way.is_ingress && ethertype == ETHERTYPE_IPV6 && !stays_on_link(frame)? => {
            PolicyVerdict::Drop
        }
        None => PolicyVerdict::Pass,
    })
}

/// No rule applies to neighbour discovery, but the host would forward it like any other packet.
#[inline(never)]
fn stays_on_link(frame: &TcFrame) -> Result<bool, Reason> {
    barrier();
    let (_, destination) = flow::addresses(frame, false)?;
    Ok(admission::is_multicast(&destination)
        || outbound::is_link_local(&destination)
        || map::transit::is_own(&destination))
}

/// Whether the bridge sends a frame to all its ports: one for a group, or for an Ethernet address that it has not seen lately.
#[inline(never)]
fn is_flooded(frame: &TcFrame, port: &BridgePort) -> bool {
    barrier();
    frame.header::<Ethernet>(0).is_ok_and(|ethernet| {
        let [_, _, end @ ..] = ethernet.destination;
        let own = u32::from_ne_bytes(port.mac_end);
        ethernet.is_multicast() || own != 0 && own != u32::from_ne_bytes(end)
    })
}

/// As at an endpoint's own interface, only such packets count as traffic.
#[inline(always)]
fn is_unicast_ip(frame: &TcFrame) -> bool {
    let ethernet = frame.header::<Ethernet>(0);
    ethernet.is_ok_and(|it| {
        !it.is_multicast() && matches!(it.ethertype, ETHERTYPE_IPV4 | ETHERTYPE_IPV6)
    })
}
