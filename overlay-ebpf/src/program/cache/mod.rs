//! The flow cache in front of `from_container` and `from_underlay`.

mod find;
mod learn;
mod replay;

use overlay_common::reason::Reason;
use overlay_ebpf::{
    decision::{
        cache::{self, Generation, Hints, ParsedHeaders, Scope},
        verdict::{Delivery, Verdict},
    },
    packet::{header::PROTOCOL_UDP, transport::Transport},
};

use self::replay::Replay;
pub(super) use self::replay::is_replayed;
use super::{TcFrame, conntrack::cached::Connection, lane, mesh::host};
use crate::map::{
    self,
    cache::Index,
    config,
    state::{Slot, barrier},
};

#[derive(Default)]
pub(super) struct Slots {
    lookup: Slot<Lookup>,
    connection: Slot<Connection>,
    transport: Slot<Transport>,
    hints: Slot<Hints>,
    verdict: Slot<Verdict>,
    rewritten: Slot<ParsedHeaders>,
}

/// What the lookup of a packet finds out besides the entry.
struct Lookup {
    /// `None` if no entry may be made for the packet.
    miss: Option<Miss>,
    /// Whether the receiver's rules have yet to allow a packet that hits the cache.
    needs_ingress_policy: bool,
}

/// A packet that has missed the cache, before the full path changes it.
pub(super) struct Miss {
    pub(super) headers: ParsedHeaders,
    generation: Generation,
}

/// What kind of packet it is, as far as the cache is concerned.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum PacketClass {
    /// The host's own traffic.
    ForHost,
    Uncacheable,
    /// Without outer headers.
    Plain,
    /// For the UDP port of VXLAN.
    Vxlan,
}

/// Not inlined, because the hook has no stack to spare.
#[inline(never)]
fn is_special(frame: &TcFrame) -> bool {
    frame.0.has_mark_or_vlan() || lane::send::is_watched(frame)
}

#[inline(always)]
pub(super) fn classify_at_container(frame: &TcFrame) -> PacketClass {
    if is_special(frame) {
        PacketClass::Uncacheable
    } else {
        PacketClass::Plain
    }
}

/// Every packet that the host receives passes here, so this does no lookup in a hash table. Not inlined, because the verifier would
/// check the full path once more.
#[inline(never)]
pub(super) fn classify_at_underlay(frame: &TcFrame) -> PacketClass {
    barrier();
    if frame.0.has_mark_or_vlan() {
        // The mark of a decrypted packet names a peer, which is a part of the cache's key.
        return if frame.0.is_decrypted() && !frame.0.is_for_another_host() {
            PacketClass::Vxlan
        } else {
            PacketClass::Uncacheable
        };
    }
    if frame.0.is_for_another_host() {
        return if host::has_forwarded(frame) {
            PacketClass::Plain
        } else {
            PacketClass::Uncacheable
        };
    }
    let class = cache::peek_ports(frame, |source, protocol, ports| {
        if protocol == PROTOCOL_UDP && ports.destination.get() == config::port() {
            PacketClass::Vxlan
        } else if lane::receive::has_port(protocol, ports) {
            PacketClass::Uncacheable
        } else if map::service::may_be_published(ports.destination.to_bytes())
            && !host::forwards_all(frame.0.ifindex(), &source)
        {
            PacketClass::Plain
        } else {
            PacketClass::ForHost
        }
    });
    class.unwrap_or(PacketClass::Uncacheable)
}

/// Replays the entry of a packet. Without one, runs `full_path`, which sets the verdict, and makes an entry of what it does.
#[inline(always)]
pub(super) fn lookup_or_decide(
    frame: &mut TcFrame,
    class: PacketClass,
    slots: &mut Slots,
    index: &mut Index,
    full_path: impl FnOnce(&mut TcFrame, Option<&Miss>, &mut Hints, &mut Verdict) -> Result<(), Reason>,
) -> Result<Verdict, Reason> {
    let lookup = slots.lookup.set(Lookup {
        miss: None,
        needs_ingress_policy: false,
    });
    let entry = match class {
        PacketClass::ForHost | PacketClass::Uncacheable => None,
        PacketClass::Plain => find::plain(frame, index, &mut lookup.miss),
        PacketClass::Vxlan => find::vxlan(frame, index, &mut lookup.miss),
    };
    let entry = match entry {
        Some(pair) if pair.get(index).tracking.needs != 0 => {
            find::of_connection(pair, index, lookup, &mut slots.connection)
        }
        entry => entry,
    };
    if let Some(entry) = entry {
        let entry = entry.get_mut(index);
        if replay::replay(frame, entry, &mut slots.transport)? == Replay::Done {
            let mut verdict = entry.verdict;
            if lookup.needs_ingress_policy {
                verdict.delivery = Delivery::ThroughHostEnd;
            }
            return Ok(verdict);
        }
        lookup.miss = None;
    }
    read_generation(&mut lookup.miss);
    let (hints, verdict) = (slots.hints.zeroed(), slots.verdict.set(Verdict::PASS));
    full_path(frame, lookup.miss.as_ref(), hints, verdict)?;
    barrier();
    if let Some(miss) = &lookup.miss
        && learn::is_worthwhile(miss, verdict, hints, index)
    {
        learn::insert(frame, miss, verdict, hints, index, &mut slots.rewritten);
    }
    barrier();
    Ok(*verdict)
}

/// Must precede the full path: if a table changes after that has read it, the new entry is invalid at once.
#[inline(never)]
fn read_generation(miss: &mut Option<Miss>) {
    if let Some(miss) = miss {
        miss.generation = map::cache::generation(&miss.headers.key.flow, Scope::Flow);
    }
}
