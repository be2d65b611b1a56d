//! Both directions of a container's port of `docker_gwbridge`. Docker's bridge carries the packets; these programs only count
//! them for one of the container's endpoints, and apply that endpoint's policy.

use overlay_common::{
    event::Hook,
    interface::{INTERFACE_POLICY, Interface},
    marks::MARK_REFUSAL,
    policy::BridgePort,
    reason::Reason,
};
use overlay_ebpf::{
    arrival::admission,
    decision::outbound,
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
        parse::Parsed,
        policy::{self, PolicyVerdict},
    },
};

#[derive(Default)]
pub(crate) struct Slots {
    policy: policy::Slots,
    parsed: Slot<Parsed>,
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
    let verdict = match map::interface::get(endpoint) {
        Some(interface) if interface.flags & INTERFACE_POLICY == 0 => Ok(PolicyVerdict::Pass),
        Some(interface) => apply_policy(frame, (port, interface), is_ingress, &mut slots.policy),
        // The endpoint has a policy, but has lost its address or its network.
        None => Err(Reason::UnknownInterface),
    };
    let (reason, is_refused) = match verdict {
        Ok(PolicyVerdict::Pass) => {
            count(frame, endpoint, is_ingress);
            return Outcome::Deliver;
        }
        Ok(PolicyVerdict::Refuse) => (Reason::Forbidden, true),
        Ok(PolicyVerdict::TableFull) => (Reason::TableFull, true),
        Ok(PolicyVerdict::Drop) => (Reason::Forbidden, false),
        Ok(PolicyVerdict::Pending) => (Reason::RulesPending, false),
        Err(reason) => (reason, false),
    };
    report::drop_at_bridge_port(frame, reason, hook, endpoint);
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
    is_ingress: bool,
    slots: &mut policy::Slots,
) -> Result<PolicyVerdict, Reason> {
    // The host would take further VLAN tags off, and route the packet that they hide.
    let ethertype = frame.header::<Ethernet>(0)?.ethertype;
    if !matches!(ethertype, ETHERTYPE_IPV4 | ETHERTYPE_IPV6 | ETHERTYPE_ARP) {
        return Err(Reason::UnsupportedProtocol);
    }
    Ok(
        match policy::at_bridge_port(frame, endpoint, is_ingress, slots)? {
            Some(verdict) => verdict,
            None if !is_ingress && ethertype == ETHERTYPE_IPV6 && !stays_on_link(frame)? => {
                PolicyVerdict::Drop
            }
            None => PolicyVerdict::Pass,
        },
    )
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

/// As at an endpoint's own interface, ARP and what the bridge floods do not count.
#[inline(always)]
fn count(frame: &TcFrame, endpoint: u32, is_ingress: bool) {
    let ethernet = frame.header::<Ethernet>(0);
    if !ethernet.is_ok_and(|it| {
        !it.is_multicast() && matches!(it.ethertype, ETHERTYPE_IPV4 | ETHERTYPE_IPV6)
    }) {
        return;
    }
    if is_ingress {
        traffic::count_received(frame, endpoint, false);
    } else {
        traffic::count_sent_by(frame, endpoint, frame.0.length());
    }
}
