//! TC egress of the gateway's near end: packets of the host for transit addresses, its own ones and answers from
//! outside, and those of published ports' clients. Answers of the DNS server's namespace are treated alike at TC ingress.

use overlay_common::{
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
    decision::{cache::glance, outbound, path_mtu, verdict::Verdict},
    packet::{
        copy::copy,
        header::{ETHERTYPE_IPV4, ETHERTYPE_IPV6, Ethernet},
        side::Side,
    },
};

use crate::{
    map::{self, scratch, work::barrier},
    program::{
        TcFrame,
        forward::{oversize, transit_nat},
        mesh::host,
        service::reassembly,
    },
};

/// Offset of an Ethernet header's source.
const SENDER: u32 = 6;

/// Ethernet, IPv4 and TCP without options; the same with IPv6.
const HEADERS_V4: u32 = 54;
const HEADERS_V6: u32 = 74;

/// Decides about a packet from the host, or from the DNS server's namespace. Each has a copy of its own: if two programs
/// share one, the compiler makes a function of it that the verifier refuses.
#[inline(always)]
pub(crate) fn decide<const IS_DNS: bool>(frame: &mut TcFrame) -> Result<Verdict, Reason> {
    frame.0.pull(HEADERS_V4);
    let Ok(ethernet) = frame.header::<Ethernet>(0) else {
        return Ok(Verdict::PASS);
    };
    let work = map::work::current()?;
    work.packet = match ethernet.ethertype {
        ETHERTYPE_IPV4 => admission::ipv4(frame, ETHERNET)?,
        ETHERTYPE_IPV6 => {
            frame.0.pull(HEADERS_V6);
            admission::ipv6(frame, ETHERNET)?
        }
        _ => return Ok(Verdict::PASS),
    };
    barrier();
    let packet = &work.packet;
    if !IS_DNS && reassembly::is_returning(frame) {
        return send_back(frame, packet);
    }
    // The host announces itself on every device, but nobody listens on this one.
    if admission::is_multicast(&packet.destination) {
        return Ok(Verdict::PASS);
    }
    // "Port unreachable" would end a lookup that the next agent can answer.
    if outbound::is_dns_refusal(frame, packet) && map::socket::is_dns_awaited() {
        return Err(Reason::DnsRestart);
    }
    let Some(place) = map::transit::behind(&packet.destination) else {
        if IS_DNS || !map::transit::is_own(&packet.destination) {
            return Err(Reason::UnusedTransitAddress);
        }
        return host::from_client(frame, packet);
    };
    let endpoint = map::endpoint::get(place).ok_or(Reason::UnusedTransitAddress)?;
    let network = map::network::get(place.vni).ok_or(Reason::UnusedTransitAddress)?;
    if network.flags & NETWORK_INTERNAL != 0 && !outbound::is_dns_answer(frame, packet) {
        return Err(Reason::Internal);
    }
    let (length, gso_size) = (frame.0.length(), frame.0.gso_size());
    let is_oversize = path_mtu::segment_length(frame, packet, length, gso_size)? > endpoint.mtu;
    if IS_DNS && is_oversize {
        return Err(Reason::TooBigInside);
    }

    if !IS_DNS {
        note_contact(frame);
    }

    // Point of no return.
    transit_nat::translate(
        frame,
        Side::Destination,
        &packet.destination,
        &place.address,
    )?;
    let verdict = hand_over(frame, packet, endpoint)?;
    if is_oversize {
        return Ok(oversize::send(frame, verdict.ifindex));
    }
    Ok(verdict)
}

/// A stream of datagrams may go on without a word from the container.
#[inline(never)]
fn note_contact(frame: &TcFrame) {
    barrier();
    glance(frame, |source, protocol, ports| {
        map::contact::note(&source, ports.source.to_bytes(), protocol);
    });
}

/// Sends a packet that the kernel has put together back to where its fragments came from: to the host end of a
/// container's pair, or for an outside client to this device, where `from_underlay` runs.
#[inline(always)]
fn send_back(frame: &mut TcFrame, packet: &Packet) -> Result<Verdict, Reason> {
    let transit = outbound::source(frame, packet.is_v4)?;
    let Some(place) = map::transit::behind(&transit) else {
        let ifindex = frame.0.ifindex();
        return Ok(Verdict::receive(ifindex));
    };
    let ifindex = map::endpoint::get(place)
        .ok_or(Reason::UnusedTransitAddress)?
        .ifindex;
    let interface = map::interface::get(ifindex).ok_or(Reason::UnknownInterface)?;

    // Point of no return.
    transit_nat::translate(frame, Side::Source, &transit, &place.address)?;
    frame.0.store(0, &GATEWAY_MAC)?;
    frame.0.store(SENDER, &interface.mac)?;
    Ok(Verdict::receive(ifindex))
}

#[inline(always)]
fn hand_over(frame: &mut TcFrame, packet: &Packet, endpoint: &Endpoint) -> Result<Verdict, Reason> {
    let ethernet = scratch::fill(|ethernet: &mut Ethernet| {
        copy(&endpoint.mac, &mut ethernet.destination);
        ethernet.source = GATEWAY_MAC;
        ethernet.ethertype = if packet.is_v4 {
            ETHERTYPE_IPV4
        } else {
            ETHERTYPE_IPV6
        };
    })?;
    frame.0.store(0, ethernet)?;
    Ok(Verdict::redirect(endpoint.ifindex, Walk::FromOutside))
}
