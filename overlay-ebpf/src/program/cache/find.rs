//! Finds the entry of a packet. Each kind of packet has code of its own, in which most of the key is constant.

use overlay_common::{address::Address, encryption, reason::Reason};
use overlay_ebpf::{
    arrival::underlay::{self, INNER_V4, INNER_V6, Outer},
    decision::cache::{self, Arrival, Generation, OUTSIDE_RECEIVER, ParsedHeaders, Scope},
    departure::ecn,
    packet::header::{ETHERTYPE_IPV4, Ethernet},
};

use super::{Lookup, Miss};
use crate::{
    map::{
        self,
        cache::{Bucket, Cached, Index},
        config,
        state::{Slot, barrier},
    },
    program::{
        TcFrame,
        conntrack::cached::{self, Connection},
    },
};

/// Ethernet, IPv4 and TCP without options; the same with IPv6.
const HEADERS_V4: u32 = 54;
const HEADERS_V6: u32 = 74;

/// The valid entry for a packet without outer headers. Sets `miss` if there is none, or if the entry needs conntrack.
#[inline(always)]
pub(super) fn plain(frame: &TcFrame, index: &mut Index, miss: &mut Option<Miss>) -> Option<Cached> {
    if is_v4(frame, 0) {
        of_family::<0, true>(frame, index, miss)
    } else {
        of_family::<0, false>(frame, index, miss)
    }
}

/// The same for a packet to the UDP port of VXLAN.
#[inline(always)]
pub(super) fn vxlan(
    frame: &mut TcFrame,
    index: &mut Index,
    miss: &mut Option<Miss>,
) -> Option<Cached> {
    // The verifier knows the address, and skips the other family.
    if config::local_ipv6().is_unspecified()
        || !config::local_ipv4().is_unspecified() && is_v4(frame, 0)
    {
        behind::<INNER_V4>(frame, index, miss)
    } else {
        behind::<INNER_V6>(frame, index, miss)
    }
}

/// Parses the headers behind `AT` bytes of outer headers. False if the cache does not take such a packet.
#[inline(always)]
pub(super) fn read<const AT: usize>(frame: &TcFrame, headers: &mut ParsedHeaders) -> bool {
    let arrival = arrival(frame);
    let mut keep = |read: Option<ParsedHeaders>| read.map(|read| *headers = read).is_some();
    if is_v4(frame, AT) {
        keep(cache::read::<_, AT, true>(frame, &arrival))
    } else {
        keep(cache::read::<_, AT, false>(frame, &arrival))
    }
}

#[inline(always)]
fn behind<const AT: usize>(
    frame: &mut TcFrame,
    index: &mut Index,
    miss: &mut Option<Miss>,
) -> Option<Cached> {
    pull(frame, AT as u32 + HEADERS_V4);
    if is_v4(frame, AT) {
        return of_family::<AT, true>(frame, index, miss);
    }
    pull(frame, AT as u32 + HEADERS_V6);
    of_family::<AT, false>(frame, index, miss)
}

#[inline(never)]
fn of_family<const AT: usize, const IS_V4: bool>(
    frame: &TcFrame,
    index: &mut Index,
    miss: &mut Option<Miss>,
) -> Option<Cached> {
    let arrival = match AT {
        0 => arrival(frame),
        _ => vxlan_arrival(frame, AT == INNER_V4)?,
    };
    let headers = cache::read::<_, AT, IS_V4>(frame, &arrival)?;
    let pair = of_scope(index, &headers, Scope::Pair, 0);
    match pair {
        Some(entry) if entry.get(index).tracking.needs == 0 => return Some(entry),
        Some(_) => {}
        None => {
            if let Some(entry) = of_scope(index, &headers, Scope::Flow, 0) {
                return Some(entry);
            }
        }
    }
    *miss = Some(Miss {
        headers,
        generation: Generation::NONE,
    });
    pair
}

/// Tracks the connection of a packet whose two addresses have the entry `pair`, and finds the entry for that connection.
#[inline(never)]
pub(super) fn of_connection(
    pair: Cached,
    index: &mut Index,
    lookup: &mut Lookup,
    slot: &mut Slot<Connection>,
) -> Option<Cached> {
    let headers = &lookup.miss.as_ref()?.headers;
    let connection = slot.set(Connection::of(headers, &pair.get(index).tracking));
    barrier();
    if connection.tracking.needs & OUTSIDE_RECEIVER != 0 {
        if cached::track_to_outside(connection, headers.hops) {
            return Some(pair);
        }
        return of_scope(index, headers, Scope::Flow, 0);
    }
    let is_direct = pair.get(index).tracking.backend == 0;
    if !cached::track(connection, is_direct, &mut lookup.needs_ingress_policy) {
        return None;
    }
    barrier();
    if connection.may_use(&pair.get(index).tracking) {
        return Some(pair);
    }
    of_scope(index, headers, Scope::Task, connection.tracking.backend)
        .filter(|entry| connection.may_use(&entry.get(index).tracking))
}

#[inline(always)]
fn of_scope(
    index: &mut Index,
    headers: &ParsedHeaders,
    scope: Scope,
    backend: u32,
) -> Option<Cached> {
    let bucket =
        Some(Bucket::of(&headers.key, scope, backend)).filter(|it| index.may_match(*it))?;
    let cached = bucket.entry()?;
    let entry = Some(cached.get_mut(index)).filter(|it| it.matches(headers, scope))?;
    let now = map::cache::generation(&headers.key.flow, scope);
    if !entry.is_valid_for(headers, scope, &now, map::cache::lifetime()) {
        // Later packets would overtake this one if it passes the host's kernel.
        entry.length = 0;
        return None;
    }
    entry.class = headers.class;
    Some(cached)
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
fn vxlan_arrival(frame: &TcFrame, is_outer_v4: bool) -> Option<Arrival> {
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

/// The headers of a GSO packet are linear already, and a UDP GSO packet may not survive a pull of its data.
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
