//! Reverse NAT for a task's replies, on the client's node: they get the virtual IP as their source.

use overlay_common::{
    flow::{
        FLOW_REVERSE, Flow, FlowKey,
        progress::{ConnState, SILENT, STARTED},
    },
    reason::Reason,
    walk::Walk,
};
use overlay_ebpf::{
    decision::{
        cache::{BALANCED_RECEIVER, Hints, Scope},
        verdict::Verdict,
    },
    packet::{
        flow::spare_port,
        header::{PROTOCOL_TCP, Tcp},
        quote::Quote,
        transport::Icmp,
    },
};

use crate::{
    context,
    map::{
        flow::{FlowEntry, lookup},
        state::Slot,
    },
    program::{
        TcFrame,
        conntrack::{self, Direction},
        nat::{self, Translation, fragments},
        parse::{self, Parsed},
    },
};

/// Rewrites a packet that `verdict` delivers to a container of the network `vni`, if the packet is a task's reply. Packets
/// that cannot be parsed are no replies.
#[inline(always)]
pub(in crate::program) fn to_client(
    frame: &mut TcFrame,
    vni: u32,
    (parsed, slots): (&mut Slot<Parsed>, &mut nat::Slots),
    hints: &mut Hints,
    verdict: &mut Verdict,
) -> Result<(), Reason> {
    hints.tracking.vni = vni;
    hints.tracking.needs |= BALANCED_RECEIVER;
    if let Ok(parsed) = parse::packet(frame, vni, parsed)
        && translate(frame, parsed, slots, hints)?
        && verdict.walk != Some(Walk::Switched)
    {
        verdict.walk = Some(Walk::BalancedReply);
    }
    Ok(())
}

/// Returns whether the packet is a reply, or an ICMP error about a packet to a virtual IP.
#[inline(always)]
fn translate(
    frame: &mut TcFrame,
    parsed: &mut Parsed,
    slots: &mut nat::Slots,
    hints: &mut Hints,
) -> Result<bool, Reason> {
    fragments::track_reply(parsed)?;
    let translation = slots.translation.zeroed();
    if parsed.icmp == Icmp::Error {
        let Some(quote) = parse::quote(frame, &parsed.transport, &mut slots.quote) else {
            return Ok(false);
        };
        if !lookup_quoted(parsed, quote, translation) {
            return Ok(false);
        }
        nat::translate_error(frame, parsed, quote, &translation.reverse_key)?;
    } else {
        if !lookup_reply(parsed, translation, &mut slots.flow, hints) {
            return Ok(false);
        }
        nat::translate(frame, parsed, &translation.reverse_key)?;
    }
    Ok(true)
}

#[inline(never)]
fn lookup_quoted(error: &Parsed, quote: &Quote, translation: &mut Translation) -> bool {
    let key = quote.opposite_key(error.key.vni());
    let Some(entry) = lookup(&key).filter(|entry| entry.flow().kind == FLOW_REVERSE) else {
        return false;
    };
    translation.load_entry(entry, &key);
    true
}

/// Updates the connection of a reply, and loads its translation. False if the packet is no reply.
#[inline(never)]
fn lookup_reply(
    parsed: &Parsed,
    translation: &mut Translation,
    slot: &mut Slot<Flow>,
    hints: &mut Hints,
) -> bool {
    if parsed.lacks_ports || parsed.icmp == Icmp::Query {
        return false;
    }
    let (key, flags) = (&parsed.key, parsed.tcp_flags);
    let Some(entry) = lookup(key).filter(|entry| entry.flow().kind == FLOW_REVERSE) else {
        return false;
    };
    translation.load_entry(entry, key);
    hints.depend_on(&entry.flow());
    // The client may also have a direct connection to the task with the same ports. Such connections have no entry.
    if parsed.transport.protocol == PROTOCOL_TCP {
        let has_replied = conntrack::own_progress(entry) != SILENT;
        if flags & Tcp::SYN != 0 && has_replied && conntrack::state(entry, key) == ConnState::Ended
        {
            // The direct connection begins after the balanced one has ended.
            conntrack::remove(entry, key);
            hints.scope = Scope::Flow;
            return false;
        }
        if flags & (Tcp::SYN | Tcp::RST) == 0
            && !has_replied
            && let Some(forward) = lookup(&translation.reverse_key)
            && conntrack::own_progress(forward) == STARTED
        {
            // The direct connection was first, and the task has sent a challenge ACK for our SYN. With the virtual IP as
            // its source, that makes the client send a reset and repeat its SYN at once. Both must get another port.
            hints.scope = Scope::Flow;
            return remap_port(forward, entry, key, slot);
        }
    }
    conntrack::update(entry, Direction::Own, parsed.transport.protocol, flags);
    true
}

/// Gives a connection another source port. False if that is in use, too.
#[inline(never)]
fn remap_port(
    forward: FlowEntry,
    reverse: FlowEntry,
    reverse_key: &FlowKey,
    slot: &mut Slot<Flow>,
) -> bool {
    let new_key = FlowKey {
        destination_port: spare_port(context::random()),
        ..*reverse_key
    };
    if lookup(&new_key).is_some() {
        return false;
    }
    let flow = slot.zeroed();
    reverse.copy_to(flow);
    if flow.client_port == [0; 2] {
        flow.client_port = reverse_key.destination_port;
    }
    // If the task is on this node, its rules must see the repeated SYN.
    flow.session = 0;
    forward.set_client_port(new_key.destination_port);
    conntrack::replace(reverse_key, &new_key, flow)
}
