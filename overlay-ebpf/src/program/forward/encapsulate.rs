//! Sends packets to other nodes.

use overlay_common::{
    address::Mac,
    encryption,
    peer::{ENCAP_DEVICE, Peer},
    reason::Reason,
    walk::Walk,
};
use overlay_ebpf::{
    arrival::admission::{ETHERNET, Packet},
    decision::{path_mtu, path_mtu::Oversize, protection::Protection, verdict::Verdict},
    departure::{entropy, outer::Encapsulation},
    packet::header::{Ethernet, PROTOCOL_ICMP, PROTOCOL_ICMPV6, PROTOCOL_TCP, Tcp},
};

use crate::{
    context::{self, Headroom},
    map::{self, config, scratch},
    program::{TcFrame, answer},
};

/// The network of a packet to another node, and whether it must be encrypted.
#[derive(Clone, Copy)]
pub(in crate::program) struct Tunnel {
    pub(in crate::program) vni: u32,
    pub(in crate::program) protection: Protection,
}

/// Sends a container's packet to the peer that has its destination, with the Ethernet destination `mac`. It is
/// counted as `walk` if the program encapsulates it. Packets that must be encrypted go through the vxlan device,
/// because only the kernel can encrypt.
#[inline(always)]
pub(in crate::program) fn to_peer(
    frame: &mut TcFrame,
    tunnel: Tunnel,
    packet: &Packet,
    (mac, walk): (Mac, Walk),
    peer: &Peer,
) -> Result<Verdict, Reason> {
    if peer.ifindex == 0 {
        return Err(Reason::NoUnderlay);
    }
    let (length, gso_size) = (frame.0.length(), frame.0.gso_size());
    let length = path_mtu::segment_length(frame, packet, length, gso_size)?;
    let limit = limit(frame, length, peer, tunnel.protection);
    let walk = if length > limit {
        if is_refused(frame, packet, peer, limit)? {
            return Ok(answer::back(frame, Walk::MtuReported));
        }
        Walk::Fallback
    } else if tunnel.protection == Protection::Encrypted {
        note_encrypted(tunnel.vni, peer);
        Walk::Device
    } else if peer.encap == ENCAP_DEVICE {
        Walk::Device
    } else if natively(frame, tunnel.vni, packet, mac, peer)? {
        return Ok(Verdict::to_peer(peer, walk));
    } else {
        Walk::Fallback
    };
    through_device(frame, tunnel, mac, peer, walk)
}

/// Lets the flow cache repeat the way.
#[inline(never)]
fn note_encrypted(vni: u32, peer: &Peer) {
    if let Ok(work) = map::work::current()
        && work.is_cacheable
        && work.miss.seen.key.outer_length == 0
    {
        work.encrypted.vni = vni;
        work.encrypted.peer = map::peer::id_of(&peer.remote).unwrap_or(0);
    }
}

/// The largest inner layer-3 packet for a peer, bytes, or more if `length` bytes fit anyway.
#[inline(always)]
fn limit(frame: &TcFrame, length: u32, peer: &Peer, protection: Protection) -> u32 {
    // The verifier knows this, and skips the other function on nodes with IPv4.
    if config::local_ipv6().is_unspecified() {
        known_limit(peer, protection)
    } else {
        learned_limit(frame, length, peer, protection)
    }
}

/// By the agent's entry. Not inlined, so that the verifier checks the following code only once for all kinds of peers.
#[inline(never)]
fn known_limit(peer: &Peer, protection: Protection) -> u32 {
    path_mtu::to_peer_of(true, peer, peer.mtu, protection)
}

/// Also by what routers have reported.
#[inline(never)]
fn learned_limit(frame: &TcFrame, length: u32, peer: &Peer, protection: Protection) -> u32 {
    if peer.remote.is_v4() || length <= path_mtu::least_inner_mtu(protection) {
        return path_mtu::to_peer(peer, peer.mtu, protection);
    }
    let mut mtu = map::path::mtu(peer);
    // The vxlan device drops what is larger than the host's routing table says, which also knows reports about the host's
    // own packets.
    let is_by_device = protection == Protection::Encrypted || peer.encap == ENCAP_DEVICE;
    if is_by_device || map::path::is_left_to_host() {
        mtu = mtu.min(frame.0.route_mtu(&peer.local, &peer.remote));
    }
    path_mtu::to_peer(peer, mtu, protection)
}

/// Adds the outer headers. `false`: the packet is unchanged.
#[inline(always)]
fn natively(
    frame: &mut TcFrame,
    vni: u32,
    packet: &Packet,
    mac: Mac,
    peer: &Peer,
) -> Result<bool, Reason> {
    let encapsulation = Encapsulation {
        vni,
        length: frame.0.length(),
        class: packet.class,
        source_port: entropy::source_port(
            frame.0.flow_hash(),
            config::source_port_first(),
            config::source_port_last(),
        ),
        port: config::port(),
        identification: context::random() as u16,
    };
    // The helper refuses some packets (already tunnelled ones, unusual aggregates). The kernel's own device can send
    // them.
    if frame.0.encapsulate(Headroom::to(peer)).is_err()
        && !make_room_in_refusal(frame, packet, peer)?
    {
        return Ok(false);
    }

    // Point of no return. The room is behind the Ethernet header, which is still the inner one.
    store_outer::<0>(frame, &encapsulation, Some(mac), peer)?;
    Ok(true)
}

/// A refusal is made of the packet that it answers. If that came over veth pairs, the kernel still takes it for a tunnel's,
/// with a checksum to fill in. Up to Linux 6.12 at least, the vxlan device does that, and spoils the refusal's own.
/// `false`: the packet is no refusal, and is unchanged.
#[inline(never)]
fn make_room_in_refusal(frame: &mut TcFrame, packet: &Packet, peer: &Peer) -> Result<bool, Reason> {
    let is_refusal = match packet.protocol {
        PROTOCOL_ICMP | PROTOCOL_ICMPV6 => true,
        PROTOCOL_TCP => {
            let tcp = frame.header::<Tcp>(ETHERNET + if packet.is_v4 { 20 } else { 40 });
            tcp.is_ok_and(|tcp| tcp.offset_flags.get() & u16::from(Tcp::RST) != 0)
        }
        _ => false,
    };
    if !is_refusal || !packet.is_plain || frame.0.gso_size() != 0 {
        return Ok(false);
    }
    frame
        .0
        .encapsulate_again(Headroom::to(peer), packet.is_v4)?;
    Ok(true)
}

/// Writes the outer headers behind the underlay's Ethernet header, where there is room for them. The inner Ethernet
/// header is at offset `AT`; `mac` replaces its destination.
#[inline(always)]
pub(in crate::program) fn store_outer<const AT: usize>(
    frame: &mut TcFrame,
    encapsulation: &Encapsulation,
    mac: Option<Mac>,
    peer: &Peer,
) -> Result<(), Reason> {
    let inner = frame.header::<Ethernet>(AT)?;
    match Headroom::to(peer) {
        Headroom::V4 => {
            let outer = scratch::fill(|outer| encapsulation.write_v4(peer, inner, mac, outer))?;
            frame.0.store(ETHERNET as u32, outer)
        }
        Headroom::V6 => {
            let secret = map::path::secret();
            let outer =
                scratch::fill(|outer| encapsulation.write_v6(peer, inner, mac, secret, outer))?;
            frame.0.store(ETHERNET as u32, outer)
        }
    }
}

/// Sends a frame for the Ethernet address `mac` through the collect-metadata vxlan device. The kernel encrypts it if
/// it is marked. It is counted as `walk`, unless it must be encrypted.
#[inline(always)]
pub(in crate::program) fn through_device(
    frame: &mut TcFrame,
    tunnel: Tunnel,
    mac: Mac,
    peer: &Peer,
    walk: Walk,
) -> Result<Verdict, Reason> {
    if frame.header::<Ethernet>(0)?.destination != mac {
        frame.0.store(0, scratch::fill(|buffer| *buffer = mac)?)?;
    }
    prepare_device(frame, tunnel, peer, walk)
}

/// The same for a frame that stays as it is.
#[inline(always)]
pub(in crate::program) fn prepare_device(
    frame: &mut TcFrame,
    tunnel: Tunnel,
    peer: &Peer,
    walk: Walk,
) -> Result<Verdict, Reason> {
    frame.0.set_tunnel(tunnel.vni, peer)?;
    mark(frame, tunnel.protection);
    let walk = match tunnel.protection {
        Protection::Plain => walk,
        Protection::Encrypted => Walk::Encrypted,
    };
    Ok(Verdict::redirect(config::tunnel_ifindex(), walk))
}

/// Tells the kernel whether to encrypt a frame that goes through the vxlan device.
#[inline(always)]
pub(in crate::program) fn mark(frame: &mut TcFrame, protection: Protection) {
    match protection {
        Protection::Plain => frame.0.unmark(),
        Protection::Encrypted => frame.0.set_mark(encryption::outbound(config::mark())),
    }
}

/// Turns a packet that is too big for the path to a peer into an ICMP error. `false`: it fits, or will be fragmented.
#[inline(never)]
pub(in crate::program) fn refuse_oversize(
    frame: &mut TcFrame,
    packet: &Packet,
    peer: &Peer,
    protection: Protection,
) -> Result<bool, Reason> {
    let (length, gso_size) = (frame.0.length(), frame.0.gso_size());
    let length = path_mtu::segment_length(frame, packet, length, gso_size)?;
    let limit = limit(frame, length, peer, protection);
    Ok(length > limit && is_refused(frame, packet, peer, limit)?)
}

/// Turns a packet that is larger than `limit` into an ICMP error. `false`: it will be fragmented.
#[inline(always)]
fn is_refused(
    frame: &mut TcFrame,
    packet: &Packet,
    peer: &Peer,
    limit: u32,
) -> Result<bool, Reason> {
    match path_mtu::oversize(frame, packet, peer)? {
        Oversize::Fragment => return Ok(false),
        Oversize::Drop => return Err(Reason::TooBig),
        Oversize::Report if packet.is_v4 => answer::fragmentation_needed(frame, limit)?,
        Oversize::Report => answer::packet_too_big(frame, limit)?,
    }
    Ok(true)
}
