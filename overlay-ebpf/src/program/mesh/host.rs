//! The leg between a client and the programs, which the host's kernel forwards, so that the host's firewall applies.
//!
//! The agent's rules DNAT the packet to the [front address](front), which is routed to the gateway. When the packet has passed
//! the firewall, a last rule writes the original destination back, and `from_underlay` gets the packet at the gateway's far
//! end. Replies enter the gateway with the front address as their source. On the *direct path*, packets skip all this.

use core::num::NonZeroU16;

use overlay_common::{
    address::Address,
    flow::{FLOW_REVERSE, FLOW_THROUGH_HOST, SCOPE_HOST},
    interface::Interface,
    network::GATEWAY_MAC,
    node::{DIRECT_ALL, DIRECT_FOR_DSR, DIRECT_NONE, mesh_source},
    reason::Reason,
    service::{PORT_DIRECT_RETURN, Port},
    walk::Walk,
};
use overlay_ebpf::{
    arrival::admission::Packet,
    decision::{
        cache::{Hints, ParsedHeaders, Scope},
        outbound, path_mtu,
        socket::is_same,
        verdict::Verdict,
    },
    packet::{
        header::{PROTOCOL_ICMP, PROTOCOL_ICMPV6, PROTOCOL_SCTP},
        side::Side,
        transport::Transport,
    },
};

use super::port;
use crate::{
    context,
    map::{
        self,
        flow::{FlowEntry, lookup},
        node::front,
        state::{Slot, barrier},
    },
    program::{
        TcFrame,
        conntrack::{self, Direction},
        nat::{Translation, rewrite, transit},
        origin::Origin,
        parse::{self, Parsed},
        respond,
    },
};

/// Every link takes packets of this size (RFC 791), bytes.
const LEAST_MTU: u32 = 576;

/// The `DIRECT_` setting for a client at a device. `None` if the host cannot forward for this client: containers of this node
/// are behind the gateway already, and the kernel forwards nothing from a link-local IPv6 address.
#[inline(always)]
fn direct_setting(ifindex: u32, client: &Address) -> Option<u8> {
    let node = map::node::get()?;
    let is_link_local = !client.is_v4() && outbound::is_link_local(client);
    (node.gateway_near != 0 && node.gateway_near != ifindex && !is_link_local)
        .then(|| node.direct(client.is_v4()))
}

/// Whether the host forwards every packet that a client sends to this device.
#[inline(always)]
pub(in crate::program) fn forwards_all(ifindex: u32, client: &Address) -> bool {
    direct_setting(ifindex, client) == Some(DIRECT_NONE)
}

/// Whether a client's packet skips the host's kernel. A connection keeps its path.
#[inline(never)]
pub(in crate::program) fn takes_direct_path(ifindex: u32, port: &Port, parsed: &Parsed) -> bool {
    let key = &parsed.key;
    let Some(direct) = direct_setting(ifindex, &key.source) else {
        return true;
    };
    // The host's conntrack cannot take over an open SCTP association.
    if direct == DIRECT_NONE && key.protocol() != PROTOCOL_SCTP {
        return false;
    }
    if !parsed.is_syn() {
        if let Some(entry) = lookup(key) {
            return !entry.flow().is_through_host();
        }
        if map::contact::is_known(&key.source, key.source_port, key.protocol()) {
            return false;
        }
    }
    direct == DIRECT_ALL || direct == DIRECT_FOR_DSR && port.flags & PORT_DIRECT_RETURN != 0
}

/// Whether the host has forwarded a packet to the gateway's far end. Such a packet has the Ethernet address of the near end,
/// so the kernel drops it unless the programs take it.
#[inline(always)]
pub(in crate::program) fn has_forwarded(frame: &TcFrame) -> bool {
    frame.0.is_for_another_host()
        && map::node::get().is_some_and(|node| node.gateway_far == frame.0.ifindex())
}

/// Whether a client is a process of the entry node, or one of its containers that has got the node's address.
#[inline(never)]
pub(super) fn is_own_client(origin: &Origin, client: &Address) -> bool {
    if origin.is_through_host {
        return is_this_node(client);
    }
    map::peer::get(origin.peer)
        .is_some_and(|peer| is_same(client, &mesh_source(&peer.remote, client.is_v4())))
}

#[inline(never)]
pub(super) fn is_this_node(client: &Address) -> bool {
    is_same(client, &mesh_source(&data_path(), client.is_v4()))
}

/// Fails if the host forwards a container with the node's address to a port that is not open to the node. Behind the gateway, the
/// packet looks like one of the host's own processes, which would still reach the node's tasks.
#[inline(never)]
pub(in crate::program) fn check_container(
    frame: &TcFrame,
    source: &Address,
    slot: &mut Slot<Parsed>,
) -> Result<(), Reason> {
    if frame.0.was_received()
        && is_this_node(source)
        && let Ok(parsed) = parse::packet(frame, SCOPE_HOST, slot)
        && parsed.transport.has_ports()
        && !parsed.lacks_ports
        && let Some(port) = port::of_packet(&parsed.key)
    {
        return port::check_client(port, &parsed.key);
    }
    Ok(())
}

/// This node's address in the underlay.
#[inline(always)]
pub(super) fn data_path() -> Address {
    let ipv4 = map::config::local_ipv4();
    if ipv4.is_unspecified() {
        map::config::local_ipv6()
    } else {
        ipv4
    }
}

/// Hands a client's packet from the gateway's near end to its far end.
#[inline(always)]
pub(in crate::program) fn from_client(
    frame: &mut TcFrame,
    packet: &Packet,
    slot: &mut Slot<Transport>,
) -> Result<Verdict, Reason> {
    let node = map::node::get().ok_or(Reason::NoRoute)?;
    // The host's marks mean nothing to the programs.
    frame.0.set_mark(0);
    translate_error(frame, packet, slot)?;
    Ok(Verdict::receive(node.gateway_far))
}

/// The agent's rules cannot rewrite the packet that an ICMP error quotes.
#[inline(never)]
fn translate_error(
    frame: &mut TcFrame,
    packet: &Packet,
    slot: &mut Slot<Transport>,
) -> Result<(), Reason> {
    if !matches!(packet.protocol, PROTOCOL_ICMP | PROTOCOL_ICMPV6) {
        return Ok(());
    }
    let transport = transit::find_transport(frame, packet.is_v4, slot)?;
    let (front, own) = (front(packet.is_v4), &packet.destination);
    transit::translate_error(frame, transport, Side::Destination, &front, own)
}

/// Lets the host forward a reply from its address `source` to the client.
#[inline(always)]
pub(super) fn to_client(
    frame: &mut TcFrame,
    transport: &Transport,
    source: &Address,
    walk: Walk,
) -> Result<Verdict, Reason> {
    if map::transit::endpoint_of(source).is_none() {
        let front = front(transport.is_v4);
        transit::translate(frame, transport, Side::Source, source, &front)?;
    }
    frame.0.set_mark(0);
    enter_gateway(frame, walk)
}

#[inline(always)]
fn enter_gateway(frame: &mut TcFrame, walk: Walk) -> Result<Verdict, Reason> {
    let node = map::node::get().ok_or(Reason::NoWayBack)?;
    frame.0.store(0, &node.gateway_mac)?;
    Ok(Verdict::to_host(node.gateway_near, walk))
}

/// A shortcut for the commonest reply: from a task on the entry node, through the host, without SNAT. If the container's packet
/// is such a reply, updates its connection and returns the published port, in network byte order. No rule of a container
/// applies to the replies at its published ports.
#[inline(never)]
pub(in crate::program) fn track_reply(
    interface: &Interface,
    headers: &ParsedHeaders,
) -> Option<NonZeroU16> {
    let own = if headers.key.is_v4 {
        &interface.ipv4
    } else {
        &interface.ipv6
    };
    if !headers.key.is_between(&interface.mac, &GATEWAY_MAC)
        || !is_same(own, &headers.key.flow.source)
    {
        return None;
    }
    let mut key = headers.key.flow;
    key.scope |= interface.vni;
    let entry = lookup(&key)?;
    let flow = entry.flow();
    if flow.kind != FLOW_REVERSE
        || flow.vni != SCOPE_HOST
        || !flow.is_through_host()
        || !flow.is_dnat_only()
    {
        return None;
    }
    conntrack::update(entry, Direction::Own, key.protocol(), headers.tcp_flags);
    NonZeroU16::new(u16::from_ne_bytes(entry.flow().server_port))
}

/// Gives a reply the front address and `port` from [`track_reply`] as its source, and passes it to the host at `ovgw`.
#[inline(always)]
pub(in crate::program) fn send_reply(
    frame: &mut TcFrame,
    headers: &ParsedHeaders,
    port: NonZeroU16,
    slot: &mut Slot<Transport>,
    hints: &mut Hints,
) -> Result<Verdict, Reason> {
    cache_if_busy(hints);
    hints.scope = Scope::Flow;
    let transport = slot.set(headers.key.transport());
    barrier();
    rewrite::address(frame, transport, Side::Source, &front(transport.is_v4))?;
    let port = port.get().to_ne_bytes();
    if port != headers.key.flow.source_port {
        rewrite::port(frame, transport, Side::Source, port)?;
    }
    enter_gateway(frame, Walk::PublishedReply)
}

/// For a flow with few packets, an entry in the flow cache costs more than it saves. So only one packet in eight makes one.
#[inline(always)]
pub(super) fn cache_if_busy(hints: &mut Hints) {
    hints.is_uncacheable |= !context::random().is_multiple_of(8);
}

/// Moves the replies of a connection to the path that the client's packets take now.
#[inline(never)]
pub(super) fn follow_client(entry: FlowEntry, origin: &Origin, translation: &Translation) {
    let path = u8::from(origin.is_through_host) * FLOW_THROUGH_HOST;
    if entry.flow().flags & FLOW_THROUGH_HOST == path {
        return;
    }
    entry.set_flags(entry.flow().flags & !FLOW_THROUGH_HOST | path);
    if let Some(reverse) = lookup(&translation.reverse_key).filter(|_| translation.peer == 0) {
        reverse.set_flags(reverse.flow().flags & !FLOW_THROUGH_HOST | path);
    }
}

/// Turns a reply into an ICMP error if it exceeds the MTU of the direct path to its client, and returns whether it did. This
/// also holds if the reply allows fragments: the programs cannot make them.
#[inline(always)]
pub(super) fn refuse_oversize(
    frame: &mut TcFrame,
    parsed: &Parsed,
    translation: &Translation,
) -> Result<bool, Reason> {
    let mtu = exceeded_mtu(frame, &parsed.ip, translation);
    if mtu == 0 {
        return Ok(false);
    }
    if !parsed.transport.has_header() {
        return Err(Reason::TooBig);
    }
    respond::too_big(frame, parsed.ip.is_v4, mtu)?;
    Ok(true)
}

/// The MTU of the direct path if the reply exceeds it, else 0.
#[inline(never)]
fn exceeded_mtu(frame: &TcFrame, packet: &Packet, translation: &Translation) -> u32 {
    let (length, gso_size) = (frame.0.length(), frame.0.gso_size());
    let key = &translation.reverse_key;
    if translation.is_through_host
        || length <= LEAST_MTU
        || map::transit::endpoint_of(&key.source).is_some()
    {
        return 0;
    }
    let mtu = frame.0.route_mtu(&key.destination, &key.source);
    match path_mtu::segment_length(frame, packet, length, gso_size) {
        Ok(length) if length > mtu => mtu,
        Ok(_) | Err(_) => 0,
    }
}
