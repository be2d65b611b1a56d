//! XDP on the cards at which clients arrive, if their drivers support it. Forwards clients' packets for published ports to tasks on
//! other nodes before the kernel has made packets of them. Everything else passes to `from_underlay`, which would do the
//! same with these packets.

use overlay_common::{
    address::Address,
    flow::{Flow, FlowKey, SCOPE_HOST},
    peer::{ENCAP_DEVICE, Peer},
    reason::Reason,
    service::{PORT_DIRECT_RETURN, PORT_ENCRYPTED, PORT_HOST, Port},
};
use overlay_ebpf::{
    arrival::{admission, admission::ETHERNET, underlay, underlay::Outer},
    decision::{mesh::TaskMacs, outbound, path_mtu, protection::Protection, verdict::XdpVerdict},
    departure::{entropy, outer::Encapsulation},
    packet::{
        flow as keys,
        header::{
            ETHERTYPE_IPV4, ETHERTYPE_IPV6, Ethernet, Ipv4, Ipv6, PROTOCOL_FRAGMENT, PROTOCOL_TCP,
        },
        transport,
    },
};
use zerocopy::network_endian::U16;

use crate::{
    context::{self, FibLookup, Headroom},
    map::{
        self, config,
        detour::Detour,
        scratch::{self, Filled},
        state::Slot,
    },
    program::{
        XdpFrame,
        mesh::{
            flow, host,
            port::{self, Published},
        },
        nat::{self, Translation},
        parse::Parsed,
    },
};

#[derive(Default)]
pub(crate) struct Slots {
    parsed: Slot<Parsed>,
    published: Slot<Published>,
    nat: nat::Slots,
}

/// Decides about a packet that the underlay device has just received.
#[inline(always)]
pub(crate) fn decide(frame: &mut XdpFrame, slots: &mut Slots) -> Result<XdpVerdict, Reason> {
    let Ok(ethernet) = frame.header::<Ethernet>(0) else {
        return Ok(XdpVerdict::Pass);
    };
    let is_v4 = match ethernet.ethertype {
        ETHERTYPE_IPV4 => true,
        ETHERTYPE_IPV6 => false,
        _ => return Ok(XdpVerdict::Pass),
    };
    let outer = if is_v4 {
        underlay::outer_v4(frame, config::local_ipv4().last_four(), config::port())?
    } else {
        underlay::outer_v6(frame, config::local_ipv6().bytes(), config::port())?
    };
    match outer {
        Outer::NotOurs => from_outside(frame, is_v4, slots),
        Outer::KernelOnly | Outer::Vxlan(_) => Ok(XdpVerdict::Pass),
    }
}

/// Sends a client's packet on, if it is for a task of another node.
#[inline(always)]
fn from_outside(
    frame: &mut XdpFrame,
    is_v4: bool,
    slots: &mut Slots,
) -> Result<XdpVerdict, Reason> {
    let parsed = slots.parsed.zeroed();
    let Some(port) = parse(frame, is_v4, parsed) else {
        return Ok(XdpVerdict::Pass);
    };
    let (published, translation) = (slots.published.zeroed(), slots.nat.translation.zeroed());
    published.load(port, &parsed.key, true);
    let flow = &mut slots.nat.flow;
    let Some((peer, hop)) = path_to_task(frame, parsed, published, flow, translation) else {
        return Ok(XdpVerdict::Pass);
    };
    let encapsulation = Encapsulation {
        vni: map::node::ingress_vni(),
        length: frame.0.length(),
        class: parsed.ip.class,
        // Not the kernel's packet hash, which does not exist yet.
        source_port: entropy::source_port(
            keys::hash(&parsed.key),
            config::source_port_first(),
            config::source_port_last(),
        ),
        port: config::port(),
        identification: context::random() as u16,
    };
    let headroom = Headroom::to(peer);
    if frame.0.prepend(headroom).is_err() {
        return Ok(XdpVerdict::Pass);
    }

    // Point of no return.
    frame.0.fill(0, |ethernet: &mut Ethernet| {
        ethernet.destination = hop.receiver;
        ethernet.source = hop.sender;
        ethernet.ethertype = ethertype(matches!(headroom, Headroom::V4));
    })?;
    drop(hop);
    let inner = scratch::fill(|inner: &mut Ethernet| {
        let macs = TaskMacs::of(
            &translation.reverse_key.source,
            translation.is_through_entry_node,
        );
        inner.destination = macs.destination;
        inner.source = macs.source;
        inner.ethertype = ethertype(parsed.ip.is_v4);
    })?;
    match headroom {
        Headroom::V4 => frame.0.fill(ETHERNET, |outer| {
            encapsulation.write_v4(peer, &inner, None, outer);
        })?,
        Headroom::V6 => {
            let secret = map::path::secret();
            frame.0.fill(ETHERNET, |outer| {
                encapsulation.write_v6(peer, &inner, None, secret, outer);
            })?;
        }
    }
    Ok(if peer.ifindex == frame.0.ifindex() {
        XdpVerdict::Back
    } else {
        XdpVerdict::Redirect(peer.ifindex)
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

/// Fills `parsed`, and returns the published port if the packet takes the direct path to it, and may be forwarded unchanged.
#[inline(always)]
fn parse(frame: &XdpFrame, is_v4: bool, parsed: &mut Parsed) -> Option<&'static Port> {
    let (packet, behind) = if is_v4 {
        (admission::ipv4(frame, ETHERNET).ok()?, size_of::<Ipv4>())
    } else {
        (admission::ipv6(frame, ETHERNET).ok()?, size_of::<Ipv6>())
    };
    let (key, transport) = (&mut parsed.key, &mut parsed.transport);
    (key.source, key.destination) = keys::addresses(frame, is_v4).ok()?;
    if !packet.is_plain || packet.protocol == PROTOCOL_FRAGMENT {
        is_detoured(&key.source, true);
        return None;
    }
    (transport.at, transport.protocol) = ((ETHERNET + behind) as u32, packet.protocol);
    if !transport.has_ports() {
        return None;
    }
    let ports = transport::ports(frame, transport).ok()?;
    parsed.tcp_flags = transport::tcp_flags(frame, transport).ok()?;
    (key.source_port, key.destination_port) = (ports.source, ports.destination);
    key.scope = FlowKey::scope(SCOPE_HOST, packet.protocol);
    (parsed.ip, transport.is_v4) = (packet, is_v4);

    let port = port::of_packet(key)?;
    if port.flags & (PORT_HOST | PORT_ENCRYPTED) != 0
        || outbound::is_dns(&key.destination)
        || !map::transit::is_own(&key.destination)
    {
        return None;
    }
    port::check_client(port, key).ok()?;
    host::takes_direct_path(frame.0.ifindex(), port, parsed).then_some(port)
}

/// Finds or selects the task as `from_underlay` does, and tracks the connection. `None` if only `from_underlay` can send the
/// packet there: then nothing was changed.
#[inline(always)]
fn path_to_task(
    frame: &XdpFrame,
    parsed: &Parsed,
    published: &Published,
    slot: &mut Slot<Flow>,
    translation: &mut Translation,
) -> Option<(&'static Peer, Filled<FibLookup>)> {
    let (key, frontend) = (&parsed.key, &published.frontend);
    if let Some(entry) = map::flow::lookup(key) {
        if !flow::is_current(entry, parsed, frontend) {
            return None;
        }
        translation.load_entry(entry, key);
        let path = path_to_peer(frame, parsed, translation)?;
        flow::update_remote(entry, parsed, published);
        return Some(path);
    }
    let flow = nat::new_flow(slot, parsed, frontend);
    nat::select_backend(frontend, key, flow).ok()?;
    if published.has(PORT_DIRECT_RETURN) {
        flow::choose_return_path(key, flow, |from, to| frame.0.route(from, to));
    }
    translation.load(flow, key);
    let path = path_to_peer(frame, parsed, translation)?;
    flow::open_remote(key, flow).ok()?;
    Some(path)
}

#[inline(always)]
fn path_to_peer(
    frame: &XdpFrame,
    parsed: &Parsed,
    translation: &Translation,
) -> Option<(&'static Peer, Filled<FibLookup>)> {
    if translation.peer == 0
        || translation.protection == Protection::Encrypted
        || map::node::ingress_vni() == 0
    {
        return None;
    }
    let peer = map::peer::get(translation.peer)?;
    if peer.encap == ENCAP_DEVICE || !peer.remote.is_v4() && map::path::is_left_to_host() {
        return None;
    }
    let limit = path_mtu::inner_mtu(peer.remote.is_v4(), map::path::mtu(peer), Protection::Plain);
    let fits = frame.0.length() - ETHERNET as u32 <= limit;
    let hop = next_hop(frame, peer, &parsed.key).filter(|_| fits);
    // TCP cannot be reordered here: a segment that is too big is refused, and a client waits for the reply to its SYN.
    if parsed.transport.protocol != PROTOCOL_TCP && is_detoured(&parsed.key.source, hop.is_none()) {
        return None;
    }
    Some((peer, hop?))
}

/// The Ethernet addresses for a packet to a peer. `None` if only the kernel can send it there, or if the frame is for another
/// host, and the card has received it by chance.
#[inline(never)]
fn next_hop(frame: &XdpFrame, peer: &Peer, key: &FlowKey) -> Option<Filled<FibLookup>> {
    let card = frame.0.ifindex();
    let is_for = |hop: &FibLookup| {
        let ethernet = frame.header::<Ethernet>(0);
        ethernet.is_ok_and(|ethernet| ethernet.destination == hop.sender)
    };
    if peer.ifindex == card {
        let hop = frame.0.next_hop_through(&peer.local, &peer.remote, card)?;
        return is_for(&hop).then_some(hop);
    }
    if map::node::get()?.xdp_redirect == 0 || !frame.0.is_one_buffer() {
        return None;
    }
    // The route back has the card's own address.
    let back = frame
        .0
        .next_hop_through(&key.destination, &key.source, card)?;
    if !is_for(&back) {
        return None;
    }
    drop(back);
    frame
        .0
        .next_hop_through(&peer.local, &peer.remote, peer.ifindex)
}

/// Whether a datagram from a client is passed to the kernel: because it `has_to`, or because it follows one that had to.
#[inline(never)]
fn is_detoured(client: &Address, has_to: bool) -> bool {
    let detour = Detour::of(client, false);
    let is_taken = has_to || detour.is_taken();
    if is_taken {
        detour.extend();
    }
    is_taken
}
