//! Reads what a policy needs to know of a packet.

use overlay_common::{
    address::Address,
    policy::{FRAGMENTS, SessionKey},
    reason::Reason,
};
use overlay_ebpf::{
    admission::{self, ETHERNET},
    copy::copy,
    flow,
    header::{
        ETHERTYPE_IPV4, ETHERTYPE_IPV6, Ethernet, Ipv6, NeighbourAdvertisement,
        NeighbourSolicitation, PROTOCOL_ICMPV6, Tcp,
    },
    quote, switch,
    transport::{self, FragmentKind, Icmp, Ports},
};

use super::super::TcFrame;
use crate::map::{policy::Check, work::barrier};

/// Fills `check`. Rules are not about ARP, neighbour discovery and membership reports, which never leave the network.
#[inline(always)]
pub(super) fn packet(
    frame: &TcFrame,
    check: &mut Check,
    is_subject: &mut bool,
) -> Result<(), Reason> {
    network_layer(frame, check, is_subject)?;
    if *is_subject {
        transport_layer(frame, check)?;
        if check.is_error {
            quoted(frame, check);
        }
    }
    Ok(())
}

#[inline(never)]
fn network_layer(frame: &TcFrame, check: &mut Check, is_subject: &mut bool) -> Result<(), Reason> {
    barrier();
    let ethertype = frame.header::<Ethernet>(0)?.ethertype;
    let packet = match ethertype {
        ETHERTYPE_IPV4 => admission::ipv4(frame, ETHERNET)?,
        ETHERTYPE_IPV6 => admission::ipv6(frame, ETHERNET)?,
        _ => return Ok(()),
    };
    if !packet.is_v4 && packet.protocol == PROTOCOL_ICMPV6 {
        let kind = *frame.header::<u8>(ETHERNET + size_of::<Ipv6>())?;
        if kind == NeighbourSolicitation::TYPE || kind == NeighbourAdvertisement::TYPE {
            return Ok(());
        }
    }
    if admission::is_multicast(&packet.destination) && switch::is_membership(frame, &packet) {
        return Ok(());
    }
    let (source, destination) = flow::addresses(frame, packet.is_v4)?;
    set_addresses(&mut check.key, check.is_inbound, &source, &destination);
    check.key.ifindex = frame.0.ifindex();
    if let Some(transport) = transport::find(frame, packet.is_v4)? {
        check.transport = transport;
    } else {
        // Behind extension headers, it is like a protocol without ports.
        (check.transport.protocol, check.transport.is_v4) = (0, false);
        check.transport.fragment = FragmentKind::Whole;
    }
    *is_subject = true;
    Ok(())
}

#[inline(never)]
fn transport_layer(frame: &TcFrame, check: &mut Check) -> Result<(), Reason> {
    check.key.protocol = check.transport.protocol.into();
    (check.is_start, check.is_end) = (false, false);
    (check.is_query, check.is_error) = (false, false);
    if check.transport.fragment == FragmentKind::Later {
        fragments(check);
        return Ok(());
    }
    let ports = transport::ports(frame, &check.transport)?;
    set_ports(&mut check.key, check.is_inbound, &ports);
    (check.is_query, check.is_error) = (ports.icmp == Icmp::Query, ports.icmp == Icmp::Error);
    barrier();
    let flags = transport::tcp_flags(frame, &check.transport)?;
    check.is_start = transport::is_start(flags);
    check.is_end = flags & (Tcp::FIN | Tcp::RST) != 0;
    Ok(())
}

/// Makes `check.related` the key of the packet's fragments.
#[inline(always)]
pub(super) fn fragments(check: &mut Check) {
    copy(&check.key, &mut check.related);
    let [a, b, c, d] = check.transport.identification;
    (check.related.own_port, check.related.peer_port) = ([a, b], [c, d]);
    check.related.protocol |= FRAGMENTS;
}

/// Makes `check.related` the session that an ICMP error is about, or one that does not exist.
#[inline(never)]
fn quoted(frame: &TcFrame, check: &mut Check) {
    check.related.ifindex = 0;
    let Ok(Some(quote)) = quote::read(frame, &check.transport) else {
        return;
    };
    let (related, was_inbound) = (&mut check.related, !check.is_inbound);
    set_addresses(related, was_inbound, &quote.source, &quote.destination);
    set_ports(related, was_inbound, &quote.ports);
    related.protocol = quote.transport.protocol.into();
    barrier();
    // Otherwise a container could send to anybody by quoting an allowed packet.
    if check.is_inbound || check.related.peer == check.key.peer {
        check.related.ifindex = check.key.ifindex;
    }
}

#[inline(always)]
fn set_addresses(key: &mut SessionKey, is_inbound: bool, source: &Address, destination: &Address) {
    let (own, peer) = if is_inbound {
        (destination, source)
    } else {
        (source, destination)
    };
    (key.own.words, key.peer.words) = (own.words, peer.words);
}

#[inline(always)]
fn set_ports(key: &mut SessionKey, is_inbound: bool, ports: &Ports) {
    (key.own_port, key.peer_port) = if is_inbound {
        (ports.destination, ports.source)
    } else {
        (ports.source, ports.destination)
    };
}
