//! The flow cache changes no result.

use std::net::IpAddr;

use aya::maps::HashMap;
use nix::{
    sched::{CpuSet, sched_getcpu, sched_setaffinity},
    unistd::Pid,
};
use overlay_common::{
    abi::{
        map,
        program::{FROM_CONTAINER, FROM_UNDERLAY},
    },
    interface::{INTERFACE_ENCRYPTED, Interface},
    network::GATEWAY_MAC,
    peer::Peer,
    reason::Reason,
    walk::Walk,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use crate::{
    fixture::{
        CLIENT, CLIENT_MAC, FAR, Fixture, LOCAL_VTEP, LOCAL_VTEP_V6, OTHER_VNI, Outcome, PEER_VTEP,
        PEER_VTEP_V6, PORT, REMOTE, SERVER_MAC, THROUGH_DEVICE, VNI,
    },
    packet::{self, Ipv4, between, checksum, ethernet},
    services::families,
};

const REMOTE_MAC: [u8; 6] = [2, 0x42, 10, 1, 0, 70];

/// Each CPU has a cache of its own.
pub(crate) fn stay_on_this_cpu() {
    let mut only = CpuSet::new();
    only.set(sched_getcpu().expect("a CPU")).expect("a set");
    sched_setaffinity(Pid::from_raw(0), &only).expect("pinned");
}

/// The first choice is the likeliest, so that flows repeat.
fn mostly<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
    if random.random_bool(0.8) {
        choices[0]
    } else {
        *choices.choose(random).expect("a choice")
    }
}

fn frame(
    random: &mut StdRng,
    macs: ([u8; 6], [u8; 6]),
    ends: [IpAddr; 2],
    ports: [u16; 2],
) -> Vec<u8> {
    let payload = vec![random.random(); mostly(random, &[100, 0, 1300, 1500])];
    let (protocol, transport) = if random.random() {
        (
            6,
            packet::tcp(
                ports,
                mostly(random, &[0x10, 0x02, 0x12, 0x11, 0x04]),
                &payload,
            ),
        )
    } else {
        (17, packet::udp(ports[0], ports[1], &payload))
    };
    let mut frame = between(macs, ends[0], ends[1], protocol, &transport);
    let class = mostly(random, &[0, 1, 3, 0xb8]);
    if ends[0].is_ipv4() {
        (frame[15], frame[24], frame[25]) = (class, 0, 0);
        let sum = checksum(&frame[14..34]);
        frame[24..26].copy_from_slice(&sum.to_be_bytes());
    } else {
        (frame[14], frame[15]) = (0x60 | class >> 4, class << 4);
    }
    frame
}

/// A packet of the client, or one for it.
fn any_packet(random: &mut StdRng) -> (&'static str, Vec<u8>) {
    let family = *families().choose(random).expect("a family");
    let port = mostly(random, &[4000, 4001]);
    if random.random() {
        let mut others = vec![
            family.server,
            family.remote,
            family.near,
            family.far,
            family.empty,
        ];
        if family.client.is_ipv4() {
            others.extend([FAR, THROUGH_DEVICE].map(IpAddr::from));
        }
        let ends = [
            mostly(random, &[family.client, family.server]),
            *others.choose(random).expect("one"),
        ];
        let macs = (
            mostly(random, &[CLIENT_MAC, SERVER_MAC]),
            mostly(random, &[GATEWAY_MAC, SERVER_MAC]),
        );
        return (FROM_CONTAINER, frame(random, macs, ends, [port, 80]));
    }
    let ends = [
        family.remote,
        mostly(random, &[family.client, family.server, family.empty]),
    ];
    let inner = frame(random, (REMOTE_MAC, CLIENT_MAC), ends, [80, port]);
    let udp = packet::udp(
        40000,
        PORT,
        &packet::vxlan(mostly(random, &[VNI, OTHER_VNI]), &inner),
    );
    let (kind, ip) = if random.random() {
        let outer = Ipv4 {
            tos: mostly(random, &[0, 3]),
            ..Ipv4::udp()
        };
        (
            0x0800,
            outer.around(
                mostly(random, &[PEER_VTEP, [192, 0, 2, 99]]),
                LOCAL_VTEP,
                &udp,
            ),
        )
    } else {
        (0x86dd, packet::ipv6(PEER_VTEP_V6, LOCAL_VTEP_V6, 17, &udp))
    };
    (
        FROM_UNDERLAY,
        ethernet([2, 5, 5, 5, 5, 5], [0; 6], kind, &ip),
    )
}

/// Without the random parts of headers that the program has made.
fn comparable(mut outcome: Outcome, sent: &[u8]) -> String {
    match outcome.packet.len().checked_sub(sent.len()) {
        Some(50) => {
            assert_eq!(checksum(&outcome.packet[14..34]), 0);
            outcome.packet[18..20].fill(0);
            outcome.packet[24..26].fill(0);
        }
        Some(70) => {
            outcome.packet[15] &= 0xf0;
            outcome.packet[16..18].fill(0);
        }
        _ => {}
    }
    format!("{outcome:?}")
}

#[test]
fn every_packet_is_treated_as_without_the_cache() {
    stay_on_this_cpu();
    let (mut cached, mut uncached) = (Fixture::new(), Fixture::uncached());
    let mut random = StdRng::seed_from_u64(1);

    for number in 0..1000 {
        let (program, packet) = any_packet(&mut random);

        // The second packet makes an entry.
        for _ in 0..random.random_range(1..=3) {
            let [seen, expected] = [&mut cached, &mut uncached]
                .map(|it| comparable(it.run(program, &packet), &packet));

            assert_eq!(seen, expected, "packet {number}: {packet:?}");
        }
    }
}

#[test]
fn only_a_packet_that_repeats_soon_gets_an_entry() {
    stay_on_this_cpu();
    let udp = packet::udp(1000, 2000, &[7; 20]);
    let ends = (CLIENT_MAC, GATEWAY_MAC);
    let packet = between(ends, CLIENT.into(), REMOTE.into(), 17, &udp);
    let mut fixture = Fixture::new();
    let peers: HashMap<_, u32, Peer> = fixture.map(map::PEER);
    let peer = peers.get(&1, 0).expect("the peer");

    let is_cached = [(); 2].map(|()| {
        let mut peers: HashMap<_, u32, Peer> = fixture.map(map::PEER);
        peers.insert(1, peer, 0).expect("insert");
        fixture.run(FROM_CONTAINER, &packet);
        let mut peers: HashMap<_, u32, Peer> = fixture.map_unnoticed(map::PEER);
        peers.remove(&1).expect("removed");
        fixture.run(FROM_CONTAINER, &packet).reasons.is_empty()
    });

    assert_eq!(is_cached, [false, true]);
}

#[test]
fn an_entry_is_used_until_a_table_changes() {
    stay_on_this_cpu();
    let udp = packet::udp(1000, 2000, &[7; 1300]);
    let packet = between(
        (CLIENT_MAC, GATEWAY_MAC),
        CLIENT.into(),
        REMOTE.into(),
        17,
        &udp,
    );
    let mut fixture = Fixture::new();
    let walks = |fixture: &mut Fixture| fixture.run(FROM_CONTAINER, &packet).walks;
    assert_eq!(walks(&mut fixture), [(Walk::Encapsulated, 1)]);

    fixture.set_peer_mtu(1, 1300);
    assert_eq!(walks(&mut fixture), [(Walk::MtuReported, 1)]);
    fixture.set_peer_mtu(1, 1500);
    assert_eq!(walks(&mut fixture), [(Walk::Encapsulated, 1)]);

    let mut peers: HashMap<_, u32, Peer> = fixture.map_unnoticed(map::PEER);
    let peer = peers.get(&1, 0).expect("the peer");
    peers.remove(&1).expect("removed");
    assert_eq!(
        walks(&mut fixture),
        [(Walk::Encapsulated, 1)],
        "no table is asked"
    );
    fixture.map::<HashMap<_, u32, Peer>>(map::PEER);
    assert_eq!(
        fixture.run(FROM_CONTAINER, &packet).reasons,
        [(Reason::NoPeer, 1)]
    );
    fixture
        .map::<HashMap<_, u32, Peer>>(map::PEER)
        .insert(1, peer, 0)
        .expect("insert");
    assert_eq!(walks(&mut fixture), [(Walk::Encapsulated, 1)]);

    let mut interfaces: HashMap<_, u32, Interface> = fixture.map(map::INTERFACE);
    let mut interface = interfaces.get(&1, 0).expect("the client");
    interface.flags |= INTERFACE_ENCRYPTED;
    interfaces.insert(1, interface, 0).expect("insert");
    assert_eq!(walks(&mut fixture), [(Walk::Encrypted, 1)]);
}
