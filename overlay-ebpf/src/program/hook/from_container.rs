//! Everything that a container sends: TC ingress of the host end of its veth pair, or the far end of its netkit pair.

use overlay_common::{
    address::Address,
    endpoint::{ENDPOINT_REVERSE_NAT, EndpointKey},
    interface::{INTERFACE_ENCRYPTED, INTERFACE_POLICY, Interface},
    marks::{MARK_BORROWED, MARK_FORBIDDEN, MARK_NO_ROOM, MARK_REFUSAL},
    reason::Reason,
    route::NOBODY,
    switch::{GROUP_ANNOUNCEMENT, GROUP_UNCHECKED, mac_bytes, mac_number},
    walk::Walk,
};
use overlay_ebpf::{
    arrival::{
        admission::{self, Admitted, Packet},
        switch::{self, Sources},
    },
    decision::{
        cache::{BALANCED_SENDER, Hints, SENDER_RULES, Scope},
        protection::Protection,
        verdict::{Delivery, Verdict},
    },
    packet::{
        copy::copy,
        header::{ETHERTYPE_IPV6, Ethernet},
        transport::Transport,
    },
};
use zerocopy::FromZeros as _;

use crate::{
    map::{
        self,
        state::{Slot, barrier},
    },
    program::{
        TcFrame,
        cache::{self, Miss},
        forward::{
            deliver,
            encapsulate::{Outgoing, Tunnel},
            group::{self, Fanout},
            neighbour,
            next_hop::{self, Holder, Station},
            outside, sources, stamp,
        },
        lane, mesh,
        nat::{self, Frontend},
        origin::Sender,
        outlined::{outlined, outlined_into},
        parse::{self, Parsed},
        policy::{self, PolicyVerdict},
        respond, segment,
        service::{self, Request},
    },
};

/// Ethernet, IPv4 and TCP without options: what the kernel keeps in the linear part of a packet.
const HEADERS_V4: u32 = 54;
/// Ethernet, IPv6 and a neighbour solicitation.
const HEADERS_V6: u32 = 78;

#[derive(Default)]
pub(crate) struct Slots {
    cache: cache::Slots,
    sender: Slot<Sender>,
    full_path: FullPath,
}

#[derive(Default)]
struct FullPath {
    step: Slot<Step>,
    parsed: Slot<Parsed>,
    nat: nat::Slots,
    transport: Slot<Transport>,
    policy: policy::Slots,
    sources: Slot<Sources>,
    fanout: Slot<Fanout>,
    lane: Slot<lane::Work>,
}

/// What is left to do after the lookup of the destination in the network's endpoints and routes.
// A narrower tag makes LLVM copy the fields through misaligned stack.
#[repr(u64)]
enum Step {
    Done(Verdict),
    /// The verdict delivers the packet to a container. The packet needs reverse NAT first if it is a task's reply.
    ToClient(Verdict),
    /// The packet is for a container of another node.
    Remote(Outgoing),
    /// The packet is for a virtual IP, or needs another source port.
    Service(Frontend),
    /// The destination is the gateway, or in none of the network's subnets.
    Outside,
    /// The packet is for a next hop on this peer.
    RemoteNextHop(u32),
    /// The frame is an ARP request or a neighbour solicitation for this address.
    Solicitation(Address),
    /// The frame is an ARP reply or a neighbour advertisement for one endpoint.
    Advertisement,
    /// The frame is for the listeners of this group.
    Group(Address),
}

#[inline(always)]
pub(crate) fn decide(
    frame: &mut TcFrame,
    slots: &mut Slots,
    index: &mut map::cache::Index,
) -> Result<Verdict, Reason> {
    segment::clamp(frame)?;
    let class = cache::classify_at_container(frame);
    let (sender, full) = (&mut slots.sender, &mut slots.full_path);
    cache::lookup_or_decide(
        frame,
        class,
        &mut slots.cache,
        index,
        |frame, miss, hints, verdict| {
            let sender = sender.zeroed();
            full_path(frame, miss, (sender, full), hints, verdict)?;
            mark_borrowed(frame, sender, hints, verdict);
            Ok(())
        },
    )
}

/// Tells the rules of a receiver on this node. The flow cache would lose the mark.
#[inline(never)]
fn mark_borrowed(frame: &mut TcFrame, sender: &Sender, hints: &mut Hints, verdict: &Verdict) {
    barrier();
    if sender.is_borrowing && verdict.delivery == Delivery::ThroughHostEnd {
        frame.0.set_mark(MARK_BORROWED);
        hints.is_uncacheable = true;
    }
}

/// Decides about a packet that the flow cache has no entry for.
#[inline(always)]
fn full_path(
    frame: &mut TcFrame,
    miss: Option<&Miss>,
    (sender, slots): (&mut Sender, &mut FullPath),
    hints: &mut Hints,
    verdict: &mut Verdict,
) -> Result<(), Reason> {
    let interface = map::interface::get(frame.0.ifindex()).ok_or(Reason::UnknownInterface)?;
    if let Some(Miss { headers, .. }) = miss
        && let Some(port) = mesh::host::track_reply(interface, headers)
    {
        let slot = &mut slots.transport;
        return outlined_into(verdict, || {
            mesh::host::send_reply(frame, headers, port, slot, hints)
        });
    }
    // Read before the packet is admitted: if the kernel gives the entry to another endpoint meanwhile, that endpoint's
    // addresses do not admit the packet.
    sender.vni = interface.vni;
    sender.protection = Protection::from_flag(interface.flags & INTERFACE_ENCRYPTED != 0);
    barrier();
    let policy = &mut slots.policy;
    if !outlined(false, || {
        apply_policy(frame, interface, sender, policy, hints)
    })? {
        *verdict = Verdict::uncounted(frame.0.ifindex());
        return Ok(());
    }
    if !admission::is_checked(interface) {
        check_other_sources(frame, interface, sender, &mut slots.sources)?;
    }
    let step = slots.step.set(Step::Outside);
    classify(frame, interface, sender, step)?;

    // The verifier checks the way to a peer once, because both steps that lead there use one slot.
    let outgoing = match step {
        Step::Service(_) | Step::Outside => {
            let slots = (&mut slots.parsed, &mut slots.nat);
            with_nat(frame, interface, sender, step, slots, hints, verdict)?
        }
        Step::Remote(found) => {
            let outgoing = slots.nat.outgoing.set(*found);
            stamp::outgoing(frame, outgoing, sender, 0);
            Some(&*outgoing)
        }
        Step::Done(decided) => {
            copy(decided, verdict);
            None
        }
        Step::ToClient(decided) => {
            copy(decided, verdict);
            let slots = (&mut slots.parsed, &mut slots.nat);
            return service::reply::to_client(frame, sender.vni, slots, hints, verdict);
        }
        Step::RemoteNextHop(peer) => {
            return outlined_into(verdict, || next_hop::packet_to_node(frame, sender, *peer));
        }
        Step::Advertisement => return outlined_into(verdict, || to_asker(frame, sender)),
        Step::Solicitation(_) | Step::Group(_) => {
            return to_group(frame, sender, step, &mut slots.fanout, verdict);
        }
    };
    outgoing.map_or(Ok(()), |outgoing| {
        lane::send::to_peer(frame, outgoing, &mut slots.lane, hints, verdict)
    })
}

/// Sends a frame to the listeners of a group. A solicitation is answered instead if its target is known.
#[inline(always)]
fn to_group(
    frame: &mut TcFrame,
    sender: &Sender,
    step: &Step,
    slot: &mut Slot<Fanout>,
    verdict: &mut Verdict,
) -> Result<(), Reason> {
    let fanout = slot.set(Fanout::new(sender.vni, GROUP_UNCHECKED));
    if let Step::Solicitation(target) = step {
        let mac = neighbour::mac_of(sender.vni, target);
        if mac != 0 {
            let walk = respond::neighbour::<0>(frame, target, mac_bytes(mac))?;
            *verdict = respond::back(frame, walk);
            return Ok(());
        }
    } else if let Step::Group(address) = step {
        *fanout = Fanout::new(sender.vni, *address);
    }
    outlined_into(verdict, || group::from_container(frame, fanout, sender))
}

/// Applies the container's rules, and tracks connections without NAT. False if the packet is to be refused: it is marked then,
/// and `to_container` turns it into the refusal.
#[inline(always)]
fn apply_policy(
    frame: &mut TcFrame,
    interface: &Interface,
    sender: &mut Sender,
    slots: &mut policy::Slots,
    hints: &mut Hints,
) -> Result<bool, Reason> {
    let has_policy = interface.flags & INTERFACE_POLICY != 0;
    sender.has_policy = has_policy;
    hints.tracking.vni = sender.vni;
    hints.tracking.needs = (u32::from(has_policy) * SENDER_RULES)
        | (u32::from(is_balanced(interface)) * BALANCED_SENDER);
    barrier();
    if hints.tracking.needs == 0 {
        return Ok(true);
    }
    if frame.0.mark() == MARK_REFUSAL {
        frame.0.set_mark(0);
        hints.scope = Scope::Flow;
        return Ok(true);
    }
    pull_headers(frame)?;
    let mark = match policy::egress(frame, interface, sender, slots, hints) {
        Ok(PolicyVerdict::Pass) => return Ok(true),
        // Without rules, a packet that cannot be parsed only has no connection.
        Err(_) if hints.tracking.needs & SENDER_RULES == 0 => return Ok(true),
        Ok(PolicyVerdict::Refuse) => MARK_FORBIDDEN,
        Ok(PolicyVerdict::TableFull) => MARK_NO_ROOM,
        Ok(PolicyVerdict::Drop) => return Err(Reason::Forbidden),
        Ok(PolicyVerdict::Pending) => return Err(Reason::RulesPending),
        Err(reason) => return Err(reason),
    };
    frame.0.set_mark(mark);
    Ok(false)
}

/// Whether the endpoint's network has virtual IPs whose packets get NAT.
#[inline(never)]
fn is_balanced(interface: &Interface) -> bool {
    let own = if interface.ipv4.is_unspecified() {
        &interface.ipv6
    } else {
        &interface.ipv4
    };
    map::config::packet_lb() != 0
        && map::endpoint::get(&EndpointKey::new(interface.vni, *own))
            .is_some_and(|endpoint| endpoint.flags & ENDPOINT_REVERSE_NAT != 0)
}

#[inline(never)]
fn check_other_sources(
    frame: &mut TcFrame,
    interface: &Interface,
    sender: &mut Sender,
    slot: &mut Slot<Sources>,
) -> Result<(), Reason> {
    pull_headers(frame)?;
    let found = sources::read(frame, slot)?;
    sender.is_borrowing = sources::is_borrowed(found, frame, interface);
    sources::check_endpoint(frame, found, interface)
}

#[inline(always)]
fn pull_headers(frame: &mut TcFrame) -> Result<(), Reason> {
    if !frame.0.remove_priority_tag() {
        return Err(Reason::UnsupportedProtocol);
    }
    frame.0.pull(HEADERS_V4);
    if frame.header::<Ethernet>(0)?.ethertype == ETHERTYPE_IPV6 {
        frame.0.pull(HEADERS_V6);
    }
    Ok(())
}

/// Checks the frame's sources, and sets `step`. Not inlined, so that its stack is free again for that step.
#[inline(never)]
fn classify(
    frame: &mut TcFrame,
    interface: &Interface,
    sender: &Sender,
    step: &mut Step,
) -> Result<(), Reason> {
    barrier();
    frame.0.unmark();
    pull_headers(frame)?;
    match admission::admit(frame, interface)? {
        Admitted::Packet(packet)
            if switch::receiver::<_, 0>(frame)? == switch::GATEWAY
                && nat::gateway::is_of(interface, &packet.destination) =>
        {
            *step = Step::Outside;
        }
        Admitted::Packet(packet) => return route(frame, sender, &packet, step),
        Admitted::ArpRequest { target } | Admitted::NeighbourSolicitation { target } => {
            *step = Step::Solicitation(target);
        }
        Admitted::Announcement if frame.header::<Ethernet>(0)?.is_multicast() => {
            *step = Step::Group(GROUP_ANNOUNCEMENT);
        }
        Admitted::Announcement => *step = Step::Advertisement,
        Admitted::Group(packet) => {
            group::note_membership(frame, &packet);
            *step = Step::Group(group::of_packet(frame, &packet)?);
        }
    }
    Ok(())
}

/// Looks up the destination of a unicast packet: among this node's endpoints, then the routes, then the virtual IPs.
#[inline(always)]
fn route(
    frame: &mut TcFrame,
    sender: &Sender,
    packet: &Packet,
    step: &mut Step,
) -> Result<(), Reason> {
    let key = EndpointKey::new(sender.vni, packet.destination);
    let mac = switch::receiver::<_, 0>(frame)?;
    if sender.needs_port_remap {
        *step = Step::Service(service::frontend(map::service::vip(&key), key.vni));
        return Ok(());
    }
    if let Some(endpoint) = map::endpoint::get(&key) {
        if mac == mac_number(&endpoint.mac) || !to_next_hop(frame, &key, mac, false, step)? {
            let verdict = deliver::into_container(frame, &endpoint, Walk::Local)?;
            *step = if endpoint.flags & ENDPOINT_REVERSE_NAT == 0 {
                Step::Done(verdict)
            } else {
                Step::ToClient(verdict)
            };
        }
        return Ok(());
    }
    let route = match map::route::get(&key) {
        Some(route) if route.peer != NOBODY => route,
        unused => return without_route(frame, &key, mac, unused.is_none(), step),
    };
    let remote = neighbour::remote_mac(route, &packet.destination);
    if mac != remote && to_next_hop(frame, &key, mac, false, step)? {
        return Ok(());
    }
    *step = Step::Remote(Outgoing {
        packet: *packet,
        mac: remote,
        sender: 0,
        tunnel: Tunnel::of(sender),
        peer: route.peer,
        walk: Walk::Encapsulated,
    });
    Ok(())
}

/// Sets `step` for a destination that no endpoint has.
#[inline(always)]
fn without_route(
    frame: &TcFrame,
    key: &EndpointKey,
    mac: u64,
    is_outside: bool,
    step: &mut Step,
) -> Result<(), Reason> {
    if to_next_hop(frame, key, mac, is_outside, step)? {
        return Ok(());
    }
    match map::service::vip(key).filter(|_| map::config::packet_lb() != 0) {
        Some(vip) => *step = Step::Service(service::frontend(Some(vip), key.vni)),
        None if is_outside => *step = Step::Outside,
        None => return Err(Reason::NoRoute),
    }
    Ok(())
}

/// Sets `step` and returns true if the Ethernet destination `mac` names another endpoint than the IP destination `key`.
#[inline(always)]
fn to_next_hop(
    frame: &TcFrame,
    key: &EndpointKey,
    mac: u64,
    is_outside: bool,
    step: &mut Step,
) -> Result<bool, Reason> {
    let mut station = Station::new_zeroed();
    match next_hop::lookup_next_hop(key, mac, is_outside, &mut station) {
        None => return Ok(false),
        Some(Holder::Local) => {
            *step = Step::ToClient(next_hop::to_endpoint(frame, station.ifindex)?);
        }
        Some(Holder::Remote) => *step = Step::RemoteNextHop(station.peer),
        Some(Holder::Gone | Holder::Unknown) => return Err(Reason::NoNextHop),
    }
    Ok(true)
}

/// Sends an ARP reply or a neighbour advertisement to the endpoint that has asked for it.
#[inline(always)]
fn to_asker(frame: &mut TcFrame, sender: &Sender) -> Result<Verdict, Reason> {
    let mut station = Station::new_zeroed();
    match next_hop::lookup(sender.vni, switch::receiver::<_, 0>(frame)?, &mut station) {
        Holder::Local => next_hop::to_endpoint(frame, station.ifindex),
        Holder::Remote => next_hop::frame_to_node(frame, sender, station.peer),
        Holder::Gone | Holder::Unknown => Err(Reason::NoNextHop),
    }
}

/// Sends a packet to a virtual IP, a reply to the client of a published port, or the container's own packet to the outside.
#[inline(always)]
fn with_nat<'a>(
    frame: &mut TcFrame,
    interface: &Interface,
    sender: &Sender,
    step: &Step,
    (parsed, nat): (&mut Slot<Parsed>, &'a mut nat::Slots),
    hints: &mut Hints,
    verdict: &mut Verdict,
) -> Result<Option<&'a Outgoing>, Reason> {
    let parsed = parse::packet(frame, sender.vni, parsed);
    barrier();
    if let Step::Service(frontend) = step {
        let request = Request {
            interface,
            sender,
            frontend,
            parsed: match parsed {
                Err(Reason::ExtensionHeaders) => Err(Reason::Untranslatable),
                other => other,
            }?,
        };
        return service::to_task(frame, &request, nat, hints, verdict);
    }
    let parsed = parsed?;
    if !mesh::reply::send(frame, sender, parsed, nat, hints, verdict)? {
        outlined_into(verdict, || outside::send(frame, interface, parsed, hints))?;
    }
    Ok(None)
}
