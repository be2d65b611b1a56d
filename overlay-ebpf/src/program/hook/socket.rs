//! The socket load balancer: replaces the addresses of services by those of tasks in system calls, and restores them
//! when a process asks for its peer. It also gives replies to the clients of published ports their [source](crate::program::mesh::stray).

use aya_ebpf::programs::SockContext;
use overlay_common::{
    address::Address,
    endpoint::EndpointKey,
    flow::FlowKey,
    marks::RESERVATION_MARK,
    node::{ENGINE_DNS, FALLBACK_DNS_PORT, LOOPBACK_DNS_PORT},
    reason::Reason,
    reply::{ReplyKey, ReplyPath},
    service::{Backend, Port, PortKey, Ring, Vip},
    socket::{
        NAMESPACE_DOCKER, NAMESPACE_HOST, Namespace, OriginalDestination, OriginalDestinationKey,
    },
    walk::Walk,
};
use overlay_ebpf::{
    decision::socket::{
        Decision, Families, Redirect, Request, Tables, decide, hash_of, is_reserved, is_same,
        to_dns,
    },
    packet::header::PROTOCOL_UDP,
};

use crate::{
    context::{self, ADDRESS_IN_USE, ALLOW, Allowed, CONNECTION_REFUSED, REFUSE, Sock},
    map::{self, config, counter},
    program::{
        count::traffic::{Outcome, count_outcome},
        forward::neighbour,
        mesh::stray::Search,
    },
};

/// `connect`: one choice for as long as the socket is connected.
#[inline(always)]
pub(crate) fn connect(sock: &mut Sock) -> Allowed {
    let families = if sock.is_v4() {
        Families::V4
    } else {
        Families::Both
    };
    // A connected socket only receives at its source address, so it must get the one that its client reaches. If the container
    // has renamed the interface, the socket keeps the default route's.
    if let Some((path, _)) = find_client(sock) {
        let _is_bound: bool = sock.bind_to_device(&path.name);
    }
    redirect(sock, families, Walk::SocketConnected, |_| context::random())
}

/// `sendmsg` of an unconnected socket: one choice for all its datagrams.
#[inline(always)]
pub(crate) fn send(sock: &mut Sock) -> Allowed {
    let families = if sock.is_v4() {
        Families::V4
    } else {
        Families::V6
    };
    if let Some((_, own)) = find_client(sock) {
        sock.suggest_source(&own);
    }
    redirect(sock, families, Walk::SocketSent, |sock| {
        hash_of(sock.cookie())
    })
}

/// If a UDP socket that is bound to no address answers the client of a published port: the endpoint that the client has reached, and
/// its address.
#[inline(always)]
fn find_client(sock: &Sock) -> Option<(&'static ReplyPath, Address)> {
    if sock.protocol() != PROTOCOL_UDP.into() {
        return None;
    }
    let mut search = Search {
        key: FlowKey {
            source: Address::UNSPECIFIED,
            source_port: sock.wildcard_port()?,
            destination: sock.address(),
            destination_port: sock.port(),
            scope: FlowKey::scope(0, PROTOCOL_UDP),
        },
        container: ReplyKey::of_namespace(sock.namespace()),
    };
    let path = search.find()?;
    Some((path, search.key.source))
}

/// `getpeername` and `recvmsg`: the process sees the address that it asked for, not the real one.
#[inline(always)]
pub(crate) fn restore_address(sock: &mut Sock) -> Allowed {
    // This runs for every datagram on the host; most are not of our namespaces.
    if map::socket::namespace(sock.namespace()).is_some() {
        let key = OriginalDestinationKey::new(sock.cookie(), sock.address(), sock.port());
        if let Some(original) = map::socket::original_destination(&key) {
            sock.set(original.address, original.port);
        }
    }
    ALLOW
}

/// `bind`: no process of the host gets a port of a published range. The agent itself reserves single ports of ranges that
/// are just being replaced.
#[inline(always)]
pub(crate) fn bind(sock: &Sock) -> Allowed {
    let Some(namespace) = map::socket::namespace(sock.namespace()) else {
        return ALLOW;
    };
    let request = Request {
        address: sock.address(),
        port: sock.port(),
        protocol: u8::try_from(sock.protocol()).unwrap_or(0),
        families: Families::Both,
        hash: 0,
        namespace: 0,
    };
    if namespace.flags & NAMESPACE_HOST == 0
        || !is_reserved(&Maps, &request)
        || sock.mark() == RESERVATION_MARK
    {
        return ALLOW;
    }
    // Without an error number, the process gets `EPERM`.
    if config::set_retval() == 0 {
        return REFUSE;
    }
    context::refuse(ADDRESS_IN_USE)
}

/// The end of a socket, which no longer needs what the programs have stored about it.
#[inline(always)]
pub(crate) fn forget(context: &SockContext) -> Allowed {
    map::socket::forget(context::cookie_of(context));
    ALLOW
}

#[inline(always)]
fn redirect(
    sock: &mut Sock,
    families: Families,
    walk: Walk,
    hash: impl FnOnce(&Sock) -> u32,
) -> Allowed {
    let cookie = sock.namespace();
    let Some(namespace) = map::socket::namespace(cookie) else {
        return ALLOW;
    };
    let request = Request {
        address: sock.address(),
        port: sock.port(),
        protocol: u8::try_from(sock.protocol()).unwrap_or(0),
        families,
        hash: hash(sock),
        namespace: cookie,
    };
    let redirect = match decide(&Maps, namespace, &request) {
        Decision::Leave => return ALLOW,
        // Without an error number for the socket, its packets are answered with a reset.
        Decision::Refuse { .. } if config::set_retval() == 0 => return ALLOW,
        Decision::Refuse { service } => {
            counter::count_refused_socket(Reason::SocketRefused);
            count_outcome(service, 0, Outcome::Refused);
            return context::refuse(CONNECTION_REFUSED);
        }
        Decision::Dns => {
            let port = agents_port(sock);
            if port.is_none() {
                // Docker's resolver answers if we have no server.
                if namespace.flags & NAMESPACE_DOCKER != 0 {
                    return ALLOW;
                }
                map::socket::note_dns_wanted(cookie);
            }
            to_dns(port)
        }
        Decision::Redirect(redirect) => redirect,
    };
    if store_original(sock, &request, &redirect) {
        counter::count_socket(redirect.walk.unwrap_or(walk));
        sock.set(redirect.address, redirect.port);
    }
    ALLOW
}

/// Where the agent listens in this container. It opens its TCP socket first. If it has the fallback port, the usual one is
/// somebody else's.
#[inline(always)]
fn agents_port(sock: &Sock) -> Option<u16> {
    if sock.has_udp_server(ENGINE_DNS, FALLBACK_DNS_PORT) {
        return Some(FALLBACK_DNS_PORT);
    }
    sock.has_udp_server(ENGINE_DNS, LOOPBACK_DNS_PORT)
        .then_some(LOOPBACK_DNS_PORT)
}

/// Without the original destination, the process would see an address that it does not know.
#[inline(always)]
fn store_original(sock: &Sock, request: &Request, redirect: &Redirect) -> bool {
    let key = OriginalDestinationKey::new(sock.cookie(), redirect.address, redirect.port);
    let original = OriginalDestination {
        address: request.address,
        backend: redirect.backend,
        port: request.port,
        _reserved: [0; 2],
    };
    let is_known = map::socket::original_destination(&key).is_some_and(|known| {
        is_same(&known.address, &original.address)
            && known.port == original.port
            && known.backend == original.backend
    });
    if is_known {
        return true;
    }
    let is_stored = map::socket::store_original_destination(&key, &original);
    if is_stored && let Some(backend) = map::service::backend(redirect.backend) {
        count_outcome(backend.service, redirect.backend, Outcome::Opened);
    }
    is_stored
}

/// The maps that the decision looks up.
struct Maps;

impl Tables for Maps {
    #[inline(always)]
    fn vip(&self, key: &EndpointKey) -> Option<&Vip> {
        map::service::any_vip(key)
    }

    #[inline(always)]
    fn has_expired(&self, vip: &Vip) -> bool {
        map::service::has_expired(vip)
    }

    #[inline(always)]
    fn port(&self, key: &PortKey) -> Option<&Port> {
        map::service::port(key)
    }

    #[inline(always)]
    fn port_in_range(&self, key: &PortKey) -> Option<&Port> {
        map::service::port_in_range(key)
    }

    #[inline(always)]
    fn is_client(&self, key: &PortKey, client: Address) -> bool {
        map::service::is_client(key, client)
    }

    #[inline(always)]
    fn choose(&self, ring: Ring, hash: u32) -> Option<u32> {
        map::service::choose(ring, hash)
    }

    #[inline(always)]
    fn backend(&self, number: u32) -> Option<&Backend> {
        map::service::backend(number)
    }

    #[inline(always)]
    fn peer(&self, id: u32) -> Option<Address> {
        map::peer::get(id).map(|peer| peer.remote)
    }

    #[inline(always)]
    fn data_path(&self, is_v4: bool) -> Address {
        if is_v4 {
            config::local_ipv4()
        } else {
            config::local_ipv6()
        }
    }

    #[inline(always)]
    fn is_own(&self, address: &Address) -> bool {
        map::transit::is_own(address)
    }

    #[inline(always)]
    fn balances_packets(&self) -> bool {
        config::packet_lb() != 0
    }

    #[inline(always)]
    fn balances_containers(&self) -> bool {
        config::container_sockets() != 0
    }

    #[inline(always)]
    fn has_gateway(&self) -> bool {
        map::node::get().is_some_and(|node| node.gateway_far != 0)
    }

    #[inline(never)]
    fn is_for_gateway(&self, namespace: &Namespace, request: &Request) -> bool {
        map::service::may_be_published(request.port)
            && (namespace.vnis.iter())
                .any(|vni| *vni != 0 && neighbour::is_gateway(*vni, &request.address))
    }
}
