//! The decisions of the socket load balancer: to which task a socket is redirected if it asks for a service. It is
//! decided once, so that packets need no translation.

#[cfg(test)]
mod tests;

use overlay_common::{
    address::Address,
    endpoint::EndpointKey,
    flow::FRONT_IPV6,
    node::{self, DNS_IPV4, DNS_IPV6, DNS_PORT},
    service::{
        Backend, EVERY_IPV4, EVERY_IPV6, PORT_BY_CLIENT, PORT_HOST, PORT_OF_DOCKER,
        PORT_REMOTE_TASKS, PORT_RESTRICTED, Port, PortKey, Ring, VIP_BY_CLIENT, Vip, client_hash,
        wildcard_for,
    },
    socket::{NAMESPACE_HOST, NAMESPACE_NETWORKS, Namespace},
    walk::Walk,
};

const TCP: u8 = 6;
const UDP: u8 = 17;

const ENGINE_DNS: Address = Address::from_v4(node::ENGINE_DNS);
/// The addresses of this node's DNS server.
const NODE_DNS: Address = Address::from_v4(DNS_IPV4);
const NODE_DNS_V6: Address = Address::from_v6(DNS_IPV6);

const LOOPBACK_V6: Address = Address::from_v6([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);

/// The tables that the decisions look up.
pub trait Tables {
    /// The service behind a virtual address.
    fn vip(&self, key: &EndpointKey) -> Option<&Vip>;
    /// Whether such an entry no longer counts.
    fn has_expired(&self, vip: &Vip) -> bool;
    /// The service at a published port.
    fn port(&self, key: &PortKey) -> Option<&Port>;
    /// The service at a port of a published range.
    fn port_in_range(&self, key: &PortKey) -> Option<&Port>;
    /// Whether a client may use a published port that is not open to all.
    fn is_client(&self, key: &PortKey, client: Address) -> bool;
    /// The number of the backend that a hash chooses.
    fn choose(&self, ring: Ring, hash: u32) -> Option<u32>;
    /// The backend with this number.
    fn backend(&self, number: u32) -> Option<&Backend>;
    /// The underlay address of a peer.
    fn peer(&self, id: u32) -> Option<Address>;
    /// This node's data-path address in a family; `::` if it has none.
    fn data_path(&self, is_v4: bool) -> Address;
    /// Whether this node has the address.
    fn is_own(&self, address: &Address) -> bool;
    /// Whether packets to virtual addresses are balanced, too.
    fn balances_packets(&self) -> bool;
    /// Whether containers' sockets are redirected from virtual addresses. Their firewalls and sidecars then see the
    /// task's address.
    fn balances_containers(&self) -> bool;

    /// Whether containers can reach the node's own addresses through the gateway.
    fn has_gateway(&self) -> bool;
    /// Whether the request may be for a published port at the gateway of one of these networks.
    fn is_for_gateway(&self, namespace: &Namespace, request: &Request) -> bool;
}

/// The destination that a process asked for.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    pub address: Address,
    /// The port, in network byte order.
    pub port: [u8; 2],
    pub protocol: u8,
    /// The families to which the socket can be redirected.
    pub families: Families,
    /// Chooses the backend.
    pub hash: u32,
    /// The cookie of the socket's network namespace.
    pub namespace: u64,
}

/// Which address families a system call on a socket takes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Families {
    /// IPv4 only.
    // Not 0: only some verifiers remember a zero on the stack, and tests compare which branches they keep.
    V4 = 1,
    /// IPv6 only: a datagram's address must not become an IPv4-mapped one.
    V6,
    /// IPv6, and IPv4 as IPv4-mapped addresses.
    Both,
}

/// What happens to a socket.
#[must_use]
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Decision {
    /// Nothing: its destination is no service, or its packets are balanced.
    Leave,
    /// It asks 127.0.0.11 for names; see [`to_dns`].
    Dns,
    /// It is refused: the service has no backend.
    Refuse {
        service: u32,
    },
    Redirect(Redirect),
}

/// The new destination of a socket.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Redirect {
    pub address: Address,
    /// The port, in network byte order.
    pub port: [u8; 2],
    /// Key into `BACKEND`, or 0.
    pub backend: u32,
    /// How it is counted, if not by the system call.
    pub walk: Option<Walk>,
}

/// Decides about a socket of a namespace that has networks of ours, or is the host's.
#[inline(always)]
pub fn decide(tables: &impl Tables, namespace: &Namespace, request: &Request) -> Decision {
    if request.protocol != TCP && request.protocol != UDP {
        return Decision::Leave;
    }
    // A port may be published at every address of the node, but never where the node serves DNS.
    if is_same(&request.address, &NODE_DNS) || is_same(&request.address, &NODE_DNS_V6) {
        return Decision::Leave;
    }
    if namespace.flags & NAMESPACE_HOST != 0 {
        return host(tables, request);
    }
    if is_same(&request.address, &ENGINE_DNS) {
        return dns(tables, request);
    }
    container(tables, namespace, request)
}

/// The same number for all datagrams of a socket, so that they go to one backend while its service
/// stays as it is.
#[inline(always)]
pub fn hash_of(cookie: u64) -> u32 {
    // The finalizer of MurmurHash3 (public domain): cookies are counted up, ring slots are remainders.
    let mut hash = (cookie ^ (cookie >> 32)) as u32;
    hash = (hash ^ (hash >> 16)).wrapping_mul(0x85eb_ca6b);
    hash = (hash ^ (hash >> 13)).wrapping_mul(0xc2b2_ae35);
    hash ^ (hash >> 16)
}

#[inline(always)]
fn dns(tables: &impl Tables, request: &Request) -> Decision {
    if request.port != DNS_PORT || !tables.has_gateway() {
        return Decision::Leave;
    }
    Decision::Dns
}

/// Queries stay on the container's loopback device if the agent listens there. Otherwise they leave the container, if its
/// firewall and routes let them.
#[inline(always)]
pub fn to_dns(port_inside: Option<u16>) -> Redirect {
    let (address, port) = if let Some(port) = port_inside {
        (ENGINE_DNS, port.to_be_bytes())
    } else {
        (NODE_DNS, DNS_PORT)
    };
    Redirect {
        address,
        port,
        backend: 0,
        walk: Some(Walk::SocketDns),
    }
}

#[inline(always)]
fn container(tables: &impl Tables, namespace: &Namespace, request: &Request) -> Decision {
    for at in 0..NAMESPACE_NETWORKS {
        if at >= namespace.count as usize || !tables.balances_containers() {
            break;
        }
        let key = EndpointKey::new(namespace.vnis[at], request.address);
        if let Some(vip) = tables.vip(&key) {
            if tables.has_expired(vip) {
                return Decision::Leave;
            }
            return to_backend(tables, vip, request);
        }
    }
    if is_loopback(&request.address)
        || !tables.is_own(&request.address) && !tables.is_for_gateway(namespace, request)
    {
        return Decision::Leave;
    }
    match published(tables, request) {
        // Its packets are dropped where they reach the port.
        Some(published) if !is_allowed(tables, published, request) => Decision::Leave,
        Some(published) => to_published(tables, namespace, published, request),
        None => Decision::Leave,
    }
}

/// A container that connects to a published port of its own node. If it shares a network with the tasks, it is redirected to one
/// of them, so that their policy sees the container. If not, its packets are balanced like those of a client from outside.
#[inline(always)]
fn to_published(
    tables: &impl Tables,
    namespace: &Namespace,
    published: &Port,
    request: &Request,
) -> Decision {
    let mut number = match choose_at_port(tables, published, request) {
        Ok(number) => number,
        Err(decision) => return decision,
    };
    for _ in 0..NAMESPACE_NETWORKS {
        let Some(backend) = tables.backend(number) else {
            break;
        };
        if is_in(namespace, backend.vni) {
            return Decision::Redirect(Redirect {
                address: backend.address,
                port: published.target_of(request.port),
                backend: number,
                walk: Some(Walk::SocketPublished),
            });
        }
        number = backend.next;
    }
    to_own_node(tables, published, request)
}

/// Containers of several nodes have the same transit address, and may all connect to their gateway or to 172.17.0.1. Only the
/// node's own address as the destination lets the task's node tell their connections apart. If all tasks are on this node, the
/// destination stays, and an `allow-to` that names it matches.
#[inline(always)]
fn to_own_node(tables: &impl Tables, published: &Port, request: &Request) -> Decision {
    let address = tables.data_path(request.address.is_v4());
    if published.flags & PORT_REMOTE_TASKS == 0
        || address.is_unspecified()
        || is_same(&address, &request.address)
        || !is_at_every_address(tables, request)
        || published.flags & PORT_RESTRICTED != 0 && !admits(tables, published, request, &address)
    {
        return Decision::Leave;
    }
    to_node(address, request)
}

#[inline(always)]
fn to_node(address: Address, request: &Request) -> Decision {
    Decision::Redirect(Redirect {
        address,
        port: request.port,
        backend: 0,
        walk: Some(Walk::SocketPublished),
    })
}

/// The number of a backend of a published port, or else what happens to the socket.
#[inline(always)]
fn choose_at_port(
    tables: &impl Tables,
    published: &Port,
    request: &Request,
) -> Result<u32, Decision> {
    let ring = if published.flags & PORT_HOST != 0 {
        published.here
    } else {
        published.everywhere
    };
    // A UDP socket may outlast the time without a task.
    if ring.size == 0 && request.protocol == TCP {
        return Err(Decision::Refuse {
            service: published.service,
        });
    }
    let hash = port_hash(tables, published, request);
    tables.choose(ring, hash).ok_or(Decision::Leave)
}

/// The hash that chooses the backend of a published port. The client is this node, as other nodes see it.
#[inline(always)]
fn port_hash(tables: &impl Tables, published: &Port, request: &Request) -> u32 {
    if published.flags & PORT_BY_CLIENT == 0 {
        return request.hash;
    }
    client_hash(&tables.data_path(request.address.is_v4()))
}

/// For a host without a gateway. The task's node may choose another task, so the socket does not end with this one.
#[inline(always)]
fn to_node_of_task(tables: &impl Tables, published: &Port, request: &Request) -> Decision {
    let number = match choose_at_port(tables, published, request) {
        Ok(number) => number,
        Err(decision) => return decision,
    };
    if let Some(backend) = tables.backend(number)
        && backend.peer != 0
        && is_at_every_address(tables, request)
        && let Some(address) = tables.peer(backend.peer)
        && request.families.includes(&address)
    {
        return to_node(address, request);
    }
    Decision::Leave
}

/// If not, another program may have the port at another address.
#[inline(never)]
fn is_at_every_address(tables: &impl Tables, request: &Request) -> bool {
    let key = PortKey::single(
        wildcard_for(&request.address),
        request.protocol,
        request.port,
    );
    tables.port(&key).is_some() || tables.port_in_range(&key).is_some()
}

#[inline(always)]
fn is_in(namespace: &Namespace, vni: u32) -> bool {
    for at in 0..NAMESPACE_NETWORKS {
        if at >= namespace.count as usize {
            break;
        }
        if namespace.vnis[at] == vni {
            return true;
        }
    }
    false
}

#[inline(always)]
fn to_backend(tables: &impl Tables, vip: &Vip, request: &Request) -> Decision {
    if vip.ring.size == 0 {
        // Datagrams are refused only when they are sent, and a task may start meanwhile.
        let are_packets_refused = request.protocol == UDP && tables.balances_packets();
        return if are_packets_refused {
            Decision::Leave
        } else {
            Decision::Refuse {
                service: vip.service,
            }
        };
    }
    // A socket has no source address yet, but its packets do. If they are not balanced, its namespace is the client.
    let hash = if vip.flags & VIP_BY_CLIENT == 0 {
        request.hash
    } else if tables.balances_packets() {
        return Decision::Leave;
    } else {
        hash_of(request.namespace)
    };
    // A missing entry is just being changed: the packets are balanced instead.
    let Some(number) = tables.choose(vip.ring, hash) else {
        return Decision::Leave;
    };
    let Some(backend) = tables.backend(number) else {
        return Decision::Leave;
    };
    Decision::Redirect(Redirect {
        address: backend.address,
        port: request.port,
        backend: number,
        walk: None,
    })
}

/// The host's rules send its own packets to the gateway, but the kernel routes no reply to `::1`. Without a gateway, only other
/// nodes can serve the host.
#[inline(always)]
fn host(tables: &impl Tables, request: &Request) -> Decision {
    let has_gateway = tables.has_gateway();
    let needs_help = if has_gateway {
        is_same(&request.address, &LOOPBACK_V6) && tables.is_own(&NODE_DNS_V6)
    } else {
        is_loopback(&request.address) || tables.is_own(&request.address)
    };
    if !needs_help {
        return Decision::Leave;
    }
    match published(tables, request) {
        None => Decision::Leave,
        Some(_) if has_gateway => to_node(FRONT_IPV6, request),
        Some(published) => to_node_of_task(tables, published, request),
    }
}

/// Whether a container may use a published port of its node. It has the node's data-path address, and the address of the node
/// that it connects to. The check of packets must not admit more: they reach the task as from a client outside.
#[inline(never)]
fn is_allowed(tables: &impl Tables, published: &Port, request: &Request) -> bool {
    if published.flags & PORT_RESTRICTED == 0 {
        return true;
    }
    let mut node = tables.data_path(true);
    if node.is_unspecified() {
        node = tables.data_path(false);
    }
    admits(tables, published, request, &node)
        || tables.is_own(&request.address) && admits(tables, published, request, &request.address)
}

#[inline(never)]
fn admits(tables: &impl Tables, published: &Port, request: &Request, client: &Address) -> bool {
    let mut key = published.key(request.address, request.protocol, request.port);
    if tables.is_client(&key, *client) {
        return true;
    }
    key.address = wildcard_for(&request.address);
    tables.is_client(&key, *client)
}

/// Not inlined: the verifier checks what follows once, and not for each entry that may be found.
#[inline(never)]
fn published<'a>(tables: &'a impl Tables, request: &Request) -> Option<&'a Port> {
    let mut key = PortKey::single(request.address, request.protocol, request.port);
    if let Some(published) = tables.port(&key) {
        return Some(published);
    }
    key.address = wildcard_for(&request.address);
    if let Some(published) = tables.port(&key) {
        return Some(published);
    }
    in_range(tables, request)
}

/// The service at a port of a range, at this address or all of its family.
#[inline(always)]
fn in_range<'a>(tables: &'a impl Tables, request: &Request) -> Option<&'a Port> {
    let mut key = PortKey::single(request.address, request.protocol, request.port);
    if let Some(published) = tables.port_in_range(&key) {
        return Some(published);
    }
    key.address = wildcard_for(&request.address);
    tables.port_in_range(&key)
}

/// Whether a process of the host asks for a port of a range that only we publish. Single ports are reserved by sockets. IPv6
/// sockets that ask for all addresses usually get the IPv4 ones, too.
#[inline(always)]
pub fn is_reserved(tables: &impl Tables, request: &Request) -> bool {
    if request.port == [0; 2] {
        return false;
    }
    let is_ours = |port: &Port| port.flags & PORT_OF_DOCKER == 0;
    if let Some(port) = in_range(tables, request) {
        return is_ours(port);
    }
    let key = PortKey::single(EVERY_IPV4, request.protocol, request.port);
    is_same(&request.address, &EVERY_IPV6) && tables.port_in_range(&key).is_some_and(is_ours)
}

/// 127.0.0.0/8 or `::1`.
#[inline(always)]
pub fn is_loopback(address: &Address) -> bool {
    (address.is_v4() && address.last_four()[0] == 127) || is_same(address, &LOOPBACK_V6)
}

/// Like `==`, but a word at a time: for a comparison of 16 bytes LLVM 22 assumes an alignment of 16, which its BPF
/// backend cannot copy with.
#[inline(always)]
pub fn is_same(one: &Address, other: &Address) -> bool {
    (one.words[0] ^ other.words[0]) | (one.words[1] ^ other.words[1]) == 0
}

impl Families {
    #[inline(always)]
    fn includes(self, address: &Address) -> bool {
        match self {
            Self::V4 => address.is_v4(),
            Self::V6 => !address.is_v4(),
            Self::Both => true,
        }
    }
}
