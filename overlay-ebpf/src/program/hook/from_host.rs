//! TC egress of the gateway's near end: what the host sends or forwards to a container's transit address, and what it forwards
//! from the clients of published ports. Replies from the DNS server's namespace are treated alike, at TC ingress.

use overlay_common::{
    address::Address,
    endpoint::Endpoint,
    network::{GATEWAY_MAC, NETWORK_INTERNAL},
    reason::Reason,
    walk::Walk,
};
use overlay_ebpf::{
    arrival::{
        admission,
        admission::{ETHERNET, Packet},
    },
    decision::{cache::peek_ports, outbound, path_mtu, verdict::Verdict},
    packet::{
        copy::copy,
        header::{ETHERTYPE_IPV4, ETHERTYPE_IPV6, Ethernet},
        side::Side,
        transport::{FragmentKind, Transport},
    },
};

use crate::{
    map::{
        self, scratch,
        state::{Slot, barrier},
    },
    program::{
        TcFrame,
        forward::oversize,
        mesh::{forwarded, host},
        nat::{gateway, reassembly, transit},
        parse::Parsed,
        segment,
    },
};

/// Offset of an Ethernet header's source.
const SENDER: u32 = 6;

/// Ethernet, IPv4 and TCP without options; the same with IPv6.
const HEADERS_V4: u32 = 54;
const HEADERS_V6: u32 = 74;

#[derive(Default)]
pub(crate) struct Slots {
    packet: Slot<Packet>,
    transport: Slot<Transport>,
    parsed: Slot<Parsed>,
    source: Slot<Address>,
    walk: Slot<Option<Walk>>,
}

/// Decides about a packet from the host, or from the DNS server's namespace. Each program has a copy of this function: if
/// both share one, the compiler makes a function of it that the verifier refuses.
#[inline(always)]
pub(crate) fn decide<const IS_DNS: bool>(
    frame: &mut TcFrame,
    slots: &mut Slots,
) -> Result<Verdict, Reason> {
    frame.0.pull(HEADERS_V4);
    let Ok(ethernet) = frame.header::<Ethernet>(0) else {
        return Ok(Verdict::PASS);
    };
    let packet = slots.packet.set(match ethernet.ethertype {
        ETHERTYPE_IPV4 => admission::ipv4(frame, ETHERNET)?,
        ETHERTYPE_IPV6 => {
            frame.0.pull(HEADERS_V6);
            admission::ipv6(frame, ETHERNET)?
        }
        _ => return Ok(Verdict::PASS),
    });
    barrier();
    let is_from_client = !IS_DNS && forwarded::is_from_client(frame);
    if !IS_DNS && !is_from_client && reassembly::is_returning(frame) {
        return send_back(frame, packet, &mut slots.transport);
    }
    // The host announces itself on every device, but nobody listens on this one.
    if admission::is_multicast(&packet.destination) {
        return Ok(Verdict::PASS);
    }
    let Some(container) = map::transit::endpoint_of(&packet.destination) else {
        if IS_DNS || !map::transit::is_entry(&packet.destination) {
            return Err(Reason::UnusedTransitAddress);
        }
        let source = slots.source.set(outbound::source(frame, packet.is_v4)?);
        host::check_container(frame, source, &mut slots.parsed)?;
        return host::from_client(frame, packet, &mut slots.transport);
    };
    let endpoint = map::endpoint::get(container).ok_or(Reason::UnusedTransitAddress)?;
    if !IS_DNS {
        segment::clamp_incoming(frame, &endpoint)?;
    }
    let network = map::network::get(container.vni).ok_or(Reason::UnusedTransitAddress)?;
    let is_internal = network.flags & NETWORK_INTERNAL != 0;
    let source = slots.source.set(outbound::source(frame, packet.is_v4)?);
    barrier();
    if is_from_client {
        forwarded::open(frame, container, &mut slots.parsed);
        if is_internal || forwarded::needs_entries(frame, source, container.vni, &endpoint) {
            return host::from_client(frame, packet, &mut slots.transport);
        }
        frame.0.set_mark(0);
    } else if is_internal && !outbound::is_dns_reply(frame, packet) {
        return Err(Reason::Internal);
    }
    let (length, gso_size) = (frame.0.length(), frame.0.gso_size());
    let is_oversize = path_mtu::segment_length(frame, packet, length, gso_size)? > endpoint.mtu;
    if IS_DNS && is_oversize {
        return Err(Reason::TooBigInside);
    }

    // `None` for a packet that takes the way of those that are too big. In a slot, the verifier checks the rest once for all three.
    let walk = if is_from_client {
        Walk::Published
    } else {
        Walk::FromOutside
    };
    let walk = slots.walk.set((!is_oversize).then_some(walk));
    barrier();
    if !IS_DNS {
        note_contact(frame);
    }

    let transport = transit::find_transport(frame, packet.is_v4, &mut slots.transport)?;
    // The last fragment is the smallest. It must not overtake the first, by which a policy decides.
    if !IS_DNS && transport.fragment == FragmentKind::Later {
        *walk = None;
    }
    barrier();

    // Point of no return.
    let (from, to) = (&packet.destination, &container.address);
    transit::translate(frame, transport, Side::Destination, from, to)?;
    if !IS_DNS && gateway::is_of_host(source) {
        send_from_gateway(frame, transport, source, endpoint.ifindex)?;
    }
    write_ethernet(frame, packet, &endpoint)?;
    Ok(match *walk {
        Some(walk) => Verdict::redirect(endpoint.ifindex, walk),
        None => oversize::send(frame, endpoint.ifindex),
    })
}

#[inline(never)]
fn send_from_gateway(
    frame: &mut TcFrame,
    transport: &Transport,
    host: &Address,
    ifindex: u32,
) -> Result<(), Reason> {
    let mut gateway = Address::UNSPECIFIED;
    gateway::read(ifindex, transport.is_v4, &mut gateway);
    transit::translate(frame, transport, Side::Source, host, &gateway)
}

/// Keeps the sender in `CONTACTED`: datagrams may keep coming while the container sends nothing.
#[inline(never)]
fn note_contact(frame: &TcFrame) {
    barrier();
    peek_ports(frame, |source, protocol, ports| {
        map::contact::note(&source, ports.source.to_bytes(), protocol);
    });
}

/// Sends a packet that the kernel has reassembled back to where its fragments came from: to the host end of a
/// container's pair, or for an outside client to this device, where `from_underlay` runs.
#[inline(always)]
fn send_back(
    frame: &mut TcFrame,
    packet: &Packet,
    slot: &mut Slot<Transport>,
) -> Result<Verdict, Reason> {
    let transit = outbound::source(frame, packet.is_v4)?;
    let Some(container) = map::transit::endpoint_of(&transit) else {
        // From Docker's bridge, the frame is addressed to the next hop.
        let node = map::node::get().ok_or(Reason::NoRoute)?;
        frame.0.store(0, &node.gateway_mac)?;
        return Ok(Verdict::receive(node.gateway_near));
    };
    let ifindex = map::endpoint::get(container)
        .ok_or(Reason::UnusedTransitAddress)?
        .ifindex;
    let interface = map::interface::get(ifindex).ok_or(Reason::UnknownInterface)?;
    let transport = transit::find_transport(frame, packet.is_v4, slot)?;

    // Point of no return.
    transit::translate(frame, transport, Side::Source, &transit, &container.address)?;
    frame.0.store(0, &GATEWAY_MAC)?;
    frame.0.store(SENDER, &interface.mac)?;
    Ok(Verdict::receive(ifindex))
}

#[inline(always)]
fn write_ethernet(frame: &mut TcFrame, packet: &Packet, endpoint: &Endpoint) -> Result<(), Reason> {
    let ethernet = scratch::fill(|ethernet: &mut Ethernet| {
        copy(&endpoint.mac, &mut ethernet.destination);
        ethernet.source = GATEWAY_MAC;
        ethernet.ethertype = if packet.is_v4 {
            ETHERTYPE_IPV4
        } else {
            ETHERTYPE_IPV6
        };
    })?;
    frame.0.store(0, &*ethernet)
}
