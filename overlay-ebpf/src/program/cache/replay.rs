//! Rewrites a packet as its entry says.

use overlay_common::{encryption, flow::FlowKey, marks::tc_index::REPLAYED, reason::Reason};
use overlay_ebpf::{
    arrival::admission::ETHERNET,
    decision::{
        cache,
        cache::{Entry, Gso, Headers},
        verdict::Delivery,
    },
    departure::outer::{OuterV4, OuterV6, Variation},
    packet::{header::PROTOCOL_UDP, side::Side, transport::Transport},
};
use zerocopy::{FromBytes as _, IntoBytes as _};

use crate::{
    context::Headroom,
    map::{
        self, config,
        state::{Slot, barrier},
    },
    program::{TcFrame, lane, nat::rewrite},
};

/// As wide as a [`Reason`], so that no part of a result comes from a register that holds nothing.
#[repr(u32)]
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Replay {
    /// The entry is not for this GSO packet, or the kernel refuses to change the outer headers. The packet is as it was.
    Refused,
    Done,
}

/// Whether a packet has got its outer headers from an entry. Packets of encrypted networks get them from the vxlan device.
#[inline(always)]
pub(in crate::program) fn is_replayed(frame: &TcFrame) -> bool {
    frame.0.tc_index() == REPLAYED && frame.0.mark() == 0
}

#[inline(never)]
fn takes_gso(frame: &mut TcFrame, gso: Gso) -> bool {
    match gso {
        Gso::Always => true,
        Gso::WithoutTunnel => !frame.0.is_tunnel_gso(),
        Gso::WithoutSamples => !lane::send::is_sample(frame),
        Gso::Never => false,
    }
}

#[inline(never)]
pub(super) fn replay(
    frame: &mut TcFrame,
    entry: &mut Entry,
    slot: &mut Slot<Transport>,
) -> Result<Replay, Reason> {
    if entry.gso != Gso::Always && frame.0.gso_size() != 0 && !takes_gso(frame, entry.gso) {
        return Ok(Replay::Refused);
    }
    if entry.key.outer_length != 0 && !decapsulate(frame, entry) {
        return Ok(Replay::Refused);
    }
    if entry.changes & cache::TRANSLATED != 0 {
        translate(frame, entry, &entry.translated, slot)?;
    }
    if entry.outer_length != 0 {
        if encapsulate(frame, entry)? {
            return Ok(Replay::Done);
        }
        translate(frame, entry, &entry.key.flow, slot)?;
        return Ok(Replay::Refused);
    }
    if entry.changes & cache::ETHERNET != 0 {
        frame.0.store(0, &entry.headers.ethernet)?;
    }
    if entry.verdict.delivery == Delivery::RedirectPeer {
        frame.0.set_packet_host();
    }
    barrier();
    protect(frame, entry)?;
    Ok(Replay::Done)
}

/// Removes the mark of a decrypted packet, and sets the tunnel key and the mark of a packet that is to be encrypted.
#[inline(never)]
fn protect(frame: &mut TcFrame, entry: &Entry) -> Result<(), Reason> {
    if entry.key.sender != 0 {
        frame.0.set_mark(0);
    }
    if entry.encrypted.peer != 0 {
        let peer = map::peer::get(entry.encrypted.peer).ok_or(Reason::NoPeer)?;
        frame.0.set_tunnel(entry.encrypted.vni, peer)?;
        frame.0.set_mark(encryption::outbound(config::mark()));
    }
    Ok(())
}

#[inline(always)]
fn decapsulate(frame: &mut TcFrame, entry: &Entry) -> bool {
    let headroom = Headroom::of_length(entry.key.outer_length);
    let is_delivered = matches!(
        entry.verdict.delivery,
        Delivery::RedirectPeer | Delivery::ThroughHostEnd
    );
    let may_be_split = || {
        !is_delivered
            || entry.key.protocol() == PROTOCOL_UDP
            || map::relay::is_known(entry.verdict.ifindex)
    };
    frame
        .0
        .decapsulate(headroom, entry.key.is_v4, may_be_split)
        .is_ok()
}

/// Replaces the addresses and ports that the entry changes by those of `to`.
#[inline(never)]
fn translate(
    frame: &mut TcFrame,
    entry: &Entry,
    to: &FlowKey,
    slot: &mut Slot<Transport>,
) -> Result<(), Reason> {
    let (key, changes) = (&entry.key, entry.changes);
    let transport = slot.set(key.transport());
    barrier();
    if changes & cache::SOURCE != 0 {
        rewrite::address(frame, transport, Side::Source, &to.source)?;
    }
    if changes & cache::DESTINATION != 0 {
        rewrite::address(frame, transport, Side::Destination, &to.destination)?;
    }
    if changes & cache::SOURCE_PORT != 0 {
        rewrite::port(frame, transport, Side::Source, to.source_port)?;
    }
    if changes & cache::DESTINATION_PORT != 0 {
        rewrite::port(frame, transport, Side::Destination, to.destination_port)?;
    }
    Ok(())
}

#[inline(always)]
fn encapsulate(frame: &mut TcFrame, entry: &mut Entry) -> Result<bool, Reason> {
    let variation = Variation {
        length: frame.0.length(),
        class: entry.class,
        source_port: frame.0.outer_source_port(),
    };
    let headroom = Headroom::of_length(entry.outer_length);
    if frame.0.encapsulate(headroom).is_err() {
        return Ok(false);
    }

    // Point of no return.
    frame.0.set_tc_index(REPLAYED);
    let identification = entry.next_identification();
    let has_next_hop = entry.changes & cache::ETHERNET != 0;
    let headers = &mut entry.headers;
    match headroom {
        Headroom::V4 => {
            let (outer, _) =
                OuterV4::mut_from_prefix(&mut headers.outer).map_err(|_never| Reason::Torn)?;
            variation.apply_v4(identification, outer);
            store::<{ size_of::<OuterV4>() }, { ETHERNET + size_of::<OuterV4>() }>(
                frame,
                headers,
                has_next_hop,
            )?;
        }
        Headroom::V6 => {
            let outer =
                OuterV6::mut_from_bytes(&mut headers.outer).map_err(|_never| Reason::Torn)?;
            variation.apply_v6(map::path::secret(), outer);
            store::<{ size_of::<OuterV6>() }, { size_of::<Headers>() }>(
                frame,
                headers,
                has_next_hop,
            )?;
        }
    }
    Ok(true)
}

/// Writes `OUTER` bytes of outer headers, or `ALL` with the Ethernet header.
#[inline(always)]
fn store<const OUTER: usize, const ALL: usize>(
    frame: &mut TcFrame,
    headers: &Headers,
    has_next_hop: bool,
) -> Result<(), Reason> {
    if has_next_hop {
        frame.0.store(
            0,
            headers
                .as_bytes()
                .first_chunk::<ALL>()
                .ok_or(Reason::Torn)?,
        )
    } else {
        frame.0.store(
            ETHERNET as u32,
            headers.outer.first_chunk::<OUTER>().ok_or(Reason::Torn)?,
        )
    }
}
