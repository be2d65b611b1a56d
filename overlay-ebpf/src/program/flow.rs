//! Updates flows with their packets.

use overlay_common::{
    flow::{Flow, FlowKey, Fragment, STATE_CLOSING, STATE_NEW, STATE_OPEN},
    reason::Reason,
};
use overlay_ebpf::{
    cache::Scope,
    flow,
    header::Tcp,
    transport::{self, FragmentKind, Ports},
};

use super::TcFrame;
use crate::map::{
    flow::{Found, find, forget, now, ports_of, promote, remember, remember_ports},
    work::Work,
};

/// The ports of a packet; for a later fragment those of the first one, if that was seen. The decision about
/// the packet then only holds for its flow.
#[inline(always)]
pub(super) fn ports(frame: &TcFrame, work: &mut Work) -> Result<Option<Ports>, Reason> {
    work.scope = Scope::Flow;
    if work.transport.fragment != FragmentKind::Later {
        return transport::ports(frame, &work.transport).map(Some);
    }
    work.fragment = flow::fragment_key(frame, work.vni, &work.transport)?;
    Ok(ports_of(&work.fragment).map(|fragment| flow::ports_of_fragment(&fragment)))
}

/// Stores the ports of a first fragment for the later ones.
#[inline(always)]
pub(super) fn expect_fragments(
    frame: &TcFrame,
    ports: &Ports,
    work: &mut Work,
) -> Result<(), Reason> {
    if work.transport.fragment != FragmentKind::First {
        return Ok(());
    }
    work.fragment = flow::fragment_key(frame, work.vni, &work.transport)?;
    let fragment: Fragment = flow::fragment(ports);
    remember_ports(&work.fragment, &fragment);
    Ok(())
}

/// The direction of a packet in its flow.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Direction {
    /// From the client.
    Forward,
    /// From the backend.
    Reverse,
}

/// Updates a flow with a packet that has the TCP flags `flags`.
///
/// A flow moves to `FLOW` once both sides have sent. A TCP SYN does not count, so a SYN flood stays in `FLOW_NEW`,
/// even if it is answered.
#[inline(always)]
pub(super) fn progress(
    found: &Found,
    direction: Direction,
    flags: u8,
    key: &FlowKey,
    reverse_key: &FlowKey,
) {
    found.touch(now());
    if flags & (Tcp::FIN | Tcp::RST) != 0 {
        set_both(found, reverse_key, STATE_CLOSING);
    } else if direction == Direction::Reverse && found.flow().state == STATE_NEW {
        set_both(found, reverse_key, STATE_OPEN);
    }
    if found.is_new && found.flow().state == STATE_OPEN && flags & Tcp::SYN == 0 {
        promote(key, reverse_key);
    }
}

#[inline(always)]
fn set_both(found: &Found, reverse_key: &FlowKey, state: u8) {
    found.set_state(state);
    if let Some(other) = find(reverse_key) {
        other.set_state(state);
    }
}

/// Removes both directions of a flow.
#[inline(always)]
pub(super) fn forget_both(key: &FlowKey, reverse_key: &FlowKey) {
    forget(key);
    forget(reverse_key);
}

/// Stores `flow` unless there is an entry already.
#[inline(always)]
pub(super) fn remember_missing(key: &FlowKey, flow: &Flow) {
    if find(key).is_none() {
        remember(key, flow);
    }
}
