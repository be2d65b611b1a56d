//! The flow cache in front of `from_container` and `from_underlay`.

mod find;
mod learn;
mod replay;

use overlay_common::{marks::CLIENT_PRIORITY, reason::Reason};
use overlay_ebpf::{
    decision::{
        cache,
        cache::RECEIVER_RULES,
        verdict::{Delivery, Verdict},
    },
    packet::header::PROTOCOL_UDP,
};

use self::replay::Replay;
pub(super) use self::replay::is_repeated;
use super::{TcFrame, mesh::host};
use crate::map::{self, config, work::barrier};

/// What a first look at a packet has shown.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum Glance {
    /// It is for the host's kernel.
    NotOurs,
    /// The cache does not take it.
    Unusual,
    Plain,
    /// It is for the port of VXLAN.
    Tunnelled,
}

#[inline(always)]
pub(crate) fn at_container(frame: &TcFrame) -> Glance {
    if frame.0.is_tagged() {
        Glance::Unusual
    } else {
        Glance::Plain
    }
}

/// Every packet of the host passes here, so this asks no hash table.
#[inline(always)]
pub(crate) fn at_underlay(frame: &mut TcFrame) -> Glance {
    if frame.0.is_tagged() {
        // The key of its entry has the peer that this mark names.
        return if frame.0.is_decrypted() && !frame.0.is_for_another_host() {
            Glance::Tunnelled
        } else {
            Glance::Unusual
        };
    }
    if frame.0.is_for_another_host() {
        return if host::has_forwarded(frame) {
            Glance::Plain
        } else {
            Glance::Unusual
        };
    }
    let glance = cache::glance(frame, |source, protocol, ports| {
        if protocol == PROTOCOL_UDP && ports.destination.get() == config::port() {
            Some(Glance::Tunnelled)
        } else if map::service::may_be_published(ports.destination.to_bytes()) {
            (!host::takes_all(frame.0.ifindex(), &source)).then_some(Glance::Plain)
        } else {
            Some(Glance::NotOurs)
        }
    });
    glance.unwrap_or(Some(Glance::Unusual)).unwrap_or_else(|| {
        frame.0.set_priority(CLIENT_PRIORITY);
        Glance::NotOurs
    })
}

/// Repeats the decision about an earlier packet, or lets `decide` make a new one.
#[inline(always)]
pub(crate) fn or_else(
    frame: &mut TcFrame,
    glance: Glance,
    decide: impl FnOnce(&mut TcFrame) -> Result<Verdict, Reason>,
) -> Result<Verdict, Reason> {
    let entry = match glance {
        Glance::NotOurs | Glance::Unusual => find::nothing(),
        Glance::Plain => find::plain(frame),
        Glance::Tunnelled => find::tunnelled(frame),
    };
    let entry = match entry {
        Some(pair) if pair.tracking.needs != 0 => find::of_connection(pair),
        entry => entry,
    };
    if let Some(entry) = entry {
        if replay::replay(frame, entry)? == Replay::Done {
            let mut verdict = entry.verdict;
            if entry.tracking.needs & RECEIVER_RULES != 0 && map::work::current()?.is_unjudged {
                verdict.delivery = Delivery::ThroughHostEnd;
            }
            return Ok(verdict);
        }
        find::nothing();
    }
    let verdict = decide(frame)?;
    map::work::current()?.verdict = verdict;
    learn::from_verdict(frame);
    barrier();
    Ok(map::work::current()?.verdict)
}
