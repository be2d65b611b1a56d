//! Sends packets to other nodes.

use overlay_common::{
    address::Mac,
    encryption,
    peer::{ENCAP_DEVICE, ENCAP_GSO_BY_DEVICE, Peer},
    reason::Reason,
    switch::{mac_bytes, mac_number},
    walk::Walk,
};
use overlay_ebpf::{
    arrival::admission::{ETHERNET, Packet},
    decision::{
        cache::Hints, path_mtu, path_mtu::Oversize, protection::Protection, verdict::Verdict,
    },
    departure::outer::Encapsulation,
    packet::header::{Ethernet, PROTOCOL_ICMP, PROTOCOL_ICMPV6, PROTOCOL_TCP, Tcp},
};

use super::{offload, stamp};
use crate::{
    context::{self, Headroom},
    map::{self, config, scratch, state::barrier},
    program::{TcFrame, nat::Translation, origin::Sender, outlined::outlined, respond},
};

/// The network of a packet to another node, and whether it must be encrypted.
#[derive(Clone, Copy)]
pub(in crate::program) struct Tunnel {
    pub(in crate::program) vni: u32,
    pub(in crate::program) protection: Protection,
}

impl Tunnel {
    #[inline(always)]
    pub(in crate::program) fn of(sender: &Sender) -> Self {
        Self {
            vni: sender.vni,
            protection: sender.protection,
        }
    }
}

/// A packet for another node. It is kept in a slot, so that the stage which has chosen the node has returned its stack.
// In another order, LLVM copies the packet through misaligned stack.
#[repr(C)]
#[derive(Clone, Copy)]
pub(in crate::program) struct Outgoing {
    pub(in crate::program) packet: Packet,
    /// The inner Ethernet destination, as a [`mac_number`].
    pub(in crate::program) mac: u64,
    /// The inner Ethernet source, or 0 for the frame's own.
    pub(in crate::program) sender: u64,
    pub(in crate::program) tunnel: Tunnel,
    /// Key into `PEER`.
    pub(in crate::program) peer: u32,
    /// How the packet is counted if the program encapsulates it.
    pub(in crate::program) walk: Walk,
}

/// Sends a packet to a peer. Packets that must be encrypted go through the vxlan device, because only the kernel can encrypt.
#[inline(never)]
pub(in crate::program) fn to_peer<const IS_FROM_CONTAINER: bool>(
    frame: &mut TcFrame,
    outgoing: &Outgoing,
    hints: &mut Hints,
    verdict: &mut Verdict,
) -> Result<(), Reason> {
    barrier();
    let Outgoing { packet, tunnel, .. } = outgoing;
    let peer = map::peer::get(outgoing.peer).ok_or(Reason::NoPeer)?;
    if peer.ifindex == 0 {
        return Err(Reason::NoUnderlay);
    }
    let limit = limit(frame, peer, tunnel.protection);
    let walk = if is_longer(frame, packet, limit)? {
        if is_refused(frame, packet, peer, limit)? {
            *verdict = respond::back(frame, Walk::MtuReported);
            return Ok(());
        }
        Walk::Fallback
    } else if tunnel.protection == Protection::Encrypted {
        // The cache entry cannot read these from the packet.
        (hints.encrypted.vni, hints.encrypted.peer) = (tunnel.vni, outgoing.peer);
        Walk::Device
    } else if peer.encap == ENCAP_DEVICE {
        Walk::Device
    } else if IS_FROM_CONTAINER
        && peer.encap == ENCAP_GSO_BY_DEVICE
        && offload::prepare(frame, outgoing, peer, hints)
    {
        *verdict = Verdict::redirect(config::tunnel_ifindex(), Walk::Device);
        return Ok(());
    } else {
        if IS_FROM_CONTAINER {
            stamp::set_sender(frame, outgoing.sender)?;
        }
        if outlined(false, || natively(frame, outgoing, peer))? {
            *verdict = Verdict::to_peer(peer, outgoing.walk);
            return Ok(());
        }
        Walk::Fallback
    };
    through_device(frame, outgoing, peer, walk, verdict)
}

/// Whether the packet, or a segment of it, has more than `limit` bytes.
#[inline(always)]
fn is_longer(frame: &TcFrame, packet: &Packet, limit: u32) -> Result<bool, Reason> {
    Ok(path_mtu::segment_length(frame, packet, frame.0.length(), frame.0.gso_size())? > limit)
}

/// The largest inner layer-3 packet for a peer, bytes, or more if the whole frame fits anyway.
#[inline(always)]
fn limit(frame: &TcFrame, peer: &Peer, protection: Protection) -> u32 {
    // The verifier knows the address, and skips the learned MTU on nodes with IPv4.
    let mtu = if config::local_ipv6().is_unspecified()
        || frame.0.length() <= ETHERNET as u32 + path_mtu::least_inner_mtu(protection)
    {
        peer.mtu
    } else {
        learned_mtu(frame, peer, protection)
    };
    inner_mtu(peer, mtu, protection)
}

/// Not inlined, so that the verifier checks the following code only once for all kinds of peers.
#[inline(never)]
fn inner_mtu(peer: &Peer, mtu: u32, protection: Protection) -> u32 {
    path_mtu::to_peer(map::peer::is_v4(peer), peer, mtu, protection)
}

/// The MTU that the agent has written, or a smaller one that IPv6 routers have reported.
#[inline(never)]
fn learned_mtu(frame: &TcFrame, peer: &Peer, protection: Protection) -> u32 {
    if peer.remote.is_v4() {
        return peer.mtu;
    }
    // The vxlan device drops what is larger than the host's routing table says, which also knows reports about the host's
    // own packets.
    let is_by_device = protection == Protection::Encrypted || peer.encap == ENCAP_DEVICE;
    let of_host = if is_by_device || map::path::is_left_to_host() {
        frame.0.route_mtu(&peer.local, &peer.remote)
    } else {
        u32::MAX
    };
    of_host.min(map::path::mtu(peer))
}

/// Adds the outer headers. `false`: the packet is unchanged.
#[inline(always)]
fn natively(frame: &mut TcFrame, outgoing: &Outgoing, peer: &Peer) -> Result<bool, Reason> {
    let packet = &outgoing.packet;
    let encapsulation = Encapsulation {
        vni: outgoing.tunnel.vni,
        length: frame.0.length(),
        class: packet.class,
        source_port: frame.0.outer_source_port(),
        port: config::port(),
        identification: context::random() as u16,
    };
    // The helper refuses some packets (already tunnelled ones, unusual GSO packets). The kernel's own device can send
    // them.
    if frame.0.encapsulate(Headroom::to(peer)).is_err()
        && !make_room_in_refusal(frame, packet, peer)?
    {
        return Ok(false);
    }

    // Point of no return. The room is behind the Ethernet header, which is still the inner one.
    store_outer::<0>(frame, &encapsulation, Some(mac_bytes(outgoing.mac)), peer)?;
    Ok(true)
}

/// A refusal reuses the skb of the refused packet. If that came over veth pairs, the skb still has `encapsulation` set, and
/// a partial checksum. Up to Linux 6.12 at least, the vxlan device would complete that checksum, and corrupt the refusal.
/// False if the packet is no refusal: then it is unchanged.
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

/// Replaces the outer headers before the frame at `AT` by headers for a packet to `peer`.
#[inline(never)]
pub(in crate::program) fn replace_outer<const AT: usize>(
    frame: &mut TcFrame,
    vni: u32,
    peer: &Peer,
) -> Result<(), Reason> {
    let encapsulation = Encapsulation {
        vni,
        length: frame.0.length() - AT as u32,
        class: 0,
        source_port: config::source_port_first(),
        port: config::port(),
        identification: context::random() as u16,
    };
    store_outer::<AT>(frame, &encapsulation, None, peer)
}

/// Writes the outer headers behind the underlay's Ethernet header, where there is room for them. The inner Ethernet
/// header is at offset `AT`; `mac` replaces its destination.
#[inline(always)]
fn store_outer<const AT: usize>(
    frame: &mut TcFrame,
    encapsulation: &Encapsulation,
    mac: Option<Mac>,
    peer: &Peer,
) -> Result<(), Reason> {
    let inner = frame.header::<Ethernet>(AT)?;
    match Headroom::to(peer) {
        Headroom::V4 => {
            let outer = scratch::fill(|outer| encapsulation.write_v4(peer, inner, mac, outer))?;
            frame.0.store(ETHERNET as u32, &*outer)
        }
        Headroom::V6 => {
            let secret = map::path::secret();
            let outer =
                scratch::fill(|outer| encapsulation.write_v6(peer, inner, mac, secret, outer))?;
            frame.0.store(ETHERNET as u32, &*outer)
        }
    }
}

/// Sends a packet through the collect-metadata vxlan device. The kernel encrypts it if
/// it is marked. It is counted as `walk`, unless it must be encrypted.
#[inline(never)]
fn through_device(
    frame: &mut TcFrame,
    outgoing: &Outgoing,
    peer: &Peer,
    walk: Walk,
    verdict: &mut Verdict,
) -> Result<(), Reason> {
    set_addresses(frame, outgoing)?;
    *verdict = prepare_device(frame, outgoing.tunnel, peer, walk)?;
    Ok(())
}

#[inline(never)]
pub(super) fn set_addresses(frame: &mut TcFrame, outgoing: &Outgoing) -> Result<(), Reason> {
    barrier();
    if mac_number(&frame.header::<Ethernet>(0)?.destination) != outgoing.mac {
        frame
            .0
            .store(0, &*scratch::fill(|mac| *mac = mac_bytes(outgoing.mac))?)?;
    }
    stamp::set_sender(frame, outgoing.sender)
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

/// [`refuse_oversize`] for the node that a translation names, unless that is this node.
#[inline(always)]
pub(in crate::program) fn refuse_oversize_to(
    frame: &mut TcFrame,
    packet: &Packet,
    translation: &Translation,
) -> Result<bool, Reason> {
    if translation.peer == 0 {
        return Ok(false);
    }
    let peer = map::peer::get(translation.peer).ok_or(Reason::NoPeer)?;
    refuse_oversize(frame, packet, peer, translation.protection)
}

/// Turns a packet that is too big for the path to a peer into an ICMP error. False if it fits, or will be fragmented.
#[inline(never)]
pub(in crate::program) fn refuse_oversize(
    frame: &mut TcFrame,
    packet: &Packet,
    peer: &Peer,
    protection: Protection,
) -> Result<bool, Reason> {
    let limit = limit(frame, peer, protection);
    Ok(is_longer(frame, packet, limit)? && is_refused(frame, packet, peer, limit)?)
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
        Oversize::Report => respond::too_big(frame, packet.is_v4, limit)?,
    }
    Ok(true)
}
