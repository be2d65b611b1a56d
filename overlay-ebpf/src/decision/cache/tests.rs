use std::collections::BTreeSet;

use zerocopy::FromZeros as _;

use super::*;
use crate::packet::frame::Frame;

const LIFETIME: u64 = 25;

const NOW: Generation = Generation {
    time: 1000,
    epoch: 1,
    flow_epoch: 2,
};

/// A TCP segment with these flags from 10.1.0.2, port 1000, to 10.1.0.3, port 80.
fn segment(flags: u8) -> Vec<u8> {
    let ethernet = [2, 0, 0, 0, 0, 3, 2, 0, 0, 0, 0, 2, 8, 0];
    let ip = [
        0x45, 0, 0, 40, 0, 0, 0x40, 0, 64, 6, 0, 0, 10, 1, 0, 2, 10, 1, 0, 3,
    ];
    let tcp = [
        3, 232, 0, 80, 0, 0, 0, 1, 0, 0, 0, 1, 0x50, flags, 1, 0, 0, 0, 0, 0,
    ];
    [&ethernet[..], &ip, &tcp].concat()
}

fn seen(bytes: &[u8]) -> Option<ParsedHeaders> {
    let arrival = Arrival {
        sender: 0,
        length: bytes.len() as u32,
        gso_size: 0,
        ifindex: 7,
        peer: Address::UNSPECIFIED,
        vni: 0,
    };
    read::<_, 0, true>(&Frame(bytes), &arrival)
}

fn entry_of(seen: &ParsedHeaders, scope: Scope) -> Entry {
    let mut entry = Entry {
        gso: super::Gso::Always,
        encrypted: Encrypted { vni: 0, peer: 0 },
        key: seen.key,
        made: NOW,
        tracking: Tracking::default(),
        length: 0,
        scope,
        changes: 0,
        outer_length: 0,
        verdict: Verdict::PASS,
        headers: Headers::new_zeroed(),
        class: 0,
        random: 0,
        missed: 0,
        translated: seen.key.flow,
    };
    entry.record(seen, seen);
    entry
}

#[test]
fn an_entry_is_about_every_byte_that_a_decision_reads() {
    let packet = segment(0x10);
    let matches = |scope, at: usize| {
        let mut other = packet.clone();
        other[at] ^= 0x20;
        seen(&other)
            .is_some_and(|other| entry_of(&seen(&packet).unwrap(), scope).matches(&other, scope))
    };
    let read_by = |scope| {
        (0..packet.len())
            .filter(|at| !matches(scope, *at))
            .collect::<Vec<_>>()
    };
    // Ethernet and the IP version, fragmentation, the protocol, and the addresses.
    let of_pair = (0..15).chain([20, 21, 23]).chain(26..34);

    assert_eq!(read_by(Scope::Pair), of_pair.clone().collect::<Vec<_>>());
    assert_eq!(
        read_by(Scope::Flow),
        of_pair.chain(34..38).collect::<Vec<_>>()
    );
}

#[test]
fn an_entry_ends_with_its_time_and_its_epochs() {
    let steady = seen(&segment(0x10)).unwrap();
    let holds = |seen: &ParsedHeaders, now| {
        [Scope::Pair, Scope::Flow]
            .map(|scope| entry_of(&steady, scope).is_valid_for(seen, scope, &now, LIFETIME))
    };
    let later = |ticks| Generation {
        time: NOW.time + ticks,
        ..NOW
    };

    assert_eq!(holds(&steady, later(LIFETIME - 1)), [true, true]);
    assert_eq!(holds(&steady, later(LIFETIME)), [false, false]);
    assert_eq!(
        holds(&steady, Generation { epoch: 9, ..NOW }),
        [false, false]
    );
    assert_eq!(
        holds(
            &steady,
            Generation {
                flow_epoch: 9,
                ..NOW
            }
        ),
        [true, false]
    );
    assert_eq!(
        holds(
            &ParsedHeaders {
                length: 41,
                ..steady
            },
            NOW
        ),
        [false, false]
    );
    for flag in [Tcp::SYN, Tcp::FIN, Tcp::RST] {
        assert_eq!(holds(&seen(&segment(flag)).unwrap(), NOW), [true, false]);
    }
}

#[test]
fn a_pause_starts_the_count_of_packets_again() {
    let seen = seen(&segment(0x10)).unwrap();
    let mut entry = entry_of(&seen, Scope::Flow);

    let counts = [1, 2, 3, 3 + 2 * LIFETIME].map(|ticks| {
        entry.begin(
            &seen,
            Scope::Flow,
            true,
            &Generation {
                time: NOW.time + ticks,
                ..NOW
            },
            LIFETIME,
        );
        entry.missed
    });

    assert_eq!(counts, [1, 2, 3, 1]);
}

#[test]
fn the_ports_of_one_client_spread_over_the_slots() {
    let mut key = seen(&segment(0x10)).unwrap().key;

    let slots: BTreeSet<u32> = (40_000..40_500_u16)
        .map(|port| {
            key.flow.source_port = port.to_be_bytes();
            slot(hash(&key, Scope::Flow, 0), SLOTS)
        })
        .collect();

    assert!(slots.len() > 400, "{}", slots.len());
}
