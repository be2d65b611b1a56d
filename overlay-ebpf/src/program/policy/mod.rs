//! Applies an endpoint's policy to what it sends and receives. The rules decide about the first packet of a session, and
//! again after each change of the tables.

mod read;
mod rules;

use overlay_common::{
    node::DNS_PORT,
    policy::{
        Judgement, MARK_PUBLISHED, POLICY_AUDIT, SESSION_ANSWERED, SESSION_CLOSING, SESSION_EXEMPT,
        SESSION_INBOUND, SESSION_UNLOGGED, Session,
    },
    reason::Reason,
};
use overlay_ebpf::{cache, copy::copy, header::PROTOCOL_TCP, outbound, transport::FragmentKind};

use super::TcFrame;
use crate::map::{self, policy::Check, session, work::barrier};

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
}

/// Decides about a frame whose headers are readable. It is for the container if `is_inbound`.
#[inline(always)]
pub(super) fn apply(frame: &TcFrame, is_inbound: bool) -> Result<Ruling, Reason> {
    let check = map::policy::check()?;
    check.is_inbound = is_inbound;
    let mut is_subject = false;
    read::packet(frame, check, &mut is_subject)?;
    if !is_subject {
        return Ok(Ruling::Pass);
    }
    if !recall(frame, check) {
        let ruling = judge(check);
        if ruling != Ruling::Pass {
            return Ok(ruling);
        }
    }
    expect_fragments(check);
    Ok(Ruling::Pass)
}

/// Whether the present rules have allowed the session of a packet for the endpoint behind `ifindex`.
#[inline(never)]
pub(super) fn has_allowed(ifindex: u32, packet: &cache::Key) -> bool {
    let Ok(check) = map::policy::check() else {
        return false;
    };
    let (key, flow) = (&mut check.key, &packet.flow);
    (key.own.words, key.peer.words) = (flow.destination.words, flow.source.words);
    (key.own_port, key.peer_port) = (flow.destination_port, flow.source_port);
    (key.ifindex, key.protocol) = (ifindex, packet.protocol().into());
    barrier();
    let found = session::open(key).or_else(|| session::passing(key));
    found.is_some_and(|found| {
        found.epoch == map::cache::epoch() || found.flags & SESSION_EXEMPT != 0
    })
}

/// Whether the packet passes without a look at the rules. Otherwise `check.session` is what they decide about.
#[inline(never)]
fn recall(frame: &TcFrame, check: &mut Check) -> bool {
    let direction = u32::from(check.is_inbound) * SESSION_INBOUND;
    check.session = Session {
        // Before the rules are read.
        epoch: map::cache::epoch(),
        seen: map::flow::now(),
        flags: direction,
    };
    check.is_known = false;
    let is_published = frame.0.mark() == MARK_PUBLISHED;
    barrier();
    if check.is_error || check.transport.fragment == FragmentKind::Later {
        let related = &check.related;
        return is_published
            || session::passing(related).is_some()
            || session::open(related).is_some();
    }
    if is_published || !check.is_inbound && asks_dns(check) {
        check.session.flags |= SESSION_EXEMPT;
    }
    barrier();
    if !check.is_start && resume(check) {
        return true;
    }
    let is_exempt = check.session.flags & SESSION_EXEMPT != 0;
    if is_exempt {
        session::store_passing(&check.key, &check.session);
    }
    is_exempt
}

#[inline(always)]
fn asks_dns(check: &Check) -> bool {
    check.key.peer_port == DNS_PORT && outbound::is_dns(&check.key.peer)
}

/// Looks for the packet's session; returns whether there is one that needs no new judgement.
#[inline(never)]
fn resume(check: &mut Check) -> bool {
    let (found, is_open) = match session::open(&check.key) {
        Some(found) => (found, true),
        None => match session::passing(&check.key) {
            Some(found) => (found, false),
            None => return false,
        },
    };
    let (own, stored) = (check.session.flags, found.flags);
    let is_answer = (own ^ stored) & SESSION_INBOUND != 0;
    if is_answer && check.is_query || own & !stored & SESSION_EXEMPT != 0 {
        return false;
    }
    check.session.flags = stored;
    if found.epoch != check.session.epoch && stored & SESSION_EXEMPT == 0 {
        check.is_known = true;
        return false;
    }
    if found.seen != check.session.seen {
        found.seen = check.session.seen;
    }
    if check.is_end {
        check.session.flags |= SESSION_CLOSING;
        session::store_passing(&check.key, &check.session);
    } else if !is_open && is_answer {
        found.flags = stored | SESSION_ANSWERED;
    } else if !is_open && stored & (SESSION_ANSWERED | SESSION_CLOSING) == SESSION_ANSWERED {
        session::store_open(&check.key, &check.session);
    }
    true
}

/// Asks the rules about `check.session`, and stores it if it passes.
#[inline(never)]
fn judge(check: &mut Check) -> Ruling {
    let Some(policy) = map::policy::get(&check.key.ifindex) else {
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
    if check.is_error || check.transport.fragment == FragmentKind::Later {
        return if is_refused {
            Ruling::Drop
        } else {
            Ruling::Pass
        };
    }
    // A segment without a session does not show who has opened its connection, which may be an allowed one.
    let is_stray = !check.is_known && !check.is_start && check.key.protocol == PROTOCOL_TCP.into();
    if is_stray && is_refused {
        return Ruling::Drop;
    }
    let is_new = !check.is_known || check.session.flags & SESSION_UNLOGGED != 0;
    if is_refused || is_new && !is_stray {
        rules::log(check);
    }
    if is_refused {
        return Ruling::Refuse;
    }
    store(check);
    Ruling::Pass
}

#[inline(never)]
fn store(check: &mut Check) {
    check.session.flags &= !SESSION_UNLOGGED;
    if check.is_end {
        check.session.flags |= SESSION_CLOSING;
    }
    if check.is_known
        && !check.is_end
        && let Some(open) = session::open(&check.key)
    {
        copy(&check.session, open);
        return;
    }
    // A busy node changes its tables so often that a session might otherwise never count as open.
    let is_answer = check.is_inbound != (check.session.flags & SESSION_INBOUND != 0);
    if is_answer {
        check.session.flags |= SESSION_ANSWERED;
    } else if check.session.flags & (SESSION_ANSWERED | SESSION_CLOSING) == SESSION_ANSWERED {
        return session::store_open(&check.key, &check.session);
    }
    session::store_passing(&check.key, &check.session);
}

/// Lets the other fragments follow a first one.
#[inline(never)]
fn expect_fragments(check: &mut Check) {
    if check.transport.fragment == FragmentKind::First {
        read::fragments(check);
        session::store_passing(&check.related, &check.session);
    }
}
