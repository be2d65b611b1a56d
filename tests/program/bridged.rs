//! Packets at a container's port of Docker's bridge. That is interface 1 here, and the container's endpoint is interface 2.

use std::net::IpAddr;

use aya::maps::{
    HashMap,
    lpm_trie::{Key, LpmTrie},
};
use overlay_common::{
    abi::{
        map,
        program::{FROM_BRIDGED, TO_BRIDGED},
    },
    address::Address,
    endpoint::EndpointKey,
    interface::{INTERFACE_POLICY, Interface},
    marks::MARK_REFUSAL,
    policy::{
        ALL_PORTS, BridgePort, INTERNET, Identity, KIND_IPV4, KIND_NAME, LogEntry, LogKey,
        POLICY_PENDING, Policy, PortsKey, RuleKey,
    },
    reason::Reason,
    walk::Walk,
};

use crate::{
    fixture::{Action, CLIENT, CLIENT_MAC, Fixture, Outcome, SERVER, SERVER_MAC, VNI},
    packet,
};

const ENDPOINT: u32 = 2;

const OWN: [u8; 4] = [172, 18, 0, 3];
const PUBLIC: [u8; 4] = [198, 51, 100, 7];
const LAN: [u8; 4] = [192, 168, 1, 7];

/// Lists of rules, a set of ports and a name.
const NOTHING: u64 = 10;
const ALLOW_TO: u64 = 11;
const PUBLISHED: u64 = 12;
const PORT_80: u64 = 13;
const SERVERS_NAME: u64 = 14;

const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;

const TCP_FLAGS: usize = 47;

/// The container has `allow-from: none` and `allow-to: internet server`, and Docker publishes its port 80.
fn with_policy(flags: u32) -> Fixture {
    let mut fixture = Fixture::new();
    let mut interfaces: HashMap<_, u32, Interface> = fixture.map(map::INTERFACE);
    let mut interface = interfaces.get(&1, 0).expect("the client");
    interface.flags = INTERFACE_POLICY;
    interfaces.insert(ENDPOINT, interface, 0).expect("insert");
    let port = BridgePort {
        published: PUBLISHED,
        endpoint: ENDPOINT,
        mac_end: [0; 4],
    };
    let mut ports: HashMap<_, u32, BridgePort> = fixture.map(map::BRIDGE_PORT);
    ports.insert(1, port, 0).expect("insert");
    let policy = Policy {
        from: [0, NOTHING],
        to: [0, ALLOW_TO],
        name: 0,
        vni: VNI,
        flags,
    };
    let mut policies: HashMap<_, u32, Policy> = fixture.map(map::POLICY);
    policies.insert(ENDPOINT, policy, 0).expect("insert");
    let identity = Identity {
        name: SERVERS_NAME,
        container: 0,
        stack: 0,
    };
    let mut identities: HashMap<_, EndpointKey, Identity> = fixture.map(map::IDENTITY);
    identities
        .insert(EndpointKey::new(VNI, Address::from_v4(SERVER)), identity, 0)
        .expect("insert");

    let name = |name| Address { words: [name, 0] };
    let mut rules: LpmTrie<_, RuleKey, u64> = fixture.map(map::RULE);
    for (list, kind, peer, bits, set) in [
        (ALLOW_TO, KIND_NAME, name(INTERNET), 224, ALL_PORTS),
        (ALLOW_TO, KIND_NAME, name(SERVERS_NAME), 224, ALL_PORTS),
        (PUBLISHED, KIND_IPV4, Address::from_v4([0; 4]), 192, PORT_80),
    ] {
        let key = RuleKey {
            list: list.to_ne_bytes(),
            kind,
            peer: peer.bytes(),
        };
        rules.insert(&Key::new(bits, key), set, 0).expect("insert");
    }
    let key = PortsKey {
        set: PORT_80.to_ne_bytes(),
        _reserved: 0,
        protocol: 6,
        port: 80_u16.to_be_bytes(),
    };
    let mut sets: LpmTrie<_, PortsKey, u32> = fixture.map(map::RULE_PORTS);
    sets.insert(&Key::new(96, key), 1, 0).expect("insert");
    fixture
}

fn segment(from: ([u8; 4], u16), to: ([u8; 4], u16), flags: u8) -> Vec<u8> {
    let tcp = packet::tcp([from.1, to.1], flags, &[]);
    packet::between(
        (CLIENT_MAC, SERVER_MAC),
        from.0.into(),
        to.0.into(),
        6,
        &tcp,
    )
}

#[track_caller]
fn assert_passes(fixture: &mut Fixture, program: &str, packet: &[u8]) {
    let outcome = fixture.run(program, packet);
    assert_eq!(
        (outcome.action, &outcome.reasons[..]),
        (Action::Pass, &[][..])
    );
    assert_eq!(outcome.packet, packet);
}

#[track_caller]
fn assert_dropped(outcome: &Outcome, reason: Reason) {
    assert_eq!(
        (outcome.action, &outcome.reasons[..]),
        (Action::Drop, &[(reason, 1)][..])
    );
}

/// The reset also passes the program of the `other` direction.
#[track_caller]
fn assert_reset(fixture: &mut Fixture, [program, other]: [&str; 2], packet: &[u8]) {
    let (outcome, mark) = fixture.run_marked(program, packet, 0);
    assert_eq!((outcome.action, mark), (Action::Redirect, MARK_REFUSAL));
    assert_eq!(outcome.reasons, [(Reason::Forbidden, 1)]);
    assert_ne!(outcome.packet[TCP_FLAGS] & RST, 0);
    let (returned, mark) = fixture.run_marked(other, &outcome.packet, mark);
    assert_eq!((returned.action, mark), (Action::Pass, 0));
}

#[test]
fn allow_to_decides_about_connections_through_dockers_gateway() {
    let mut fixture = with_policy(0);
    let (own, server) = ((OWN, 40_000), (PUBLIC, 443));

    assert_passes(&mut fixture, FROM_BRIDGED, &segment(own, server, SYN));
    assert_passes(&mut fixture, TO_BRIDGED, &segment(server, own, SYN | ACK));
    assert_reset(
        &mut fixture,
        [FROM_BRIDGED, TO_BRIDGED],
        &segment(own, (LAN, 443), SYN),
    );
}

#[test]
fn only_the_ports_that_docker_publishes_are_exempt_from_allow_from() {
    let mut fixture = with_policy(0);
    let (client, own) = ((LAN, 40_000), (OWN, 80));

    assert_passes(&mut fixture, TO_BRIDGED, &segment(client, own, SYN));
    assert_passes(&mut fixture, FROM_BRIDGED, &segment(own, client, SYN | ACK));
    assert_reset(
        &mut fixture,
        [TO_BRIDGED, FROM_BRIDGED],
        &segment(client, (OWN, 81), SYN),
    );

    let fake_reply = segment(own, (LAN, 40_001), ACK);
    assert_dropped(&fixture.run(FROM_BRIDGED, &fake_reply), Reason::Forbidden);
}

#[test]
fn a_rule_for_an_endpoint_does_not_allow_its_address_outside() {
    let mut fixture = with_policy(0);

    for own in [OWN, CLIENT] {
        let packet = segment((own, 40_000), (SERVER, 443), SYN);
        assert_reset(&mut fixture, [FROM_BRIDGED, TO_BRIDGED], &packet);
    }
}

#[test]
fn no_packet_hides_in_a_frame_to_which_no_rule_applies() {
    let mut fixture = with_policy(0);
    let forbidden = segment((OWN, 40_000), (LAN, 443), SYN);
    let tagged = [&forbidden[..12], &[0x81, 0, 0, 0], &forbidden[12..]].concat();
    let [own, far]: [IpAddr; 2] =
        ["fd00:18::3", "fd00:99::7"].map(|it| it.parse().expect("an address"));
    let mut solicitation = [0; 24];
    solicitation[0] = 135;
    let routed = packet::between((CLIENT_MAC, SERVER_MAC), own, far, 58, &solicitation);
    let arp = packet::ethernet(
        CLIENT_MAC,
        [0xff; 6],
        0x0806,
        &packet::arp(1, CLIENT_MAC, OWN, [172, 18, 0, 1]),
    );

    assert_dropped(
        &fixture.run(FROM_BRIDGED, &tagged),
        Reason::UnsupportedProtocol,
    );
    assert_dropped(&fixture.run(FROM_BRIDGED, &routed), Reason::Forbidden);
    assert_passes(&mut fixture, FROM_BRIDGED, &arp);
    assert_passes(
        &mut fixture,
        FROM_BRIDGED,
        &packet::solicitation(CLIENT_MAC, [0xfd; 16], [0xfc; 16]),
    );
}

#[test]
fn the_port_is_closed_while_the_policy_is_unknown_and_open_without_one() {
    let mut fixture = with_policy(POLICY_PENDING);
    let packet = segment((OWN, 40_000), (PUBLIC, 443), SYN);
    assert_dropped(&fixture.run(FROM_BRIDGED, &packet), Reason::RulesPending);

    let mut interfaces: HashMap<_, u32, Interface> = fixture.map(map::INTERFACE);
    let without_policy = interfaces.get(&1, 0).expect("the client");
    interfaces.remove(&ENDPOINT).expect("remove");
    assert_dropped(
        &fixture.run(FROM_BRIDGED, &packet),
        Reason::UnknownInterface,
    );

    let mut interfaces: HashMap<_, u32, Interface> = fixture.map(map::INTERFACE);
    interfaces
        .insert(ENDPOINT, without_policy, 0)
        .expect("insert");
    assert_passes(&mut fixture, FROM_BRIDGED, &packet);
}

#[test]
fn what_the_bridge_floods_is_neither_refused_nor_counted_as_a_drop() {
    let mut fixture = with_policy(0);
    let mut ports: HashMap<_, u32, BridgePort> = fixture.map(map::BRIDGE_PORT);
    let [_, _, mac_end @ ..] = SERVER_MAC;
    let port = BridgePort {
        mac_end,
        ..ports.get(&1, 0).expect("the port")
    };
    ports.insert(1, port, 0).expect("insert");
    let own = segment((LAN, 40_000), (OWN, 81), SYN);
    let addressed = |mac: [u8; 6]| [&mac, &own[6..]].concat();
    let lldp = packet::ethernet(CLIENT_MAC, [1, 0x80, 0xc2, 0, 0, 0x0e], 0x88cc, &[0; 46]);

    for frame in [addressed([2, 9, 9, 9, 9, 9]), addressed([0xff; 6]), lldp] {
        let outcome = fixture.run(TO_BRIDGED, &frame);

        assert_eq!((outcome.action, outcome.reasons), (Action::Drop, vec![]));
        assert_eq!(outcome.walks, [(Walk::Consumed, 1)]);
    }
    let log: HashMap<_, LogKey, LogEntry> = fixture.map(map::FLOW_LOG);
    assert_eq!(log.keys().count(), 0);
    assert_reset(&mut fixture, [TO_BRIDGED, FROM_BRIDGED], &own);
}
