//! Everything that a container sends: TC ingress of the host end of its veth pair, or the far end of its netkit pair.

use overlay_common::{
    address::derived_mac,
    endpoint::{ENDPOINT_BALANCED, EndpointKey},
    interface::{INTERFACE_ENCRYPTED, INTERFACE_POLICY, Interface},
    marks::{MARK_FORBIDDEN, MARK_NO_ROOM, MARK_REFUSAL},
    reason::Reason,
    route::NOBODY,
    switch::{GROUP_ANNOUNCEMENT, GROUP_UNCHECKED, mac_bytes, mac_number},
    walk::Walk,
};
use overlay_ebpf::{
    arrival::{
        admission,
        admission::{Admitted, Packet},
        switch,
    },
    decision::{
        cache::{BALANCED_SENDER, SENDER_RULES, Scope},
        next::Next,
        protection::Protection,
        verdict::Verdict,
    },
    packet::header::{ETHERTYPE_IPV6, Ethernet},
};

use crate::{
    map::{
        self,
        work::{Work, barrier},
    },
    program::{
        TcFrame, answer,
        forward::{
            deliver, encapsulate,
            encapsulate::Tunnel,
            group, neighbour, next_hop,
            next_hop::{Holder, Receiver},
            outside, sources,
        },
        mesh,
        outlined::{outlined, outlined_verdict},
        policy,
        policy::Ruling,
        service,
        service::Balanced,
    },
};

/// Ethernet, IPv4 and TCP without options: what the kernel keeps together at the start of a packet.
const HEADERS_V4: u32 = 54;
/// Ethernet, IPv6 and a neighbour solicitation.
const HEADERS_V6: u32 = 78;

/// The result of the lookup in the network's endpoints and routes.
struct Direct {
    /// The verdict, if it is final.
    verdict: Verdict,
    destination: Destination,
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum Destination {
    /// An endpoint; the verdict is final.
    Endpoint,
    /// An endpoint that uses services, so that the packet may be a task's answer.
    ServiceClient,
    /// A next hop on this node, behind `work.device`.
    LocalNextHop,
    /// A next hop on the node `work.peer`.
    RemoteNextHop,
    /// Whoever has the address `work.partner`, for which the frame asks.
    Neighbour,
    /// Whoever has asked for the address that the frame announces.
    Asker,
    /// The listeners of `work.listener.group`.
    Group,
    /// No endpoint: a service, an unused address, or an address outside of the network.
    Other,
}

/// Decides about a packet from a container.
#[inline(always)]
pub(crate) fn decide(frame: &mut TcFrame) -> Result<Verdict, Reason> {
    let mut direct = Direct {
        verdict: Verdict::PASS,
        destination: Destination::Endpoint,
    };
    let interface = map::interface::get(frame.0.ifindex()).ok_or(Reason::UnknownInterface)?;
    if mesh::host::is_answer(interface, map::work::current()?) {
        return outlined_verdict(frame, map::work::current()?, mesh::host::send_answer);
    }
    let mut is_refused = false;
    track(frame, interface, &mut is_refused)?;
    if is_refused {
        return Ok(Verdict::uncounted(frame.0.ifindex()));
    }
    if !admission::is_checked(interface) {
        check_other_sources(frame, interface)?;
    }
    forward_directly(frame, interface, &mut direct)?;
    if direct.destination == Destination::Endpoint {
        return Ok(direct.verdict);
    }
    let interface = map::interface::get(frame.0.ifindex()).ok_or(Reason::UnknownInterface)?;
    let work = map::work::get(interface.vni, protection(interface))?;
    match direct.destination {
        Destination::ServiceClient | Destination::LocalNextHop => {
            to_client(frame, work, direct.destination)
        }
        Destination::RemoteNextHop => outlined_verdict(frame, work, |frame, work| {
            next_hop::to_node(frame, work, true)
        }),
        Destination::Neighbour | Destination::Group => {
            if direct.destination == Destination::Neighbour {
                if outlined(frame, work, false, answer_for_neighbour)? {
                    return Ok(work.verdict);
                }
                work.listener.group = GROUP_UNCHECKED;
            }
            outlined_verdict(frame, work, group::from_container)
        }
        Destination::Asker => outlined_verdict(frame, work, to_asker),
        Destination::Endpoint | Destination::Other => forward_elsewhere(frame, interface, work),
    }
}

/// Applies the sender's rules, and finds the packet's connection if it may have one. Marks a packet that `to_container` has
/// to refuse.
#[inline(never)]
fn track(frame: &mut TcFrame, interface: &Interface, is_refused: &mut bool) -> Result<(), Reason> {
    let work = map::work::current()?;
    (work.session, work.is_displaced) = (0, false);
    let has_policy = interface.flags & INTERFACE_POLICY != 0;
    work.tracking.vni = interface.vni;
    work.tracking.needs = (u32::from(has_policy) * SENDER_RULES)
        | (u32::from(is_balanced(interface)) * BALANCED_SENDER);
    barrier();
    if work.tracking.needs == 0 {
        return Ok(());
    }
    if frame.0.mark() == MARK_REFUSAL {
        frame.0.set_mark(0);
        work.scope = Scope::Flow;
        return Ok(());
    }
    pull_headers(frame)?;
    let ruling = policy::apply(frame, interface, work, false);
    // Without rules, a packet that cannot be read has no connection.
    if ruling.is_err() && work.tracking.needs & SENDER_RULES == 0 {
        return Ok(());
    }
    match ruling? {
        Ruling::Pass => {}
        ruling @ (Ruling::Refuse | Ruling::NoRoom) => {
            frame.0.set_mark(if ruling == Ruling::Refuse {
                MARK_FORBIDDEN
            } else {
                MARK_NO_ROOM
            });
            (work.is_cacheable, *is_refused) = (false, true);
        }
        Ruling::Drop => return Err(Reason::Forbidden),
        Ruling::Wait => return Err(Reason::RulesPending),
    }
    Ok(())
}

/// Whether the endpoint's network has services whose packets are translated.
#[inline(never)]
fn is_balanced(interface: &Interface) -> bool {
    let own = if interface.ipv4.is_unspecified() {
        &interface.ipv6
    } else {
        &interface.ipv4
    };
    map::config::packet_lb() != 0
        && map::endpoint::get(&EndpointKey::new(interface.vni, *own))
            .is_some_and(|it| it.flags & ENDPOINT_BALANCED != 0)
}

#[inline(never)]
fn check_other_sources(frame: &mut TcFrame, interface: &Interface) -> Result<(), Reason> {
    pull_headers(frame)?;
    sources::check_endpoint(
        frame,
        interface,
        map::work::get(interface.vni, protection(interface))?,
    )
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

// Not inlined, so that its stack is free again for the rest.
#[inline(never)]
fn forward_directly(
    frame: &mut TcFrame,
    interface: &Interface,
    direct: &mut Direct,
) -> Result<(), Reason> {
    // Read before the packet is admitted: if the entry is given to another endpoint meanwhile, that endpoint's addresses
    // do not admit it.
    let network = (interface.vni, protection(interface));
    barrier();
    frame.0.unmark();
    pull_headers(frame)?;

    let group = match admission::admit(frame, interface)? {
        Admitted::Packet(packet) => {
            direct.verdict = forward(frame, network, &packet, &mut direct.destination)?;
            return Ok(());
        }
        Admitted::ArpRequest { target } | Admitted::NeighbourSolicitation { target } => {
            map::work::current()?.partner = target;
            direct.destination = Destination::Neighbour;
            return Ok(());
        }
        Admitted::Announcement if !frame.header::<Ethernet>(0)?.is_multicast() => {
            direct.destination = Destination::Asker;
            return Ok(());
        }
        Admitted::Announcement => GROUP_ANNOUNCEMENT,
        Admitted::Group(packet) => {
            group::note_membership(frame, &packet);
            group::of_packet(frame, &packet)?
        }
    };
    map::work::current()?.listener.group = group;
    direct.destination = Destination::Group;
    Ok(())
}

#[inline(always)]
fn forward(
    frame: &mut TcFrame,
    (vni, protection): (u32, Protection),
    packet: &Packet,
    destination: &mut Destination,
) -> Result<Verdict, Reason> {
    let key = EndpointKey::new(vni, packet.destination);
    let mac = switch::receiver::<_, 0>(frame)?;
    let keep = |is_outside| {
        let work = map::work::get(vni, protection)?;
        (work.packet, work.is_outside) = (*packet, is_outside);
        Ok(work)
    };
    if map::work::current()?.is_displaced {
        *destination = Destination::Other;
        keep(false)?;
        return Ok(Verdict::PASS);
    }
    if let Some(endpoint) = map::endpoint::get(&key) {
        if mac != mac_number(&endpoint.mac) && has_next_hop(mac, keep(false)?, destination)? {
            return Ok(Verdict::PASS);
        }
        if endpoint.flags & ENDPOINT_BALANCED != 0 {
            *destination = Destination::ServiceClient;
            keep(false)?;
            return Ok(Verdict::PASS);
        }
        return deliver::into_container(frame, endpoint, Walk::Local);
    }
    let route = match map::route::get(&key) {
        Some(route) if route.peer != NOBODY => route,
        other => {
            *destination = Destination::Other;
            has_next_hop(mac, keep(other.is_none())?, destination)?;
            return Ok(Verdict::PASS);
        }
    };
    let remote = neighbour::remote_mac(route, &packet.destination);
    if mac != remote && has_next_hop(mac, keep(false)?, destination)? {
        return Ok(Verdict::PASS);
    }
    let peer = map::peer::get(route.peer).ok_or(Reason::NoPeer)?;
    let receiver = (mac_bytes(remote), Walk::Encapsulated);
    encapsulate::to_peer(frame, Tunnel { vni, protection }, packet, receiver, peer)
}

/// Whether the packet in `work` names another endpoint than that of its IP destination. Sets `destination` if so.
#[inline(always)]
fn has_next_hop(mac: u64, work: &mut Work, destination: &mut Destination) -> Result<bool, Reason> {
    *destination = match next_hop::receiver(mac, work) {
        Receiver::Destination => return Ok(false),
        Receiver::Local => Destination::LocalNextHop,
        Receiver::Remote => Destination::RemoteNextHop,
        Receiver::Nobody => return Err(Reason::NoNextHop),
    };
    Ok(true)
}

/// Answers an ARP request or a neighbour solicitation, and puts the verdict into `work`. `false`: no table has the address.
#[inline(always)]
fn answer_for_neighbour(frame: &mut TcFrame, work: &mut Work) -> Result<bool, Reason> {
    let target = work.partner;
    let mac = neighbour::mac_of(&target, work);
    if mac == 0 {
        return Ok(false);
    }
    work.verdict = if frame.header::<Ethernet>(0)?.ethertype == ETHERTYPE_IPV6 {
        answer::neighbour_to_container(frame, target, mac_bytes(mac))?
    } else {
        answer::arp_to_container(frame, mac_bytes(mac))?
    };
    Ok(true)
}

/// An ARP reply or a neighbour advertisement for one endpoint.
#[inline(always)]
fn to_asker(frame: &mut TcFrame, work: &mut Work) -> Result<Verdict, Reason> {
    match next_hop::holder(switch::receiver::<_, 0>(frame)?, work) {
        Holder::Local => next_hop::to_endpoint(frame, work),
        Holder::Remote => next_hop::to_node(frame, work, false),
        Holder::Gone | Holder::Unknown => Err(Reason::NoNextHop),
    }
}

/// Whether a container's packets must be encrypted between nodes.
#[inline(always)]
fn protection(interface: &Interface) -> Protection {
    Protection::from_flag(interface.flags & INTERFACE_ENCRYPTED != 0)
}

/// A packet for an endpoint of this node that may be a task's answer.
#[inline(always)]
fn to_client(
    frame: &mut TcFrame,
    work: &mut Work,
    destination: Destination,
) -> Result<Verdict, Reason> {
    let walk = if service::restore(frame, work)? {
        Walk::BalancedAnswer
    } else {
        Walk::Local
    };
    if destination == Destination::LocalNextHop {
        return next_hop::to_endpoint(frame, work);
    }
    let key = EndpointKey::new(work.vni, work.packet.destination);
    let endpoint = map::endpoint::get(&key).ok_or(Reason::NoEndpoint)?;
    deliver::into_container(frame, endpoint, walk)
}

/// A packet for an address that no endpoint and no route has: for a service, or for the outside. `work` has the
/// packet.
#[inline(always)]
fn forward_elsewhere(
    frame: &mut TcFrame,
    interface: &Interface,
    work: &mut Work,
) -> Result<Verdict, Reason> {
    let mut balanced = Balanced::NotAVip;
    if map::config::packet_lb() != 0 {
        balanced = service::balance(frame, work)?;
    }
    if balanced == Balanced::Error {
        balanced = service::report_to_task(frame, work)?;
    }
    if balanced == Balanced::Refused {
        balanced = service::refuse(frame, work)?;
    }
    match balanced {
        Balanced::NotAVip | Balanced::Error if work.is_outside => {
            to_outside(frame, interface, work)
        }
        Balanced::NotAVip | Balanced::Error | Balanced::Refused => Err(Reason::NoRoute),
        Balanced::Answered(walk) => {
            frame.0.set_mark(MARK_REFUSAL);
            Ok(answer::back(frame, walk))
        }
        Balanced::Unordered => outside::reassemble(frame, interface, work),
        Balanced::ToLocalTask => outlined_verdict(frame, work, to_local_task),
        Balanced::ToRemoteTask => outlined_verdict(frame, work, to_remote_task),
    }
}

/// A balanced packet for a task of this node.
#[inline(always)]
fn to_local_task(frame: &mut TcFrame, work: &mut Work) -> Result<Verdict, Reason> {
    let key = EndpointKey::new(work.vni, work.packet.destination);
    let endpoint = map::endpoint::get(&key).ok_or(Reason::NoEndpoint)?;
    deliver::into_container(frame, endpoint, Walk::Balanced)
}

/// A balanced packet for a task of another node.
#[inline(always)]
fn to_remote_task(frame: &mut TcFrame, work: &mut Work) -> Result<Verdict, Reason> {
    let peer = map::peer::get(work.peer).ok_or(Reason::NoPeer)?;
    let receiver = (derived_mac(&work.packet.destination), Walk::Balanced);
    let tunnel = Tunnel {
        vni: work.vni,
        protection: work.protection,
    };
    encapsulate::to_peer(frame, tunnel, &work.packet, receiver, peer)
}

/// A packet for an address outside the network: a task's answer to an outside client, or a container's own traffic.
#[inline(always)]
fn to_outside(
    frame: &mut TcFrame,
    interface: &Interface,
    work: &mut Work,
) -> Result<Verdict, Reason> {
    let mut next = mesh::answer::decide(frame, work)?;
    if next == Next::Error {
        next = mesh::answer::report(frame, work)?;
    }
    if next == Next::NotOurs || next == Next::Error {
        return outside::leave(frame, interface, work);
    }
    work.scope = Scope::Flow;
    mesh::carry_out(frame, work, next, Reason::NoRoute)
}
