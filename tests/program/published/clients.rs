//! Ranges of published ports, and ports that are open to some clients only.

use aya::maps::{
    HashMap,
    lpm_trie::{Key, LpmTrie},
};
use overlay_common::{
    abi::{
        self,
        program::{FROM_CONTAINER, FROM_UNDERLAY},
    },
    address::Address,
    reason::Reason,
    service::{ClientKey, PORT_RESTRICTED, Port, PortKey, PortRange, PortRangeKey},
    walk::Walk,
};

use super::{
    ACK, CLIENT_PORT, NEAR, SYN, TARGET, TCP, UDP, every, expect, expect_drop, from_client,
    message, outside, published,
};
use crate::{
    fixture::{Action, Fixture, SERVER_MAC},
    packet::between,
    services::{Family, families},
};

/// Ports 20000 to 20007 lead to 80 to 87.
const FIRST: u16 = 20_000;

fn publish_range(fixture: &mut Fixture, family: &Family, protocol: u8) -> PortKey {
    let ports: HashMap<_, PortKey, Port> = fixture.map(abi::map::PORT);
    let single = PortKey::single(every(family), protocol, NEAR.to_be_bytes());
    let near = ports.get(&single, 0).expect("a port");
    let following = 7_u16.to_be_bytes();
    let key = PortKey {
        port: FIRST.to_be_bytes(),
        following,
        ..single
    };
    let range = Port {
        first: key.port,
        following,
        ..near
    };
    fixture.put_port(key, range);
    let mut ranges: LpmTrie<_, PortRangeKey, PortRange> = fixture.map(abi::map::PORT_RANGE);
    let prefix = Key::new(PortRangeKey::BITS - 3, PortRangeKey::new(&key));
    let range = PortRange {
        first: key.port,
        following,
    };
    ranges.insert(&prefix, range, 0).expect("insert");
    key
}

#[test]
fn a_port_of_a_range_leads_to_its_own_port_of_the_task() {
    let mut fixture = published();
    fixture.send_as_server();
    for family in families() {
        let (client, node) = outside(&family);
        for protocol in [TCP, UDP] {
            publish_range(&mut fixture, &family, protocol);
            for offset in [0, 3, 7] {
                let port = FIRST + offset;
                let delivered =
                    fixture.run(FROM_UNDERLAY, &from_client(&family, protocol, port, SYN));
                expect(&delivered, Walk::Published);
                let at_task = message(protocol, [CLIENT_PORT, TARGET + offset], SYN);
                let macs = (super::ROUTER_MAC, SERVER_MAC);
                let at_task = between(macs, client, family.server, protocol, &at_task);
                assert_eq!(delivered.packet, at_task);

                let answer = message(protocol, [TARGET + offset, CLIENT_PORT], SYN | ACK);
                let macs = (SERVER_MAC, super::GATEWAY_MAC);
                let answer = between(macs, family.server, client, protocol, &answer);
                let answered = fixture.run(FROM_CONTAINER, &answer);
                expect(&answered, Walk::PublishedReply);
                let at_client = message(protocol, [port, CLIENT_PORT], SYN | ACK);
                assert_eq!(
                    answered.packet,
                    between(macs, node, client, protocol, &at_client)
                );
                fixture.forget_flows();
            }
            for port in [FIRST - 1, FIRST + 8] {
                let outcome =
                    fixture.run(FROM_UNDERLAY, &from_client(&family, protocol, port, SYN));
                assert_eq!(outcome.action, Action::Pass);
            }
        }
    }
}

#[test]
fn a_client_is_dropped_as_soon_as_it_may_not_use_a_port_any_more() {
    let mut fixture = published();
    for family in families() {
        let range = publish_range(&mut fixture, &family, TCP);
        let single = PortKey::single(every(&family), TCP, NEAR.to_be_bytes());
        for (key, port) in [(single, NEAR), (range, FIRST + 1)] {
            let begun = fixture.run(FROM_UNDERLAY, &from_client(&family, TCP, port, SYN));
            expect(&begun, Walk::Published);
            let mut ports: HashMap<_, PortKey, Port> = fixture.map(abi::map::PORT);
            let mut entry = ports.get(&key, 0).expect("a port");
            entry.flags |= PORT_RESTRICTED;
            ports.insert(key, entry, 0).expect("insert");

            let refused = fixture.run(FROM_UNDERLAY, &from_client(&family, TCP, port, ACK));
            expect_drop(&refused, Reason::ClientNotAllowed);

            let (client, _) = outside(&family);
            let mut clients: LpmTrie<_, ClientKey, u32> = fixture.map(abi::map::CLIENT);
            let client = ClientKey::new(&key, Address::from(client));
            // Its block has eight addresses.
            let block = Key::new(ClientKey::BITS - 3, client);
            clients.insert(&block, 0, 0).expect("insert");

            let allowed = fixture.run(FROM_UNDERLAY, &from_client(&family, TCP, port, ACK));
            expect(&allowed, Walk::Published);
            fixture.forget_flows();
        }
    }
}
