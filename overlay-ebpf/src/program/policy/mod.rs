//! Applies an endpoint's policy to what it sends (egress) and receives (ingress). The rules decide about the first packet of a
//! connection, and again after a change that concerns one of its ends.

mod read;
mod rules;
mod track;

use overlay_common::{
    flow::{FLOW_REVERSE, Flow, FlowKey, Fragment, FragmentKey},
    interface::{INTERFACE_POLICY, Interface},
    marks::MARK_PUBLISHED,
    node::DNS_PORT,
    policy::{
        ALLOWED_BY_SENDER, BridgePort, Judgement, POLICY_AUDIT, SESSION_EXEMPT, SESSION_INBOUND,
        SESSION_KNOWN, SESSION_UNLOGGED,
    },
    reason::Reason,
};
use overlay_ebpf::{
    decision::{
        cache::{BALANCED_SENDER, Hints, Scope},
        outbound,
    },
    packet::{
        copy::copy,
        header::PROTOCOL_TCP,
        transport::{FragmentKind, Transport},
    },
};
use zerocopy::FromZeros;

use self::rules::Query;
use super::{TcFrame, conntrack, origin::Sender};
use crate::map::{
    self,
    flow::{FlowEntry, lookup},
    state::{Slot, barrier},
};

#[derive(Default)]
pub(super) struct Slots {
    check: Slot<Check>,
    query: Slot<Query>,
    flow: Slot<Flow>,
}

/// As wide as a [`Reason`], so that no part of a result comes from a register that holds nothing.
#[repr(u32)]
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum PolicyVerdict {
    Pass,
    /// Forbidden; the sender gets a reset or an ICMP error.
    Refuse,
    /// Forbidden, and no response may be sent.
    Drop,
    /// The rules or the peer's names have not arrived yet. The packet is dropped, so that its sender tries again.
    Pending,
    /// Allowed, but conntrack has no room for the connection; the sender gets a reset or an ICMP error.
    TableFull,
}

/// How a frame passes a port of Docker's bridge.
#[derive(Clone, Copy)]
pub(super) struct Way {
    pub(super) is_ingress: bool,
    /// Whether the bridge gives it to all containers.
    pub(super) is_flooded: bool,
}

/// One packet, seen from the endpoint, and what conntrack knows of it.
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
#[derive(FromZeros)]
struct Check {
    /// From the endpoint to its peer, whichever way the packet goes.
    key: FlowKey,
    /// The same for the packet that an ICMP error quotes.
    quoted: FlowKey,
    transport: Transport,
    /// The endpoint's host end, and its network.
    ifindex: u32,
    vni: u32,
    /// Seconds of `CLOCK_MONOTONIC`.
    now: u32,
    /// The sum of the epochs of `key` before the rules were read.
    epochs: u32,
    /// The `SESSION_` flags that the connection has or gets; 0 without rules.
    session: u8,
    /// 0 for other protocols.
    tcp_flags: u8,
    /// False for ARP, neighbour discovery and membership reports, which no rule applies to.
    is_subject: bool,
    is_ingress: bool,
    /// Whether the packet is not meant for this endpoint in particular, and so stays out of the flow log.
    is_flooded: bool,
    is_syn: bool,
    is_icmp_query: bool,
    is_icmp_error: bool,
    /// Whether the endpoint sends the packet, and its network has virtual IPs whose packets get NAT.
    is_balanced: bool,
    /// Whether the packet passes without an entry in conntrack.
    is_untracked: bool,
    /// Whether the rules have allowed the connection before.
    was_allowed: bool,
    /// See [`Sender::needs_port_remap`].
    needs_port_remap: bool,
}

impl Check {
    /// The key of the packet's fragments, which only this endpoint uses.
    #[inline(always)]
    fn fragment_key(&self) -> FragmentKey {
        FragmentKey {
            scope: FlowKey::interface_scope(self.ifindex, self.transport.protocol),
            ..FragmentKey::of(&self.key, self.transport.identification)
        }
    }
}

/// Decides about a frame from an endpoint, and tells the later stages what they need for a new connection. The headers must be
/// linear. Without a policy, every frame passes.
#[inline(always)]
pub(super) fn egress(
    frame: &TcFrame,
    interface: &Interface,
    sender: &mut Sender,
    slots: &mut Slots,
    hints: &mut Hints,
) -> Result<PolicyVerdict, Reason> {
    let check = slots.check.zeroed();
    check.is_balanced = hints.tracking.needs & BALANCED_SENDER != 0;
    let verdict = apply(frame, interface, check, &mut slots.query, &mut slots.flow)?;
    if verdict == PolicyVerdict::Pass {
        barrier();
        sender.needs_port_remap = check.needs_port_remap;
        if check.key.is_per_interface() {
            hints.scope = Scope::Flow;
        } else {
            (sender.session, sender.epochs) = (check.session, check.epochs);
        }
    }
    Ok(verdict)
}

/// Decides about a frame for an endpoint. The headers must be linear.
#[inline(always)]
pub(super) fn ingress(
    frame: &TcFrame,
    interface: &Interface,
    slots: &mut Slots,
) -> Result<PolicyVerdict, Reason> {
    let check = slots.check.zeroed();
    check.is_ingress = true;
    apply(frame, interface, check, &mut slots.query, &mut slots.flow)
}

/// Decides about a frame at a container's port of Docker's bridge, by the policy of one of its endpoints. `None` if no rule
/// applies to such frames. The headers must be linear.
#[inline(always)]
pub(super) fn at_bridge_port(
    frame: &TcFrame,
    (port, interface): (&BridgePort, &Interface),
    way: Way,
    slots: &mut Slots,
) -> Result<Option<PolicyVerdict>, Reason> {
    let check = slots.check.zeroed();
    (check.is_ingress, check.is_flooded) = (way.is_ingress, way.is_flooded);
    read::packet(frame, interface, check)?;
    if !check.is_subject {
        return Ok(None);
    }
    read::move_to_endpoint(check, port.endpoint);
    let rules = |check: &mut Check| evaluate_outside(check, &mut slots.query, port.published);
    Ok(Some(decide(frame, check, Some(rules), &mut slots.flow)))
}

#[inline(always)]
fn apply(
    frame: &TcFrame,
    interface: &Interface,
    check: &mut Check,
    query: &mut Slot<Query>,
    flow: &mut Slot<Flow>,
) -> Result<PolicyVerdict, Reason> {
    let has_rules = check.is_ingress || interface.flags & INTERFACE_POLICY != 0;
    read::packet(frame, interface, check)?;
    if !check.is_subject {
        return Ok(PolicyVerdict::Pass);
    }
    let rules = has_rules.then_some(|check: &mut Check| evaluate(check, query));
    Ok(decide(frame, check, rules, flow))
}

/// Decides about a packet that has been read, and tracks its connection.
#[inline(always)]
fn decide(
    frame: &TcFrame,
    check: &mut Check,
    rules: Option<impl FnOnce(&mut Check) -> PolicyVerdict>,
    flow: &mut Slot<Flow>,
) -> PolicyVerdict {
    check.now = map::flow::now();
    check.is_untracked = check.is_icmp_error || check.transport.fragment == FragmentKind::Later;
    barrier();
    if let Some(rules) = rules {
        if !passes_without_rules(frame, check) {
            let verdict = rules(check);
            if verdict != PolicyVerdict::Pass {
                return verdict;
            }
        }
        allow_fragments(check);
    }
    barrier();
    if check.is_untracked || track::packet(check, flow) {
        PolicyVerdict::Pass
    } else {
        PolicyVerdict::TableFull
    }
}

/// Whether the packet is exempt, or belongs to something that the rules have allowed. Sets `check.session`.
#[inline(never)]
fn passes_without_rules(frame: &TcFrame, check: &mut Check) -> bool {
    check.epochs = map::policy::epochs(&check.key);
    check.session = SESSION_KNOWN | (u8::from(check.is_ingress) * SESSION_INBOUND);
    if frame.0.mark() == MARK_PUBLISHED {
        check.is_untracked = true;
        return true;
    }
    barrier();
    if check.is_icmp_error {
        let related = lookup(&check.quoted).map(FlowEntry::flow);
        return related.is_some_and(|flow| flow.session != 0 || flow.is_published(&check.quoted));
    }
    if check.transport.fragment == FragmentKind::Later {
        return map::fragment::ports_of(&check.fragment_key()).is_some();
    }
    if !check.is_ingress
        && check.key.destination_port == DNS_PORT
        && outbound::is_dns(&check.key.destination)
    {
        check.session |= SESSION_EXEMPT;
        return true;
    }
    !check.is_syn && is_established(check)
}

/// Whether the packet belongs to a connection that the current rules have allowed. For one that earlier rules have allowed,
/// sets `check.session` to the direction in which it was opened.
#[inline(never)]
fn is_established(check: &mut Check) -> bool {
    let Some(entry) = lookup(&check.key) else {
        return false;
    };
    let (flow, stored) = (entry.flow(), entry.flow().session);
    if !check.is_ingress && flow.kind == FLOW_REVERSE && flow.is_published(&check.key) {
        check.is_untracked = true;
        return true;
    }
    let is_reply = (check.session ^ stored) & SESSION_INBOUND != 0;
    let is_of_other_endpoint = check.key.is_per_interface() && flow.ifindex() != check.ifindex;
    if stored == 0 || is_of_other_endpoint || is_reply && check.is_icmp_query {
        return false;
    }
    (check.session, check.was_allowed) = (stored, true);
    // Epochs belong to addresses. The rules of a router or of a group's member belong to neither address of the packet.
    stored & SESSION_EXEMPT != 0
        || !check.key.is_per_interface()
            && conntrack::is_allowed(entry, &check.key, ALLOWED_BY_SENDER)
}

/// Evaluates the rules for the direction in `check.session`.
#[inline(never)]
fn evaluate(check: &mut Check, slot: &mut Slot<Query>) -> PolicyVerdict {
    let Some(query) = begin_query(check, slot) else {
        return PolicyVerdict::Pass;
    };
    rules::identify(check, query);
    query.judgement = rules::judge(check, query) as u32;
    barrier();
    conclude(check, query)
}

/// The same for a peer behind Docker's gateway. Clients of the ports in the list `published` need no rule.
#[inline(never)]
fn evaluate_outside(check: &mut Check, slot: &mut Slot<Query>, published: u64) -> PolicyVerdict {
    let Some(query) = begin_query(check, slot) else {
        return PolicyVerdict::Pass;
    };
    rules::identify_outside(check, query);
    if check.session & SESSION_INBOUND != 0 && rules::allows(published, check, query) {
        return PolicyVerdict::Pass;
    }
    query.judgement = rules::judge(check, query) as u32;
    barrier();
    conclude(check, query)
}

/// `None` if the endpoint has no policy yet.
#[inline(always)]
fn begin_query<'a>(check: &mut Check, slot: &'a mut Slot<Query>) -> Option<&'a mut Query> {
    let Some(policy) = map::policy::get(&check.ifindex) else {
        // The first policy is on its way. Unless this is a SYN, only the agent can tell who has opened the connection.
        if !check.was_allowed && !check.is_syn {
            check.session = 0;
        }
        return None;
    };
    let query = slot.zeroed();
    copy(policy, &mut query.policy);
    Some(query)
}

#[inline(never)]
fn conclude(check: &mut Check, query: &mut Query) -> PolicyVerdict {
    let is_audit = query.policy.flags & POLICY_AUDIT != 0;
    if query.judgement == Judgement::Unknown as u32 && !is_audit {
        return PolicyVerdict::Pending;
    }
    let is_refused = query.judgement == Judgement::Refused as u32;
    if check.is_untracked {
        return if is_refused {
            PolicyVerdict::Drop
        } else {
            PolicyVerdict::Pass
        };
    }
    // A TCP segment without an entry does not show who has opened its connection, which may be an allowed one.
    let is_stray = !check.was_allowed && !check.is_syn && check.transport.protocol == PROTOCOL_TCP;
    if is_stray && is_refused {
        return PolicyVerdict::Drop;
    }
    let is_new = !check.was_allowed || check.session & SESSION_UNLOGGED != 0;
    if !check.is_flooded && (is_refused || is_new && !is_stray) {
        rules::log(check, query);
    }
    if is_refused {
        return PolicyVerdict::Refuse;
    }
    check.session &= !SESSION_UNLOGGED;
    PolicyVerdict::Pass
}

/// Lets the later fragments follow an allowed first one.
#[inline(never)]
fn allow_fragments(check: &Check) {
    if check.transport.fragment == FragmentKind::First {
        map::fragment::insert_ports(&check.fragment_key(), &Fragment::of(&check.key));
    }
}
