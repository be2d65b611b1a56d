//! [Lanes](overlay_common::lane). A packet takes one after all other stages have decided about it, and leaves it before any of
//! them sees it. So policies and virtual IPs apply as in the tunnel.

pub(super) mod control;
pub(super) mod receive;
pub(super) mod send;
mod wire;

use overlay_common::{
    lane::{Ends, LANES, Lane, Terms},
    marks::LANE_ERRAND,
    network::{NETWORK_ACCEPTS_LANES, NETWORK_WANTS_LANES},
    peer::{ENCAP_DEVICE, ENCAP_NATIVE, Peer},
};
use overlay_ebpf::decision::{
    lane::{self, Segment, place},
    socket::is_same,
};
use zerocopy::FromZeros;

use super::TcFrame;
use crate::map::{self, config, state::barrier};

/// The number of no lane.
const NONE: u32 = LANES;

/// A packet, and what is known of its lane.
#[derive(FromZeros)]
pub(super) struct Work {
    /// Those of the packet as it is, and as it is to be.
    ends: Ends,
    new_ends: Ends,
    /// Of a lane that is about to begin.
    terms: Terms,
    segment: Segment,
    now: u64,
    /// The lane, the peer, and the length of all that follows the IP header.
    number: u32,
    peer: u32,
    length: u32,
    /// The acknowledgement number in the packet.
    acknowledged: u32,
    /// Of this node's container, and of the peer's.
    stamps: [u32; 2],
    wish: Use,
    identification: u16,
    class: u8,
    is_v4: bool,
}

/// Whether a network's connections to a peer use lanes.
#[repr(u32)]
#[derive(Clone, Copy, Eq, FromZeros, PartialEq)]
enum Use {
    Never,
    /// If the peer makes an offer.
    Accepted,
    Wanted,
}

#[inline(never)]
fn use_of(vni: u32, peer: &Peer) -> Use {
    let flags = map::network::get(vni).map_or(0, |network| network.flags);
    if flags & NETWORK_ACCEPTS_LANES == 0 || peer.encap == ENCAP_DEVICE || peer.ifindex == 0 {
        Use::Never
    } else if flags & NETWORK_WANTS_LANES == 0 && peer.encap == ENCAP_NATIVE {
        Use::Accepted
    } else {
        Use::Wanted
    }
}

/// The live lane of a connection.
#[inline(never)]
fn find(connection: &Ends, now: u64) -> u32 {
    search(connection, |lane| {
        let own = &lane.terms.connection;
        let is_near = (own.ports ^ connection.ports) | (own.vni ^ connection.vni) == 0;
        is_near
            && lane.is_live(now)
            && is_same(&own.source, &connection.source)
            && is_same(&own.destination, &connection.destination)
    })
}

/// An entry for a new lane of a connection.
#[inline(never)]
fn find_free(connection: &Ends, now: u64) -> u32 {
    search(connection, |entry| lane::is_free(entry, now))
}

#[inline(always)]
fn search(connection: &Ends, is_wanted: impl Fn(&Lane) -> bool) -> u32 {
    barrier();
    let first = place::first(connection);
    let mut numbers = (0..place::WAYS).map(|way| first + way);
    let found = numbers.find(|it| map::lane::get(*it).is_some_and(|lane| is_wanted(lane)));
    found.unwrap_or(NONE)
}

/// Whether an entry of `LANE_INDEX` for ports is needed by a lane.
#[inline(never)]
fn is_taken(at: u32, now: u64) -> bool {
    let lane = map::lane::index(at).and_then(|number| map::lane::get(*number));
    lane.is_some_and(|it| {
        !lane::is_free(it, now) && place::by_ports(&it.terms.peer, it.ports) == at
    })
}

/// Makes a packet an *errand*: when the vxlan device receives it, [`control`] turns it into the packet that its lane's state calls for.
#[inline(always)]
fn make_errand(frame: &mut TcFrame, number: u32) {
    frame.0.set_mark(LANE_ERRAND | number);
}

#[inline(never)]
fn copy_as_errand(frame: &mut TcFrame, number: u32) {
    let mark = frame.0.mark();
    make_errand(frame, number);
    frame.0.receive_copy(config::tunnel_ifindex());
    frame.0.set_mark(mark);
}
