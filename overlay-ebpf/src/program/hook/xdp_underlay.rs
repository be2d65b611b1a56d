//! XDP on the cards at which clients arrive, if their drivers support it. Forwards clients' packets for published ports to tasks on
//! other nodes before the kernel has made packets of them. Everything else passes to `from_underlay`, which would do the
//! same with these packets.

use overlay_common::{
    flow::SCOPE_HOST,
    peer::{ENCAP_NATIVE, Peer},
    reason::Reason,
    service::{PORT_DIRECT_RETURN, PORT_ENCRYPTED, PORT_HOST},
};
use overlay_ebpf::{
    arrival::{admission, admission::ETHERNET, underlay, underlay::Outer},
    decision::{mesh::TaskMacs, outbound, path_mtu, protection::Protection, verdict::Early},
    departure::{entropy, outer::Encapsulation},
    packet::{
        flow as keys,
        frame::Frame,
        header::{
            ETHERTYPE_IPV4, ETHERTYPE_IPV6, Ethernet, Ipv4, Ipv6, PROTOCOL_FRAGMENT, PROTOCOL_TCP,
        },
        transport,
        transport::{FragmentKind, Transport},
    },
};
use zerocopy::network_endian::U16;

use crate::{
    context::{self, Buffer, FibLookup, Headroom},
    map::{self, config, detour::Detour, scratch, work::Work},
    program::{
        mesh,
        mesh::{choice, choice::Remembered},
    },
};

/// The packet that the program works on.
pub(crate) type XdpFrame = Frame<Buffer>;

/// Decides about a packet that the underlay device has just received.
#[inline(always)]
pub(crate) fn decide(frame: &mut XdpFrame) -> Result<Early, Reason> {
    let Ok(ethernet) = frame.header::<Ethernet>(0) else {
        return Ok(Early::Pass);
    };
    let is_v4 = match ethernet.ethertype {
        ETHERTYPE_IPV4 => true,
        ETHERTYPE_IPV6 => false,
        _ => return Ok(Early::Pass),
    };
    let outer = if is_v4 {
        underlay::outer_v4(frame, config::local_ipv4().last_four(), config::port())?
    } else {
        underlay::outer_v6(frame, config::local_ipv6().bytes(), config::port())?
    };
    match outer {
        Outer::NotOurs => from_outside(frame, is_v4),
        Outer::KernelOnly | Outer::Vxlan(_) => Ok(Early::Pass),
    }
}

/// Sends a client's packet on, if it is for a task of another node.
#[inline(always)]
fn from_outside(frame: &mut XdpFrame, is_v4: bool) -> Result<Early, Reason> {
    let work = map::work::get(SCOPE_HOST, Protection::Plain)?;
    let Some((peer, hop)) = path_to_task(frame, is_v4, work) else {
        return Ok(Early::Pass);
    };
    let encapsulation = Encapsulation {
        vni: mesh::ingress(),
        length: frame.0.length(),
        class: work.packet.class,
        // Not the kernel's packet hash, which does not exist yet.
        source_port: entropy::source_port(
            keys::hash(&work.key),
            config::source_port_first(),
            config::source_port_last(),
        ),
        port: config::port(),
        identification: context::random() as u16,
    };
    let headroom = Headroom::to(peer);
    if frame.0.prepend(headroom).is_err() {
        return Ok(Early::Pass);
    }

    // Point of no return.
    frame.0.fill(0, |ethernet: &mut Ethernet| {
        ethernet.destination = hop.receiver;
        ethernet.source = hop.sender;
        ethernet.ethertype = ethertype(matches!(headroom, Headroom::V4));
    })?;
    let inner = scratch::fill(|inner: &mut Ethernet| {
        let macs = TaskMacs::of(&work.task, work.is_through_entry_node);
        inner.destination = macs.destination;
        inner.source = macs.source;
        inner.ethertype = ethertype(is_v4);
    })?;
    match headroom {
        Headroom::V4 => frame.0.fill(ETHERNET, |outer| {
            encapsulation.write_v4(peer, inner, None, outer);
        })?,
        Headroom::V6 => {
            let secret = map::path::secret();
            frame.0.fill(ETHERNET, |outer| {
                encapsulation.write_v6(peer, inner, None, secret, outer);
            })?;
        }
    }
    Ok(if peer.ifindex == frame.0.ifindex() {
        Early::Back
    } else {
        Early::Redirect(peer.ifindex)
    })
}

#[inline(always)]
fn ethertype(is_v4: bool) -> U16 {
    if is_v4 {
        ETHERTYPE_IPV4
    } else {
        ETHERTYPE_IPV6
    }
}

/// Chooses the task as `from_underlay` does, with the same tables. `None` if the packet needs more than to be
/// forwarded unchanged: then nothing was changed.
#[inline(always)]
fn path_to_task(
    frame: &XdpFrame,
    is_v4: bool,
    work: &mut Work,
) -> Option<(&'static Peer, &'static FibLookup)> {
    let (packet, behind) = if is_v4 {
        (admission::ipv4(frame, ETHERNET).ok()?, size_of::<Ipv4>())
    } else {
        (admission::ipv6(frame, ETHERNET).ok()?, size_of::<Ipv6>())
    };
    let transport = Transport {
        at: (ETHERNET + behind) as u32,
        identification: [0; 4],
        protocol: packet.protocol,
        fragment: FragmentKind::Whole,
        is_v4,
    };
    if !packet.is_plain || packet.protocol == PROTOCOL_FRAGMENT {
        work.key.source = keys::addresses(frame, is_v4).ok()?.0;
        is_detoured(work, true);
        return None;
    }
    if !transport.has_ports() {
        return None;
    }
    let ports = transport::ports(frame, &transport).ok()?;
    let port = mesh::published(packet.destination, transport.protocol, ports.destination)?;
    if port.flags & (PORT_HOST | PORT_ENCRYPTED) != 0 {
        return None;
    }
    if outbound::is_dns(&packet.destination) {
        return None;
    }
    if !map::transit::is_own(&packet.destination) {
        return None;
    }

    let flags = transport::tcp_flags(frame, &transport).ok()?;
    work.packet = packet;
    work.transport = transport;
    work.key = keys::key(frame, SCOPE_HOST, &transport, &ports).ok()?;
    work.flags = flags;
    mesh::clients::check(port, work).ok()?;
    work.is_through_host = false;
    if !mesh::host::is_skipped(frame.0.ifindex(), port, work) {
        return None;
    }
    let found = match choice::remembered(port, flags, work) {
        Remembered::Task(found) => Some(found),
        Remembered::Ended(_) => return None,
        Remembered::Nothing => {
            let number = choice::from_ring(port, port.everywhere, work).ok()?;
            choice::begin_flow(port, number, flags, work);
            if port.flags & PORT_DIRECT_RETURN != 0 {
                choice::choose_way_back(work, |from, to| frame.0.route(from, to));
            }
            None
        }
    };
    if work.peer == 0 || work.protection == Protection::Encrypted || mesh::ingress() == 0 {
        return None;
    }
    let peer = map::peer::get(work.peer)?;
    if peer.encap != ENCAP_NATIVE || !peer.remote.is_v4() && map::path::is_left_to_host() {
        return None;
    }
    let limit = path_mtu::inner_mtu(peer.remote.is_v4(), map::path::mtu(peer), Protection::Plain);
    let fits = frame.0.length() - ETHERNET as u32 <= limit;
    let hop = next_hop(frame, peer, work).filter(|_| fits);
    // A TCP segment that is too big is refused, and a connection waits for the answer to its first one.
    if work.transport.protocol != PROTOCOL_TCP && is_detoured(work, hop.is_none()) {
        return None;
    }
    let hop = hop?;
    match found {
        Some(found) => choice::note(port, flags, found, work),
        None => choice::open(port, work).then_some(())?,
    }
    Some((peer, hop))
}

/// The Ethernet addresses for a packet to a peer. `None` if only the kernel can send it there, or if the frame is for another
/// host, and the card has received it by chance.
#[inline(never)]
fn next_hop(frame: &XdpFrame, peer: &Peer, work: &Work) -> Option<&'static FibLookup> {
    let card = frame.0.ifindex();
    let is_for = |hop: &FibLookup| {
        let ethernet = frame.header::<Ethernet>(0);
        ethernet.is_ok_and(|ethernet| ethernet.destination == hop.sender)
    };
    if peer.ifindex == card {
        let hop = frame.0.fib_lookup(&peer.local, &peer.remote, card)?;
        return is_for(hop).then_some(hop);
    }
    if map::node::get()?.xdp_redirect == 0 || !frame.0.is_one_buffer() {
        return None;
    }
    // The route back has the card's own address.
    let back = frame
        .0
        .fib_lookup(&work.key.destination, &work.key.source, card)?;
    if !is_for(back) {
        return None;
    }
    frame.0.fib_lookup(&peer.local, &peer.remote, peer.ifindex)
}

/// Whether a datagram of the client `work.key.source` is left to the kernel: because it `has_to`, or follows one that had to.
#[inline(never)]
fn is_detoured(work: &Work, has_to: bool) -> bool {
    let detour = Detour::of(&work.key.source, false);
    let is_taken = has_to || detour.is_taken();
    if is_taken {
        detour.extend();
    }
    is_taken
}
