//! Reads what a policy needs to know of a packet.

use overlay_common::{address::Address, flow::FlowKey, interface::Interface, reason::Reason};
use overlay_ebpf::{
    arrival::{admission, admission::ETHERNET, switch},
    decision::socket::is_same,
    packet::{
        flow,
        header::{
            ETHERTYPE_IPV4, ETHERTYPE_IPV6, Ethernet, Ipv6, NeighbourAdvertisement,
            NeighbourSolicitation, PROTOCOL_ICMPV6,
        },
        quote, transport,
        transport::{FragmentKind, Icmp, Ports},
    },
};

use super::Check;
use crate::{map::state::barrier, program::TcFrame};

/// Fills the fields of `check` that describe the packet.
#[inline(always)]
pub(super) fn packet(
    frame: &TcFrame,
    interface: &Interface,
    check: &mut Check,
) -> Result<(), Reason> {
    network_layer(frame, check)?;
    if check.is_subject {
        check.vni = interface.vni;
        check.key.scope = scope(
            interface,
            check.ifindex,
            &check.key.source,
            check.transport.protocol,
        );
        transport_layer(frame, check)?;
        if check.is_icmp_error {
            read_quote(frame, interface, check);
        }
    }
    Ok(())
}

#[inline(never)]
fn network_layer(frame: &TcFrame, check: &mut Check) -> Result<(), Reason> {
    barrier();
    let ethertype = frame.header::<Ethernet>(0)?.ethertype;
    let packet = match ethertype {
        ETHERTYPE_IPV4 => admission::ipv4(frame, ETHERNET)?,
        ETHERTYPE_IPV6 => admission::ipv6(frame, ETHERNET)?,
        _ => return Ok(()),
    };
    if !packet.is_v4 && packet.protocol == PROTOCOL_ICMPV6 {
        let kind = *frame.header::<u8>(ETHERNET + size_of::<Ipv6>())?;
        if matches!(
            kind,
            admission::ROUTER_SOLICITATION
                | NeighbourSolicitation::TYPE
                | NeighbourAdvertisement::TYPE
        ) {
            return Ok(());
        }
    }
    if admission::is_multicast(&packet.destination) && switch::is_membership(frame, &packet) {
        return Ok(());
    }
    let (source, destination) = flow::addresses(frame, packet.is_v4)?;
    set_addresses(&mut check.key, check.is_ingress, &source, &destination);
    check.ifindex = frame.0.ifindex();
    // A packet with extension headers keeps the protocol 0, which has no ports.
    if let Some(transport) = transport::find(frame, packet.is_v4)? {
        check.transport = transport;
    }
    check.is_subject = true;
    Ok(())
}

#[inline(never)]
fn transport_layer(frame: &TcFrame, check: &mut Check) -> Result<(), Reason> {
    barrier();
    if check.transport.fragment == FragmentKind::Later {
        return Ok(());
    }
    let ports = transport::ports(frame, &check.transport)?;
    set_ports(&mut check.key, check.is_ingress, &ports);
    (check.is_icmp_query, check.is_icmp_error) =
        (ports.icmp == Icmp::Query, ports.icmp == Icmp::Error);
    barrier();
    let flags = transport::tcp_flags(frame, &check.transport)?;
    check.is_syn = transport::is_syn(flags);
    check.tcp_flags = flags;
    Ok(())
}

/// Makes a packet at a port of Docker's bridge one of the endpoint behind the host end `ifindex`. Whatever its addresses, it
/// belongs to no connection inside the network.
#[inline(never)]
pub(super) fn move_to_endpoint(check: &mut Check, ifindex: u32) {
    check.ifindex = ifindex;
    check.key.scope = FlowKey::interface_scope(ifindex, check.transport.protocol);
    if check.quoted.scope != 0 {
        check.quoted.scope = FlowKey::interface_scope(ifindex, check.quoted.protocol());
    }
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

/// Sets `check.quoted` to the key of the connection that an ICMP error is about. If there is none, its scope stays 0.
#[inline(never)]
fn read_quote(frame: &TcFrame, interface: &Interface, check: &mut Check) {
    let Ok(Some(quote)) = quote::read(frame, &check.transport) else {
        return;
    };
    let (related, was_ingress) = (&mut check.quoted, !check.is_ingress);
    set_addresses(related, was_ingress, &quote.source, &quote.destination);
    set_ports(related, was_ingress, &quote.ports);
    barrier();
    // Otherwise a container could send to anybody by quoting an allowed packet.
    if check.is_ingress || is_same(&check.quoted.destination, &check.key.destination) {
        check.quoted.scope = scope(
            interface,
            check.ifindex,
            &check.quoted.source,
            quote.transport.protocol,
        );
    }
}

#[inline(always)]
fn set_addresses(key: &mut FlowKey, is_ingress: bool, source: &Address, destination: &Address) {
    let (own, peer) = if is_ingress {
        (destination, source)
    } else {
        (source, destination)
    };
    (key.source.words, key.destination.words) = (own.words, peer.words);
}

#[inline(always)]
fn set_ports(key: &mut FlowKey, is_ingress: bool, ports: &Ports) {
    (key.source_port, key.destination_port) = if is_ingress {
        (ports.destination, ports.source)
    } else {
        (ports.source, ports.destination)
    };
}
