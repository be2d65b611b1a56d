//! Applies an endpoint's policy to what it sends and receives. The rules decide about the first packet of a connection, and
//! again after a change that concerns one of its ends.

mod read;
mod rules;

use overlay_common::{
    flow::{FLOW_REVERSE, Fragment},
    interface::{INTERFACE_POLICY, Interface},
    marks::MARK_PUBLISHED,
    node::DNS_PORT,
    policy::{
        ALLOWED_BY_SENDER, Judgement, POLICY_AUDIT, SESSION_EXEMPT, SESSION_INBOUND, SESSION_KNOWN,
        SESSION_UNLOGGED,
    },
    reason::Reason,
};
use overlay_ebpf::{
    decision::{cache::Scope, outbound},
    packet::{copy::copy, header::PROTOCOL_TCP, transport::FragmentKind},
};

use super::{
    TcFrame,
    connection::{direct, table},
};
use crate::map::{
    self,
    flow::find,
    policy::Check,
    work::{Work, barrier},
};

/// As wide as a [`Reason`], so that no part of a result comes from a register that holds nothing.
#[repr(u32)]
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Ruling {
    Pass,
    /// Its sender is told.
    Refuse,
    /// Forbidden, but nobody may be told.
    Drop,
    /// Dropped, so that its sender tries again.
    Wait,
    /// Allowed, but there is no room for its connection. Its sender is told.
    NoRoom,
}

/// Decides about a frame whose headers are readable, and notes it in its connection. It is for the container if
/// `is_inbound`. Without a policy, all frames pass.
#[inline(always)]
pub(super) fn apply(
    frame: &TcFrame,
    interface: &Interface,
    work: &mut Work,
    is_inbound: bool,
) -> Result<Ruling, Reason> {
    let check = map::policy::check()?;
    check.is_inbound = is_inbound;
    let mut is_subject = false;
    read::packet(frame, interface, check, &mut is_subject)?;
    if !is_subject {
        return Ok(Ruling::Pass);
    }
    (check.session, check.now) = (0, map::flow::now());
    check.is_untracked = check.is_error || check.transport.fragment == FragmentKind::Later;
    barrier();
    if is_inbound || interface.flags & INTERFACE_POLICY != 0 {
        if !recall(frame, check) {
            let ruling = judge(check);
            if ruling != Ruling::Pass {
                return Ok(ruling);
            }
        }
        expect_fragments(check);
    }
    barrier();
    if !is_inbound {
        if check.key.is_of_interface() {
            work.scope = Scope::Flow;
        } else {
            (work.session, work.epochs) = (check.session, check.epochs);
        }
    }
    barrier();
    let has_room = check.is_untracked || direct::note(check, work);
    Ok(if has_room {
        Ruling::Pass
    } else {
        Ruling::NoRoom
    })
}

/// Whether the packet passes without a look at the rules. Otherwise `check.session` is what they decide about.
#[inline(never)]
fn recall(frame: &TcFrame, check: &mut Check) -> bool {
    check.epochs = map::policy::epochs(&check.key);
    check.session = SESSION_KNOWN | (u8::from(check.is_inbound) * SESSION_INBOUND);
    check.is_known = false;
    if frame.0.mark() == MARK_PUBLISHED {
        check.is_untracked = true;
        return true;
    }
    barrier();
    if check.is_error {
        let related = find(&check.related).map(map::flow::Found::flow);
        return related.is_some_and(|flow| flow.session != 0 || flow.is_published(&check.related));
    }
    if check.transport.fragment == FragmentKind::Later {
        return map::fragment::ports_of(&check.fragment).is_some();
    }
    if !check.is_inbound
        && check.key.destination_port == DNS_PORT
        && outbound::is_dns(&check.key.destination)
    {
        check.session |= SESSION_EXEMPT;
        return true;
    }
    !check.is_start && resume(check)
}

/// Looks for the packet's connection; returns whether there is one that needs no new judgement.
#[inline(never)]
fn resume(check: &mut Check) -> bool {
    let Some(found) = find(&check.key) else {
        return false;
    };
    let (flow, stored) = (found.flow(), found.flow().session);
    if !check.is_inbound && flow.kind == FLOW_REVERSE && flow.is_published(&check.key) {
        check.is_untracked = true;
        return true;
    }
    let is_answer = (check.session ^ stored) & SESSION_INBOUND != 0;
    let is_anothers = check.key.is_of_interface() && flow.peer != check.ifindex;
    if stored == 0 || is_anothers || is_answer && check.is_query {
        return false;
    }
    (check.session, check.is_known) = (stored, true);
    // The epochs are those of addresses, and the rules of a router or a group's member belong to none of them.
    stored & SESSION_EXEMPT != 0
        || !check.key.is_of_interface() && table::is_allowed(found, &check.key, ALLOWED_BY_SENDER)
}

/// Asks the rules about `check.session`.
#[inline(never)]
fn judge(check: &mut Check) -> Ruling {
    let Some(policy) = map::policy::get(&check.ifindex) else {
        // The first policy is on its way. Unless this is a SYN, only the agent can tell who has opened the connection.
        if !check.is_known && !check.is_start {
            check.session = 0;
        }
        return Ruling::Pass;
    };
    copy(policy, &mut check.policy);
    rules::identify(check);
    check.log_key.judgement = rules::judge(check) as u32;
    barrier();
    conclude(check)
}

#[inline(never)]
fn conclude(check: &mut Check) -> Ruling {
    let is_audit = check.policy.flags & POLICY_AUDIT != 0;
    if check.log_key.judgement == Judgement::Unknown as u32 && !is_audit {
        return Ruling::Wait;
    }
    let is_refused = check.log_key.judgement == Judgement::Refused as u32;
    if check.is_untracked {
        return if is_refused {
            Ruling::Drop
        } else {
            Ruling::Pass
        };
    }
    // A segment without a session does not show who has opened its connection, which may be an allowed one.
    let is_stray = !check.is_known && !check.is_start && check.transport.protocol == PROTOCOL_TCP;
    if is_stray && is_refused {
        return Ruling::Drop;
    }
    let is_new = !check.is_known || check.session & SESSION_UNLOGGED != 0;
    if is_refused || is_new && !is_stray {
        rules::log(check);
    }
    if is_refused {
        return Ruling::Refuse;
    }
    check.session &= !SESSION_UNLOGGED;
    Ruling::Pass
}

/// Lets the other fragments follow a first one.
#[inline(never)]
fn expect_fragments(check: &Check) {
    if check.transport.fragment == FragmentKind::First {
        let ports = Fragment {
            source_port: check.key.source_port,
            destination_port: check.key.destination_port,
            flags: 0,
        };
        map::fragment::remember_ports(&check.fragment, &ports);
    }
}
