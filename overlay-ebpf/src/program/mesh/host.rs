//! The leg between a client and the programs, which the host's kernel forwards.
//!
//! The agent's rules translate the destination to the [front address](front), which is behind the gateway, and write the
//! original one back when the packet has passed the firewall. `from_underlay` gets it at the gateway's far end. Answers enter
//! the gateway with the front address as their source. On the *direct path*, packets skip all this.

use overlay_common::{
    address::Address,
    flow::{FLOW_OUTSIDE, FLOW_REVERSE, FLOW_THROUGH_HOST, SCOPE_HOST, front},
    interface::Interface,
    network::GATEWAY_MAC,
    node::{DIRECT_ALL, DIRECT_NONE, DIRECT_RETURN},
    reason::Reason,
    service::{PORT_DIRECT_RETURN, Port},
    walk::Walk,
};
use overlay_ebpf::{
    arrival::admission::Packet,
    decision::{cache::Scope, outbound, path_mtu, socket::is_same, verdict::Verdict},
    packet::{
        copy::copy,
        header::{PROTOCOL_ICMP, PROTOCOL_ICMPV6, PROTOCOL_SCTP},
        side::Side,
        transport,
    },
};

use crate::{
    context,
    map::{
        self,
        flow::{Found, find},
        work::{Work, barrier},
    },
    program::{
        TcFrame, answer,
        connection::table::{self, Direction},
        forward::{nat, transit_nat},
    },
};

/// Every link takes packets of this size (RFC 791), bytes.
const LEAST_MTU: u32 = 576;

/// `None` if the host cannot forward for this client. This node's containers are not outside, and the kernel forwards nothing
/// from a link-local IPv6 address.
#[inline(always)]
fn direct(ifindex: u32, client: &Address) -> Option<u8> {
    let node = map::node::get()?;
    let is_link_local = !client.is_v4() && outbound::is_link_local(client);
    (node.gateway_near != 0 && node.gateway_near != ifindex && !is_link_local)
        .then(|| node.direct(client.is_v4()))
}

/// Whether the host forwards all that a client sends to this device.
#[inline(always)]
pub(in crate::program) fn takes_all(ifindex: u32, client: &Address) -> bool {
    direct(ifindex, client) == Some(DIRECT_NONE)
}

/// Whether the packet `work.key` takes the direct path. A connection keeps its path.
#[inline(never)]
pub(in crate::program) fn is_skipped(ifindex: u32, port: &Port, work: &Work) -> bool {
    let key = &work.key;
    let Some(direct) = direct(ifindex, &key.source) else {
        return true;
    };
    // Connection tracking cannot take over an open SCTP association.
    if direct == DIRECT_NONE && key.protocol() != PROTOCOL_SCTP {
        return false;
    }
    if !transport::is_start(work.flags) {
        if let Some(found) = find(key) {
            return found.flow().flags & (FLOW_THROUGH_HOST | FLOW_OUTSIDE) == 0;
        }
        if map::contact::is_known(&key.source, key.source_port, key.protocol()) {
            return false;
        }
    }
    direct == DIRECT_ALL || direct == DIRECT_RETURN && port.flags & PORT_DIRECT_RETURN != 0
}

/// Whether the host has forwarded a packet. It has the Ethernet address of the near end, so the far end's kernel drops it
/// unless the programs take it.
#[inline(always)]
pub(in crate::program) fn has_forwarded(frame: &TcFrame) -> bool {
    frame.0.is_for_another_host()
        && map::node::get().is_some_and(|node| node.gateway_ifindex == frame.0.ifindex())
}

/// Hands a packet that leaves the near end to the far end.
#[inline(always)]
pub(in crate::program) fn from_client(
    frame: &mut TcFrame,
    packet: &Packet,
) -> Result<Verdict, Reason> {
    let node = map::node::get().ok_or(Reason::NoRoute)?;
    prepare(frame, packet)?;
    Ok(Verdict::receive(node.gateway_ifindex))
}

/// The agent's rules cannot rewrite what an ICMP error quotes, and the host's marks mean nothing to the programs.
#[inline(never)]
fn prepare(frame: &mut TcFrame, packet: &Packet) -> Result<(), Reason> {
    frame.0.set_mark(0);
    if !matches!(packet.protocol, PROTOCOL_ICMP | PROTOCOL_ICMPV6) {
        return Ok(());
    }
    let (front, own) = (front(packet.is_v4), &packet.destination);
    transit_nat::translate_error(frame, Side::Destination, &front, own).map(drop)
}

/// Lets the host forward a packet from one of its addresses to a client.
#[inline(always)]
pub(super) fn to_client(
    frame: &mut TcFrame,
    work: &mut Work,
    walk: Walk,
) -> Result<Verdict, Reason> {
    work.partner = front(work.packet.is_v4);
    barrier();
    transit_nat::translate(frame, Side::Source, &work.task, &work.partner)?;
    frame.0.set_mark(0);
    enter(frame, walk)
}

#[inline(always)]
fn enter(frame: &mut TcFrame, walk: Walk) -> Result<Verdict, Reason> {
    let node = map::node::get().ok_or(Reason::NoWayBack)?;
    frame.0.store(0, &node.gateway_mac)?;
    Ok(Verdict::to_host(node.gateway_near, walk))
}

/// Whether the container's packet `work.miss` is a plain answer to such a client. Its entry then says all about it, and
/// `work` is ready for [`send_answer`]. No rule of a container applies to answers at its published ports.
#[inline(never)]
pub(in crate::program) fn is_answer(interface: &Interface, work: &mut Work) -> bool {
    let seen = &work.miss.seen;
    let own = if seen.key.is_v4 {
        &interface.ipv4
    } else {
        &interface.ipv6
    };
    if !work.is_cacheable
        || !seen.key.is_between(&interface.mac, &GATEWAY_MAC)
        || !is_same(own, &seen.key.flow.source)
    {
        return false;
    }
    copy(&seen.key.flow, &mut work.key);
    work.key.scope |= interface.vni;
    let Some(found) = find(&work.key) else {
        return false;
    };
    let flow = found.flow();
    if flow.kind != FLOW_REVERSE
        || flow.vni != SCOPE_HOST
        || !flow.is_through_host()
        || !flow.is_plain()
    {
        return false;
    }
    work.port = flow.port;
    table::advance(found, Direction::Own, work.key.protocol(), seen.flags);
    true
}

#[inline(always)]
pub(in crate::program) fn send_answer(
    frame: &mut TcFrame,
    work: &mut Work,
) -> Result<Verdict, Reason> {
    cache_if_busy(work);
    work.miss.seen.key.write_transport(&mut work.transport);
    (work.partner, work.scope) = (front(work.transport.is_v4), Scope::Flow);
    barrier();
    nat::address(frame, &work.transport, Side::Source, &work.partner)?;
    if work.port != work.key.source_port {
        nat::port(frame, &work.transport, Side::Source, work.port)?;
    }
    enter(frame, Walk::PublishedAnswer)
}

/// An entry of the flow cache costs more than it saves a sparse flow, so only one packet in eight makes one.
#[inline(always)]
pub(super) fn cache_if_busy(work: &mut Work) {
    work.is_cacheable &= context::random().is_multiple_of(8);
}

/// Moves the answers of a connection to the path that its client's packets take now.
#[inline(never)]
pub(super) fn follow_client(found: Found, work: &Work) {
    let path = u8::from(work.is_through_host) * FLOW_THROUGH_HOST;
    if found.flow().flags & FLOW_THROUGH_HOST == path {
        return;
    }
    found.set_flags(found.flow().flags & !FLOW_THROUGH_HOST | path);
    if let Some(answers) = find(&work.reverse_key).filter(|_| work.peer == 0) {
        answers.set_flags(answers.flow().flags & !FLOW_THROUGH_HOST | path);
    }
}

/// The MTU of the direct path from `work.task` to a client if the packet exceeds it, else 0.
#[inline(never)]
fn exceeded_mtu(frame: &TcFrame, work: &Work, client: &Address) -> u32 {
    let (length, gso_size) = (frame.0.length(), frame.0.gso_size());
    if work.is_through_host || length <= LEAST_MTU || map::transit::behind(client).is_some() {
        return 0;
    }
    let mtu = frame.0.route_mtu(&work.task, client);
    match path_mtu::segment_length(frame, &work.packet, length, gso_size) {
        Ok(length) if length > mtu => mtu,
        Ok(_) | Err(_) => 0,
    }
}

/// Turns such a packet into an ICMP error, also if it allows fragments: the programs cannot make them.
#[inline(always)]
pub(super) fn refuse_oversize(
    frame: &mut TcFrame,
    work: &Work,
    client: &Address,
) -> Result<bool, Reason> {
    let mtu = exceeded_mtu(frame, work, client);
    if mtu == 0 {
        return Ok(false);
    }
    if !work.transport.is_here() {
        return Err(Reason::TooBig);
    }
    if work.packet.is_v4 {
        answer::fragmentation_needed(frame, mtu)?;
    } else {
        answer::packet_too_big(frame, mtu)?;
    }
    Ok(true)
}
