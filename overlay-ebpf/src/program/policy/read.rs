//! Reads what a policy needs to know of a packet.

use overlay_common::{address::Address, flow::FlowKey, interface::Interface, reason::Reason};
use overlay_ebpf::{
    arrival::{admission, admission::ETHERNET, switch},
    decision::socket::is_same,
    packet::{
        copy::copy,
        flow,
        header::{
            ETHERTYPE_IPV4, ETHERTYPE_IPV6, Ethernet, Ipv6, NeighbourAdvertisement,
            NeighbourSolicitation, PROTOCOL_ICMPV6,
        },
        quote, transport,
        transport::{FragmentKind, Icmp, Ports},
    },
};

use crate::{
    map::{policy::Check, work::barrier},
    program::TcFrame,
};

/// Fills `check`. Rules are not about ARP, neighbour discovery and membership reports, which never leave the network.
#[inline(always)]
pub(super) fn packet(
    frame: &TcFrame,
    interface: &Interface,
    check: &mut Check,
    is_subject: &mut bool,
) -> Result<(), Reason> {
    network_layer(frame, check, is_subject)?;
    if *is_subject {
        check.vni = interface.vni;
        check.key.scope = scope(
            interface,
            check.ifindex,
            &check.key.source,
            check.transport.protocol,
        );
        transport_layer(frame, check)?;
        if check.is_error {
            quoted(frame, interface, check);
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
    check.ifindex = frame.0.ifindex();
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
    (check.is_start, check.flags) = (false, 0);
    (check.is_query, check.is_error) = (false, false);
    if check.transport.fragment != FragmentKind::Whole {
        fragments(check);
    }
    barrier();
    if check.transport.fragment == FragmentKind::Later {
        return Ok(());
    }
    let ports = transport::ports(frame, &check.transport)?;
    set_ports(&mut check.key, check.is_inbound, &ports);
    (check.is_query, check.is_error) = (ports.icmp == Icmp::Query, ports.icmp == Icmp::Error);
    barrier();
    let flags = transport::tcp_flags(frame, &check.transport)?;
    check.is_start = transport::is_start(flags);
    check.flags = flags;
    Ok(())
}

/// The scope of an endpoint's connections at the address `own`.
#[inline(never)]
fn scope(interface: &Interface, ifindex: u32, own: &Address, protocol: u8) -> u32 {
    if is_same(own, &interface.ipv4) || is_same(own, &interface.ipv6) {
        FlowKey::scope(interface.vni, protocol)
    } else {
        FlowKey::interface_scope(ifindex, protocol)
    }
}

/// Makes `check.fragment` the key of the packet's fragments. Only this endpoint has it.
#[inline(always)]
fn fragments(check: &mut Check) {
    copy(&check.key.source, &mut check.fragment.source);
    copy(&check.key.destination, &mut check.fragment.destination);
    check.fragment.scope = FlowKey::interface_scope(check.ifindex, check.transport.protocol);
    check.fragment.identification = check.transport.identification;
}

/// Makes `check.related` the connection that an ICMP error is about, or one that does not exist.
#[inline(never)]
fn quoted(frame: &TcFrame, interface: &Interface, check: &mut Check) {
    check.related.scope = 0;
    let Ok(Some(quote)) = quote::read(frame, &check.transport) else {
        return;
    };
    let (related, was_inbound) = (&mut check.related, !check.is_inbound);
    set_addresses(related, was_inbound, &quote.source, &quote.destination);
    set_ports(related, was_inbound, &quote.ports);
    barrier();
    // Otherwise a container could send to anybody by quoting an allowed packet.
    if check.is_inbound || is_same(&check.related.destination, &check.key.destination) {
        check.related.scope = scope(
            interface,
            check.ifindex,
            &check.related.source,
            quote.transport.protocol,
        );
    }
}

#[inline(always)]
fn set_addresses(key: &mut FlowKey, is_inbound: bool, source: &Address, destination: &Address) {
    let (own, peer) = if is_inbound {
        (destination, source)
    } else {
        (source, destination)
    };
    (key.source.words, key.destination.words) = (own.words, peer.words);
}

#[inline(always)]
fn set_ports(key: &mut FlowKey, is_inbound: bool, ports: &Ports) {
    (key.source_port, key.destination_port) = if is_inbound {
        (ports.destination, ports.source)
    } else {
        (ports.source, ports.destination)
    };
}
