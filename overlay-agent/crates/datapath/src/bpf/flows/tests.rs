use std::time::Duration;

use overlay_common::{
    address::Address,
    endpoint::EndpointKey,
    flow::{
        FLOW_FORWARD, FLOW_REVERSE,
        progress::{FINISHED, OPEN, RESET, SILENT, STARTED},
        quota::QuotaHolder,
    },
    policy::SESSION_KNOWN,
};
use overlay_model::FlowTimeouts;
use zerocopy::FromZeros as _;

use super::{
    expiry::{Ends, connections},
    sessions::direct,
    *,
};

const VIP: Address = Address::from_v4([10, 0, 0, 9]);
const CLIENT: Address = Address::from_v4([10, 0, 0, 2]);
const TASK: Address = Address::from_v4([10, 0, 0, 3]);

const TIMEOUTS: FlowTimeouts = FlowTimeouts {
    tcp: Duration::from_secs(50_000),
    tcp_closing: Duration::from_secs(40),
    udp: Duration::from_secs(30),
    sctp: Duration::from_secs(20),
    other: Duration::from_secs(10),
};

/// Both entries of a connection to the VIP. The task has sent last, at second 100.
fn pair(protocol: u8, states: [u8; 2]) -> [(FlowKey, Flow); 2] {
    let key = FlowKey {
        source: CLIENT,
        destination: VIP,
        scope: FlowKey::scope(7, protocol),
        source_port: [9, 9],
        destination_port: [0, 80],
    };
    let forward = Flow {
        server_address: TASK,
        backend: 1,
        vni: 7,
        server_port: [0, 80],
        kind: FLOW_FORWARD,
        state: states[0],
        ..Flow::new_zeroed()
    };
    let reverse = Flow {
        server_address: VIP,
        kind: FLOW_REVERSE,
        state: states[1],
        last_seen: 100,
        ..forward
    };
    [(forward.reverse_key(&key), reverse), (key, forward)]
}

#[test]
fn both_directions_decide_when_a_connection_goes() {
    for (protocol, states, seconds, when_crowded) in [
        (6, [OPEN, OPEN], 50_000, None),
        (6, [OPEN, STARTED], 50_000, None),
        (6, [FINISHED, OPEN], 3600, None),
        (6, [FINISHED, FINISHED], 40, Some(2)),
        (6, [OPEN, RESET], 40, Some(2)),
        (6, [STARTED, SILENT], 40, Some(10)),
        (17, [STARTED, STARTED], 30, Some(10)),
        (17, [STARTED, OPEN], 30, None),
        (132, [OPEN, STARTED], 20, None),
        (1, [STARTED, STARTED], 10, Some(10)),
    ] {
        let entries = pair(protocol, states);
        let [connection] = connections(&entries)[..] else {
            panic!("no pair");
        };

        let expired = (0..100_000).find(|idle| connection.has_expired(&TIMEOUTS, 100 + idle));
        let evicted = (0..100_000).find(|idle| connection.gives_way(100 + idle));

        assert_eq!(
            (expired, evicted),
            (Some(seconds), when_crowded),
            "{protocol} {states:?}"
        );
    }
}

#[test]
fn both_directions_have_one_owner_and_half_a_pair_is_swept_too() {
    let mut entries = pair(6, [OPEN, OPEN]);
    assert_eq!(
        entries.map(|(key, flow)| QuotaHolder::of(&key, &flow)),
        [QuotaHolder::Endpoint(7, CLIENT); 2]
    );
    assert_eq!(connections(&entries[..1]).len(), 1);

    (entries[0].1.vni, entries[1].0.scope) = (0, FlowKey::scope(0, 6));

    assert_eq!(
        entries.map(|(key, flow)| QuotaHolder::of(&key, &flow)),
        [QuotaHolder::Port(6, 80); 2]
    );
}

#[test]
fn a_connection_needs_its_client_and_its_task_or_its_policy() {
    let entries = pair(6, [OPEN, OPEN]);
    let ruled = [(entries[1].0, direct(4, SESSION_KNOWN, (OPEN, 0)))];
    let lack = |ends: &Ends| [&entries[..], &ruled].map(|it| ends.lack(connections(it)[0]));
    let mut ends = Ends::default();

    ends.backends.insert(1);
    ends.interfaces.insert(4);
    assert_eq!(lack(&ends), [true, true]);
    ends.unchecked.insert(7);
    ends.policies.insert(4);
    assert_eq!(lack(&ends), [false, false]);
    ends.unchecked.clear();
    ends.endpoints.insert(EndpointKey::new(7, CLIENT));
    assert_eq!(lack(&ends), [false, false]);
    ends.backends.clear();
    assert_eq!(lack(&ends), [true, false]);
}
