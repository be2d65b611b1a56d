use std::collections::BTreeMap;

use overlay_common::socket::NAMESPACE_NETWORKS;

use super::*;

const BLUE: u32 = 4096;
const RED: u32 = 4097;
const VIP: Address = Address::from_v4([10, 1, 0, 2]);
const TASK: Address = Address::from_v4([10, 1, 0, 7]);
const FAR_TASK: Address = Address::from_v4([10, 1, 0, 70]);
const GATEWAY: Address = Address::from_v4([10, 1, 0, 254]);
const NODE: Address = Address::from_v4([192, 0, 2, 1]);
const PEER: Address = Address::from_v4([192, 0, 2, 2]);
const PORT: [u8; 2] = 80_u16.to_be_bytes();
const PUBLISHED: [u8; 2] = 8080_u16.to_be_bytes();
const NEAR: u32 = 1;
const FAR: u32 = 2;

#[derive(Default)]
struct World {
    vips: BTreeMap<EndpointKey, Vip>,
    ports: BTreeMap<PortKey, Port>,
    clients: Vec<(PortKey, Address)>,
    backends: BTreeMap<u32, Backend>,
    ring: Vec<u32>,
    is_closed: bool,
    leaves_packets: bool,
}

impl Tables for World {
    fn has_expired(&self, _: &Vip) -> bool {
        false
    }

    fn vip(&self, key: &EndpointKey) -> Option<&Vip> {
        self.vips.get(key)
    }

    fn port(&self, key: &PortKey) -> Option<&Port> {
        self.ports.get(key)
    }

    fn port_in_range(&self, key: &PortKey) -> Option<&Port> {
        let port = |bytes| u16::from_be_bytes(bytes);
        let mut ranges = self.ports.iter().filter(|(range, _)| {
            let first = port(range.port);
            range.following != [0; 2]
                && (range.address, range.protocol) == (key.address, key.protocol)
                && (first..=first + port(range.following)).contains(&port(key.port))
        });
        ranges.next().map(|(_, published)| published)
    }

    fn is_client(&self, key: &PortKey, client: Address) -> bool {
        self.clients.contains(&(*key, client))
    }

    fn choose(&self, ring: Ring, hash: u32) -> Option<u32> {
        let at = ring.first + hash.checked_rem(ring.size)?;
        self.ring.get(at as usize).copied()
    }

    fn backend(&self, number: u32) -> Option<&Backend> {
        self.backends.get(&number)
    }

    fn is_for_gateway(&self, _namespace: &Namespace, request: &Request) -> bool {
        request.address == GATEWAY
    }

    fn peer(&self, id: u32) -> Option<Address> {
        (id == 9).then_some(PEER)
    }

    fn data_path(&self, _is_v4: bool) -> Address {
        NODE
    }

    fn is_own(&self, address: &Address) -> bool {
        [NODE, NODE_DNS, NODE_DNS_V6].contains(address)
    }

    fn balances_packets(&self) -> bool {
        !self.leaves_packets
    }

    fn balances_containers(&self) -> bool {
        true
    }

    fn has_gateway(&self) -> bool {
        !self.is_closed
    }
}

fn ring(first: u32, size: u32) -> Ring {
    Ring { first, size }
}

/// The VIP in blue, and port 8080; slots: near, far, near.
fn world() -> World {
    let mut world = World {
        ring: vec![NEAR, FAR, NEAR],
        ..World::default()
    };
    for (number, address, peer) in [(NEAR, TASK, 0), (FAR, FAR_TASK, 9)] {
        let backend = Backend {
            address,
            vni: BLUE,
            peer,
            service: 1,
            next: 0,
        };
        world.backends.insert(number, backend);
    }
    let vip = Vip {
        ring: ring(0, 2),
        service: 1,
        flags: 0,
    };
    world.vips.insert(EndpointKey::new(BLUE, VIP), vip);
    publish(&mut world, ring(0, 2), ring(2, 1), PORT_REMOTE_TASKS);
    world
}

fn publish(world: &mut World, everywhere: Ring, here: Ring, flags: u16) {
    let key = |address| PortKey::single(address, TCP, PUBLISHED);
    let port = Port {
        everywhere,
        here,
        service: 1,
        vni: BLUE,
        target: PORT,
        flags,
        first: [0; 2],
        following: [0; 2],
    };
    for address in [EVERY_IPV4, EVERY_IPV6] {
        world.ports.insert(key(address), port);
    }
}

fn namespace(networks: &[u32]) -> Namespace {
    let mut vnis = [0; NAMESPACE_NETWORKS];
    vnis[..networks.len()].copy_from_slice(networks);
    Namespace {
        vnis,
        count: networks.len() as u32,
        flags: 0,
    }
}

fn host_namespace() -> Namespace {
    Namespace {
        flags: NAMESPACE_HOST,
        ..namespace(&[])
    }
}

fn request(address: Address, port: [u8; 2], hash: u32) -> Request {
    Request {
        address,
        port,
        protocol: TCP,
        families: Families::V4,
        hash,
        namespace: 0,
    }
}

fn redirected(decision: Decision) -> (Address, [u8; 2]) {
    match decision {
        Decision::Redirect(redirect) => (redirect.address, redirect.port),
        other @ (Decision::Leave | Decision::Dns | Decision::Refuse { .. }) => panic!("{other:?}"),
    }
}

#[test]
fn a_vip_becomes_a_backend_and_keeps_its_port() {
    let world = world();

    let first = decide(&world, &namespace(&[RED, BLUE]), &request(VIP, PORT, 0));
    let second = decide(&world, &namespace(&[RED, BLUE]), &request(VIP, PORT, 3));

    assert_eq!(redirected(first), (TASK, PORT));
    assert_eq!(redirected(second), (FAR_TASK, PORT));
}

#[test]
fn a_vip_of_another_network_is_no_vip() {
    let world = world();
    let mut hidden = namespace(&[RED]);
    // Beyond the count there may be anything.
    hidden.vnis[1] = BLUE;

    for namespace in [hidden, namespace(&[]), host_namespace()] {
        let decision = decide(&world, &namespace, &request(VIP, PORT, 0));
        assert_eq!(decision, Decision::Leave);
    }
}

#[test]
fn other_protocols_and_addresses_are_left_alone() {
    let world = world();
    let sctp = Request {
        protocol: 132,
        ..request(VIP, PORT, 0)
    };

    assert_eq!(decide(&world, &namespace(&[BLUE]), &sctp), Decision::Leave);
    let direct = request(TASK, PORT, 0);
    assert_eq!(
        decide(&world, &namespace(&[BLUE]), &direct),
        Decision::Leave
    );
}

#[test]
fn a_service_without_backends_refuses() {
    let mut world = world();
    let key = EndpointKey::new(BLUE, VIP);
    world.vips.get_mut(&key).unwrap().ring = ring(0, 0);

    let decision = decide(&world, &namespace(&[BLUE]), &request(VIP, PORT, 0));

    assert_eq!(decision, Decision::Refuse { service: 1 });
    let datagram = Request {
        protocol: UDP,
        ..request(VIP, PORT, 0)
    };
    let decision = decide(&world, &namespace(&[BLUE]), &datagram);
    assert_eq!(decision, Decision::Leave, "packets are refused");
    world.leaves_packets = true;
    let decision = decide(&world, &namespace(&[BLUE]), &datagram);
    assert_eq!(decision, Decision::Refuse { service: 1 });
}

#[test]
fn a_backend_that_is_gone_is_left_to_the_packets() {
    let mut world = world();
    world.backends.remove(&NEAR);

    let decision = decide(&world, &namespace(&[BLUE]), &request(VIP, PORT, 0));

    assert_eq!(decision, Decision::Leave);
}

#[test]
fn dns_is_redirected_to_the_node_if_there_is_a_gateway() {
    let mut world = world();
    let dns_query = request(Address::from_v4([127, 0, 0, 11]), DNS_PORT, 0);

    let open = decide(&world, &namespace(&[BLUE]), &dns_query);
    assert_eq!(open, Decision::Dns);
    let server = |port_inside| redirected(Decision::Redirect(to_dns(port_inside)));
    assert_eq!(server(None), (NODE_DNS, DNS_PORT));
    assert_eq!(server(Some(253)), (dns_query.address, [0, 253]));

    let other_port = request(dns_query.address, PORT, 0);
    assert_eq!(
        decide(&world, &namespace(&[BLUE]), &other_port),
        Decision::Leave
    );
    assert_eq!(
        decide(&world, &host_namespace(), &dns_query),
        Decision::Leave
    );
    world.is_closed = true;
    assert_eq!(
        decide(&world, &namespace(&[BLUE]), &dns_query),
        Decision::Leave
    );
}

#[test]
fn the_host_chooses_no_task_when_it_connects() {
    let decided = |address| decide(&world(), &host_namespace(), &request(address, PUBLISHED, 1));

    for address in [Address::from_v4([127, 0, 0, 1]), NODE] {
        assert_eq!(decided(address), Decision::Leave, "{address:?}");
    }
    assert_eq!(redirected(decided(LOOPBACK_V6)), (FRONT_IPV6, PUBLISHED));
}

#[test]
fn a_host_without_a_gateway_reaches_another_node() {
    let mut world = world();
    world.is_closed = true;
    publish(&mut world, ring(1, 1), ring(0, 0), 0);
    let local = request(Address::from_v4([127, 0, 0, 1]), PUBLISHED, 0);

    assert_eq!(
        redirected(decide(&world, &host_namespace(), &local)),
        (PEER, PUBLISHED)
    );

    publish(&mut world, ring(1, 1), ring(0, 0), PORT_HOST);
    assert_eq!(
        decide(&world, &host_namespace(), &local),
        Decision::Refuse { service: 1 }
    );
    publish(&mut world, ring(0, 0), ring(0, 0), 0);
    assert_eq!(
        decide(&world, &host_namespace(), &local),
        Decision::Refuse { service: 1 }
    );
}

#[test]
fn a_process_of_the_host_is_left_alone_elsewhere() {
    let world = world();

    for request in [
        request(PEER, PUBLISHED, 0),
        request(NODE, PORT, 0),
        Request {
            protocol: UDP,
            ..request(NODE, PUBLISHED, 0)
        },
    ] {
        assert_eq!(decide(&world, &host_namespace(), &request), Decision::Leave);
    }
}

#[test]
fn a_container_reaches_its_own_node_through_the_network_that_it_shares() {
    let world = world();

    let near = decide(&world, &namespace(&[BLUE]), &request(NODE, PUBLISHED, 0));
    let far = decide(&world, &namespace(&[BLUE]), &request(NODE, PUBLISHED, 1));

    assert_eq!(redirected(near), (TASK, PORT));
    assert_eq!(redirected(far), (FAR_TASK, PORT));
}

#[test]
fn a_container_of_another_network_never_leaves_its_node() {
    for hash in 0..2 {
        let decided = |to| decide(&world(), &namespace(&[RED]), &request(to, PUBLISHED, hash));

        assert_eq!(decided(NODE), Decision::Leave);
        assert_eq!(redirected(decided(GATEWAY)), (NODE, PUBLISHED));
    }
}

#[test]
fn a_container_reaches_the_task_through_its_second_network() {
    const IN_RED: u32 = 3;
    let mut world = world();
    let second = Backend {
        address: Address::from_v4([10, 2, 0, 7]),
        vni: RED,
        next: NEAR,
        ..world.backends[&NEAR]
    };
    world.backends.insert(IN_RED, second);
    world.backends.get_mut(&NEAR).unwrap().next = IN_RED;
    let decided = |vni| decide(&world, &namespace(&[vni]), &request(NODE, PUBLISHED, 0));

    assert_eq!(redirected(decided(RED)), (second.address, PORT));
    assert_eq!(decided(RED + 1), Decision::Leave);
}

#[test]
fn a_containers_loopback_is_its_own() {
    let world = world();

    for address in [
        Address::from_v4([127, 0, 0, 1]),
        LOOPBACK_V6,
        PEER,
        NODE_DNS,
    ] {
        let decision = decide(&world, &namespace(&[BLUE]), &request(address, PUBLISHED, 0));
        assert_eq!(decision, Decision::Leave, "{address:?}");
    }
}

#[test]
fn a_container_is_refused_where_a_port_has_no_tasks() {
    let mut world = world();
    publish(&mut world, ring(1, 1), ring(0, 0), PORT_HOST);

    let decision = decide(&world, &namespace(&[BLUE]), &request(NODE, PUBLISHED, 0));

    assert_eq!(decision, Decision::Refuse { service: 1 });
}

#[test]
fn sockets_spread_over_a_ring() {
    let mut counts = [0_u32; 7];
    for cookie in 1..=7000_u64 {
        counts[(hash_of(cookie) % 7) as usize] += 1;
    }

    assert!(
        counts.iter().all(|count| (850..1150).contains(count)),
        "{counts:?}"
    );
}

#[test]
fn a_port_of_a_range_leads_to_its_own_port() {
    let mut world = world();
    for address in [EVERY_IPV4, EVERY_IPV6] {
        let single = PortKey::single(address, TCP, PUBLISHED);
        let range = PortKey {
            port: 9000_u16.to_be_bytes(),
            following: 99_u16.to_be_bytes(),
            ..single
        };
        let published = Port {
            first: range.port,
            following: range.following,
            ..world.ports[&single]
        };
        world.ports.insert(range, published);
    }
    let asked = |port: u16| Request {
        address: NODE,
        port: port.to_be_bytes(),
        protocol: TCP,
        families: Families::Both,
        hash: 0,
        namespace: 0,
    };

    for (port, target) in [(9000, 80_u16), (9099, 179)] {
        let decided = decide(&world, &namespace(&[BLUE]), &asked(port));
        let Decision::Redirect(redirect) = decided else {
            panic!("{port}: {decided:?}")
        };
        assert_eq!(redirect.port, target.to_be_bytes());
        assert!(is_reserved(&world, &asked(port)));
    }
    for port in [0, 8999, 9100] {
        assert_eq!(
            decide(&world, &namespace(&[BLUE]), &asked(port)),
            Decision::Leave
        );
        assert!(!is_reserved(&world, &asked(port)));
    }
    let all = Request {
        address: EVERY_IPV6,
        ..asked(9000)
    };
    assert!(is_reserved(&world, &all));

    for port in world.ports.values_mut() {
        port.flags |= PORT_OF_DOCKER;
    }
    assert!(!is_reserved(&world, &asked(9000)) && !is_reserved(&world, &all));
}

#[test]
fn a_container_uses_a_port_as_its_node() {
    let mut world = world();
    publish(&mut world, ring(0, 2), ring(2, 1), PORT_RESTRICTED);
    let request = Request {
        address: NODE,
        port: PUBLISHED,
        protocol: TCP,
        families: Families::Both,
        hash: 0,
        namespace: 0,
    };

    assert_eq!(
        decide(&world, &namespace(&[BLUE]), &request),
        Decision::Leave
    );

    let key = PortKey::single(EVERY_IPV4, TCP, PUBLISHED);
    let at_gateway = Request {
        address: GATEWAY,
        ..request
    };
    world.clients.push((key, GATEWAY));
    let decided = decide(&world, &namespace(&[BLUE]), &at_gateway);
    assert_eq!(decided, Decision::Leave);

    world.clients = vec![(key, NODE)];
    for request in [request, at_gateway] {
        let decided = decide(&world, &namespace(&[BLUE]), &request);
        assert!(matches!(decided, Decision::Redirect(_)), "{decided:?}");
    }
}

#[test]
fn a_vip_that_keeps_clients_is_left_to_the_packets_or_chosen_by_the_namespace() {
    let mut world = world();
    world
        .vips
        .values_mut()
        .for_each(|vip| vip.flags = VIP_BY_CLIENT);
    let blue = namespace(&[BLUE]);
    assert_eq!(
        decide(&world, &blue, &request(VIP, PORT, 0)),
        Decision::Leave
    );

    world.leaves_packets = true;
    let task = |namespace, hash| {
        let request = Request {
            namespace,
            ..request(VIP, PORT, hash)
        };
        redirected(decide(&world, &blue, &request)).0
    };

    assert!((1..20).all(|cookie| task(cookie, 0) == task(cookie, 1)));
    assert!((1..20).any(|cookie| task(cookie, 0) != task(1, 0)));
}

#[test]
fn at_a_port_that_keeps_clients_the_sockets_of_a_node_go_to_the_task_of_its_address() {
    for (number, of_container) in [(NEAR, (TASK, PORT)), (FAR, (FAR_TASK, PORT))] {
        let mut world = world();
        publish(&mut world, ring(0, 2), ring(2, 1), PORT_BY_CLIENT);
        world.ring[..2].fill(NEAR + FAR - number);
        world.ring[client_hash(&NODE) as usize % 2] = number;

        for hash in 0..2 {
            let ask = |namespace: Namespace, to| {
                redirected(decide(&world, &namespace, &request(to, PUBLISHED, hash)))
            };

            assert_eq!(ask(namespace(&[BLUE]), NODE), of_container);
        }
    }
}
