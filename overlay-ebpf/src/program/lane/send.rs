//! Sends a container's packet in its connection's lane, and offers one for a busy connection.

use overlay_common::{
    endpoint::EndpointKey,
    lane::{FIRST_PORT, Lane, PORTS},
    peer::Peer,
    reason::Reason,
    walk::Walk,
};
use overlay_ebpf::{
    decision::{
        cache::{Gso, Hints, peek_ports},
        lane::{self, Way, history, place},
        protection::Protection,
        socket::is_same,
        verdict::Verdict,
    },
    packet::{
        copy::copy,
        header::{Ipv6, PROTOCOL_TCP},
    },
};

use super::{NONE, Use, Work, copy_as_errand, find, find_free, use_of, wire};
use crate::{
    map::{
        self,
        state::{Slot, barrier},
    },
    program::{
        TcFrame,
        count::traffic,
        forward::encapsulate::{self, Outgoing},
    },
};

/// Whether a container's packet may have a lane, of which the flow cache knows nothing.
#[inline(always)]
pub(in crate::program) fn is_watched(frame: &TcFrame) -> bool {
    let ports = peek_ports(frame, |_, protocol, ports| {
        let both = u32::from(ports.source.get()) << 16 | u32::from(ports.destination.get());
        (protocol == PROTOCOL_TCP).then_some(both)
    });
    ports.flatten().is_some_and(map::lane::is_watched)
}

/// Whether a container's TCP packet counts towards a lane, which only the full path can offer.
#[inline(never)]
pub(in crate::program) fn is_sample(frame: &TcFrame) -> bool {
    barrier();
    // The sequence number stands where UDP has its length and its checksum.
    let sequence = peek_ports(frame, |_, _, start| {
        u32::from(start.length.get()) << 16 | u32::from(start.checksum.get())
    });
    frame.0.gso_size() != 0 && sequence.is_some_and(|it| history::is_sample(it, frame.0.length()))
}

/// Sends a container's packet to a container of a peer, in a lane or in the tunnel.
#[inline(always)]
pub(in crate::program) fn to_peer(
    frame: &mut TcFrame,
    outgoing: &Outgoing,
    slot: &mut Slot<Work>,
    hints: &mut Hints,
    verdict: &mut Verdict,
) -> Result<(), Reason> {
    let Some(work) = choose(frame, outgoing, slot, hints) else {
        return encapsulate::to_peer::<true>(frame, outgoing, hints, verdict);
    };
    hints.is_uncacheable = true;
    // While the packet still names its receiver.
    traffic::count_sent(frame, frame.0.length());
    wire::translate(frame, work)?;
    let peer = map::peer::get(outgoing.peer).ok_or(Reason::NoPeer)?;
    *verdict = Verdict::to_peer(peer, Walk::DirectSent);
    Ok(())
}

/// `None` if the packet takes the tunnel.
#[inline(never)]
fn choose<'a>(
    frame: &mut TcFrame,
    outgoing: &Outgoing,
    slot: &'a mut Slot<Work>,
    hints: &mut Hints,
) -> Option<&'a mut Work> {
    barrier();
    let Outgoing { packet, tunnel, .. } = outgoing;
    if packet.protocol != PROTOCOL_TCP || !packet.is_plain || tunnel.protection != Protection::Plain
    {
        return None;
    }
    let peer = map::peer::get(outgoing.peer)?;
    let wish = use_of(tunnel.vni, peer);
    if wish == Use::Wanted {
        hints.gso = Gso::WithoutSamples;
    }
    if !(wish == Use::Wanted && is_sample(frame) || is_watched(frame)) {
        return None;
    }
    let work = slot.zeroed();
    wire::read(frame, work).ok()?;
    (work.ends.vni, work.peer, work.now) = (tunnel.vni, outgoing.peer, map::lane::now());
    work.wish = wish;
    wire::read_timestamps(frame, work);
    check_suitable(frame, peer, work);
    work.number = find(&work.ends, work.now);
    barrier();
    if work.number == NONE {
        offer_if_busy(frame, peer, work);
        return None;
    }
    match step(frame, peer, work) {
        Way::Lane => return Some(work),
        Way::TunnelAndReset => copy_as_errand(frame, work.number),
        Way::Tunnel => {}
    }
    None
}

/// Only packets of the kernel's own TCP take lanes. With a packet socket, a container can have the NIC write a checksum over
/// the ports, and so into the lane of another.
#[inline(never)]
fn check_suitable(frame: &mut TcFrame, peer: &Peer, work: &mut Work) {
    barrier();
    let payload = match frame.0.gso_size() {
        0 => work.segment.length,
        size => size,
    };
    let longest = size_of::<Ipv6>() as u32 + work.length - work.segment.length + payload;
    let timeouts = frame.0.timeouts();
    work.segment.is_overdue = timeouts.is_some_and(|it| it != 0);
    work.segment.is_suitable &= work.wish != Use::Never
        && longest <= peer.mtu
        && timeouts.is_some()
        && !frame.0.is_tunnel_gso();
}

#[inline(never)]
fn step(frame: &TcFrame, peer: &Peer, work: &mut Work) -> Way {
    barrier();
    let (Some(entry), Some(history)) = (
        map::lane::get(work.number),
        map::lane::history(work.peer, &peer.remote),
    ) else {
        return Way::Tunnel;
    };
    work.segment.is_suitable &= entry.terms.ifindex == frame.0.ifindex()
        && is_same(&entry.terms.peer, &peer.remote)
        && !is_published(entry);
    barrier();
    let way = lane::send(entry, history, &mut work.segment, work.now);
    barrier();
    map::lane::keep_watched(entry);
    wire::set_ends(&mut work.new_ends, peer, entry.ports);
    way
}

/// Whether the calling node has published the lane's port since. Its packets might then reach that port's task.
#[inline(always)]
fn is_published(entry: &Lane) -> bool {
    let port = (entry.ports >> 16) as u16;
    port.wrapping_sub(FIRST_PORT) < PORTS && map::service::may_be_published(port.to_be_bytes())
}

#[inline(never)]
fn offer_if_busy(frame: &mut TcFrame, peer: &Peer, work: &mut Work) {
    barrier();
    let is_candidate =
        work.wish == Use::Wanted && is_sample(frame) && lane::can_carry(&work.segment);
    let hash = place::hash(&work.ends);
    if is_candidate
        && map::lane::watch(work.ends.ports).is_some_and(|it| history::is_busy(it, hash))
        && is_own_source(work)
        && offer(frame, peer, work)
    {
        copy_as_errand(frame, work.number);
    }
}

/// The peer could not tell whose a borrowed address is.
#[inline(never)]
fn is_own_source(work: &Work) -> bool {
    map::endpoint::exists(&EndpointKey::new(work.ends.vni, work.ends.source))
}

#[inline(never)]
fn offer(frame: &TcFrame, peer: &Peer, work: &mut Work) -> bool {
    work.number = find_free(&work.ends, work.now);
    barrier();
    let Work { terms, segment, .. } = work;
    copy(&work.ends, &mut terms.connection);
    copy(&peer.remote, &mut terms.peer);
    (terms.ifindex, terms.timestamps) = (frame.0.ifindex(), segment.timestamps);
    (terms.first, terms.peers_first) = (segment.sequence, segment.acknowledged);
    let at = place::by_sequence(&terms.peer, terms.peers_first.wrapping_sub(1));
    let (Some(entry), Some(index), Some(history)) = (
        map::lane::get(work.number),
        map::lane::index(at),
        map::lane::history(work.peer, &peer.remote),
    ) else {
        return false;
    };
    if !history::may_offer(history, work.now) {
        return false;
    }
    lane::offer(entry, history, terms, work.now);
    *index = work.number;
    map::lane::keep_watched(entry);
    true
}
