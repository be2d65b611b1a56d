//! Finds the entry of a packet. Each kind of packet has code of its own, in which most of the key is constant.

use overlay_common::{address::Address, encryption, reason::Reason};
use overlay_ebpf::{
    arrival::{
        underlay,
        underlay::{INNER_V4, INNER_V6, Outer},
    },
    decision::{
        cache,
        cache::{Arrival, Entry, OUTSIDE_RECEIVER, Scope, Seen},
    },
    departure::ecn,
    packet::{
        copy::copy,
        header::{ETHERTYPE_IPV4, Ethernet},
    },
};

use crate::{
    map::{self, cache::Place, config, work::barrier},
    program::{TcFrame, connection::follow},
};

/// Ethernet, IPv4 and TCP without options; the same with IPv6.
const HEADERS_V4: u32 = 54;
const HEADERS_V6: u32 = 74;

/// The entry that holds for a packet without outer headers. Without one, the packet is noted in `Work`.
#[inline(always)]
pub(super) fn plain(frame: &TcFrame) -> Option<&'static mut Entry> {
    if is_v4(frame, 0) {
        of_family::<0, true>(frame)
    } else {
        of_family::<0, false>(frame)
    }
}

/// The same for a packet at the port of VXLAN.
#[inline(always)]
pub(super) fn tunnelled(frame: &mut TcFrame) -> Option<&'static mut Entry> {
    // The verifier knows the address, and skips IPv6 on other nodes.
    if config::local_ipv6().is_unspecified() || is_v4(frame, 0) {
        behind::<INNER_V4>(frame)
    } else {
        behind::<INNER_V6>(frame)
    }
}

/// Notes in `Work` that nothing is to be learned from the packet.
#[inline(always)]
pub(super) fn nothing() -> Option<&'static mut Entry> {
    map::work::current().ok()?.is_cacheable = false;
    None
}

/// Reads a packet behind `AT` bytes of outer headers, but not those.
#[inline(always)]
pub(super) fn read<const AT: usize>(frame: &TcFrame, seen: &mut Seen) -> bool {
    let arrival = arrival(frame);
    let mut keep = |read: Option<Seen>| read.map(|read| *seen = read).is_some();
    if is_v4(frame, AT) {
        keep(cache::read::<_, AT, true>(frame, &arrival))
    } else {
        keep(cache::read::<_, AT, false>(frame, &arrival))
    }
}

#[inline(always)]
fn behind<const AT: usize>(frame: &mut TcFrame) -> Option<&'static mut Entry> {
    pull(frame, AT as u32 + HEADERS_V4);
    if is_v4(frame, AT) {
        return of_family::<AT, true>(frame);
    }
    pull(frame, AT as u32 + HEADERS_V6);
    of_family::<AT, false>(frame)
}

#[inline(never)]
fn of_family<const AT: usize, const IS_V4: bool>(frame: &TcFrame) -> Option<&'static mut Entry> {
    let arrival = match AT {
        0 => Some(arrival(frame)),
        _ => tunnelled_arrival(frame, AT == INNER_V4),
    };
    let Some(seen) = arrival.and_then(|arrival| cache::read::<_, AT, IS_V4>(frame, &arrival))
    else {
        return nothing();
    };
    let pair = of_scope(&seen, Scope::Pair, 0);
    match pair {
        Some(entry) if entry.tracking.needs == 0 => return Some(entry),
        Some(_) => {}
        None => {
            if let Some(entry) = of_scope(&seen, Scope::Flow, 0) {
                return Some(entry);
            }
        }
    }
    let work = map::work::current().ok()?;
    work.miss.seen = seen;
    pair.or_else(missed)
}

/// Notes in `Work` that its packet has no entry.
#[inline(never)]
pub(super) fn missed() -> Option<&'static mut Entry> {
    let work = map::work::current().ok()?;
    (work.is_cacheable, work.scope) = (true, Scope::Pair);
    (
        work.tracking.needs,
        work.tracking.backend,
        work.tracking.address,
    ) = (0, 0, [0; 2]);
    work.encrypted.peer = 0;
    work.miss.moment = map::cache::moment(&work.miss.seen.key.flow, Scope::Flow);
    None
}

/// The entry for the packet in `Work` and its connection, given that of its pair.
#[inline(never)]
pub(super) fn of_connection(pair: &'static mut Entry) -> Option<&'static mut Entry> {
    let work = map::work::current().ok()?;
    copy(&pair.tracking, &mut work.tracking);
    barrier();
    if work.tracking.needs & OUTSIDE_RECEIVER != 0 {
        if follow::to_outside(work) {
            return Some(pair);
        }
        return of_scope(&work.miss.seen, Scope::Flow, 0).or_else(missed);
    }
    if !follow::packet(work) {
        return missed();
    }
    barrier();
    if pair.tracking.has_task_of(&work.tracking) {
        return Some(pair);
    }
    let entry = of_scope(&work.miss.seen, Scope::Task, work.tracking.backend);
    entry
        .filter(|entry| entry.tracking.has_task_of(&work.tracking))
        .or_else(missed)
}

#[inline(always)]
fn of_scope(seen: &Seen, scope: Scope, backend: u32) -> Option<&'static mut Entry> {
    let place = Some(Place::of(&seen.key, scope, backend)).filter(|it| it.may_be_own())?;
    let entry = place.entry().filter(|entry| entry.is_about(seen, scope))?;
    let now = map::cache::moment(&seen.key.flow, scope);
    if !entry.holds(seen, scope, &now, map::cache::lifetime()) {
        // Later packets would overtake this one if it passes the host's kernel.
        entry.length = 0;
        return None;
    }
    entry.class = seen.class;
    Some(entry)
}

#[inline(always)]
fn arrival(frame: &TcFrame) -> Arrival {
    Arrival {
        length: frame.0.length(),
        gso_size: frame.0.gso_size(),
        ifindex: frame.0.ifindex(),
        peer: Address::UNSPECIFIED,
        vni: 0,
        sender: 0,
    }
}

#[inline(always)]
fn tunnelled_arrival(frame: &TcFrame, is_outer_v4: bool) -> Option<Arrival> {
    let outer = if is_v4(frame, 0) != is_outer_v4 {
        Err(Reason::UnknownPeer)
    } else if is_outer_v4 {
        underlay::outer_v4(frame, config::local_ipv4().last_four(), config::port())
    } else {
        underlay::outer_v6(frame, config::local_ipv6().bytes(), config::port())
    };
    let Ok(Outer::Vxlan(header)) = outer else {
        return None;
    };
    (!ecn::is_congested(header.class)).then(|| Arrival {
        peer: header.source,
        vni: header.vni,
        sender: encryption::sender(config::mark(), frame.0.mark()).unwrap_or(0),
        ..arrival(frame)
    })
}

/// The headers of an aggregate are readable already, and one of UDP may not survive a pull of its data.
#[inline(always)]
fn pull(frame: &mut TcFrame, length: u32) {
    if frame.0.gso_size() == 0 {
        frame.0.pull(length);
    }
}

#[inline(always)]
fn is_v4(frame: &TcFrame, at: usize) -> bool {
    frame
        .header::<Ethernet>(at)
        .is_ok_and(|ethernet| ethernet.ethertype == ETHERTYPE_IPV4)
}
