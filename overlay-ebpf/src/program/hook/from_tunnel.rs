//! TC ingress of the collect-metadata vxlan device: packets that the kernel has decapsulated, and decrypted if needed.

use overlay_common::{
    encryption,
    endpoint::EndpointKey,
    holder::is_stamped,
    network::NETWORK_ENCRYPTED,
    reason::Reason,
    switch::{GROUP_ANNOUNCEMENT, GROUP_UNCHECKED},
};
use overlay_ebpf::{
    arrival::{
        switch::{self, Sources},
        underlay::{self, Inner},
    },
    decision::{cache::Hints, protection::Protection, verdict::Verdict},
    packet::header::{ETHERTYPE_IPV6, Ethernet},
};

use crate::{
    map::{
        self, config,
        state::{Slot, barrier},
    },
    program::{
        TcFrame,
        forward::{deliver, group, next_hop, sources, stamp},
        lane,
        origin::Origin,
        receive::{self, Received, Step},
    },
};

/// Ethernet and IPv4, or Ethernet and ARP.
const HEADERS_V4: u32 = 42;
/// Ethernet, IPv6 and a neighbour solicitation.
const HEADERS_V6: u32 = 78;

#[derive(Default)]
pub(crate) struct Slots {
    receive: receive::Slots,
    lane: Slot<lane::Work>,
    /// Nothing reads them: this hook has no flow cache.
    hints: Slot<Hints>,
    verdict: Slot<Verdict>,
}

#[inline(always)]
pub(crate) fn decide(frame: &mut TcFrame, slots: &mut Slots) -> Result<Verdict, Reason> {
    let (hints, verdict) = (slots.hints.zeroed(), slots.verdict.set(Verdict::PASS));
    if lane::control::is_due(frame) {
        lane::control::run(frame, &mut slots.lane, verdict)?;
    } else {
        receive::decide::<false>(frame, &mut slots.receive, hints, verdict, classify)?;
    }
    barrier();
    Ok(*verdict)
}

#[inline(always)]
fn classify(frame: &mut TcFrame, mut received: Received<'_>) -> Result<(), Reason> {
    read_origin(frame, received.origin)?;
    frame.0.pull(HEADERS_V4);
    if frame.header::<Ethernet>(0)?.ethertype == ETHERTYPE_IPV6 {
        frame.0.pull(HEADERS_V6);
    }
    let (vni, mac) = (received.origin.vni, switch::receiver::<_, 0>(frame)?);
    match underlay::inner::<_, 0>(frame)? {
        Inner::Packet(_) if map::node::is_ingress(vni) => return Ok(()),
        Inner::Packet(packet) => {
            let key = EndpointKey::new(vni, packet.destination);
            let next_hop = if !is_stamped(mac) {
                next_hop::local_next_hop(&key, mac)
            } else if stamp::names_other_holder(&key, mac) {
                return Err(Reason::NoEndpoint);
            } else {
                0
            };
            if next_hop == 0 {
                let Some(endpoint) = map::endpoint::get(&key) else {
                    return Err(deliver::why_missing(&key));
                };
                *received.step = Step::Endpoint(endpoint);
                return Ok(());
            }
            *received.step = Step::NextHop(next_hop);
        }
        Inner::ArpRequest { target } | Inner::NeighbourSolicitation { target } => {
            if received.respond::<0>(frame, &target)? {
                return Ok(());
            }
            *received.step = Step::Group(GROUP_UNCHECKED);
        }
        Inner::Announcement if switch::is_group(mac) => {
            *received.step = Step::Group(GROUP_ANNOUNCEMENT);
        }
        Inner::Announcement => {
            admit_switched(frame, received.origin, received.sources)?;
            let asker = next_hop::local_station(vni, mac).ok_or(Reason::NoEndpoint)?;
            *received.step = Step::Done(next_hop::to_endpoint(frame, asker)?);
            return Ok(());
        }
        Inner::Group(packet) => *received.step = Step::Group(group::of_packet(frame, &packet)?),
    }
    admit_switched(frame, received.origin, received.sources)
}

#[inline(never)]
fn read_origin(frame: &mut TcFrame, origin: &mut Origin) -> Result<(), Reason> {
    let (source, vni) = frame.0.tunnel().ok_or(Reason::Malformed)?;
    origin.vni = vni;
    origin.peer = map::peer::id_of(&source).ok_or(Reason::UnknownPeer)?;
    // xfrm selects the inbound state without the outer source, so another node may have encrypted the packet.
    let encrypted_by = encryption::sender(config::mark(), frame.0.mark());
    frame.0.unmark();
    origin.protection = match encrypted_by {
        None => Protection::Plain,
        Some(peer) if peer == origin.peer => Protection::Encrypted,
        Some(_) => return Err(Reason::ForeignSender),
    };
    Ok(())
}

/// Checks a frame that does not go to the endpoint of its IP destination.
#[inline(never)]
fn admit_switched(
    frame: &mut TcFrame,
    origin: &Origin,
    slot: &mut Slot<Sources>,
) -> Result<(), Reason> {
    stamp::receive(frame, origin.vni, true)?;
    let sources = sources::read(frame, slot)?;
    let network = map::network::get(origin.vni).ok_or(Reason::UnknownNetwork)?;
    if network.flags & NETWORK_ENCRYPTED != 0 {
        if origin.protection == Protection::Plain {
            return Err(Reason::Cleartext);
        }
        if !sources::are_of_peer(sources, origin) {
            return Err(Reason::ForeignSender);
        }
    }
    sources::check_peer(frame, sources, origin)
}
