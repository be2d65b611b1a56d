//! Encrypted networks on a kernel that need not be able to encrypt: nothing leaves unencrypted, and only decrypted
//! packets are delivered.

use std::net::IpAddr;

use overlay_tests::{
    Counters, Namespace, Pair, StaticConfig, Underlay, Wiring,
    cluster::{self, BLUE, RED},
    setting::number,
    static_config::Network,
    traffic::{Capture, Cleartext, Form, ping},
};

use crate::{scene::Inbox, torrent::Torrent};

const BLUE_VNI: u32 = 4096;
const RED_VNI: u32 = 4097;

/// Forged packets of all forms together, without `OVERLAY_FORGERIES`.
const FORGERIES: u32 = 60_000;

/// Counters of packets that were delivered to a container.
const DELIVERIES: [&str; 4] = ["decapsulated", "tunnelled", "decrypted", "balanced-answer"];

/// A firewall whose rules accept everything before all others.
const ACCEPTS_EVERYTHING: &str = "add table inet first;
    add chain inet first in { type filter hook input priority -400; policy accept; };
    add rule inet first in accept;";

/// `BLUE` is encrypted, `RED` is not.
fn networks() -> Vec<Network> {
    vec![
        Network::new(BLUE, BLUE_VNI, &["10.1.0.0/23", "fd00:1::/64"]).encrypted(),
        Network::new(RED, RED_VNI, &["10.2.0.0/24"]),
    ]
}

/// Hosts `a` and `b`, and a machine `m` outside the cluster; the addresses of both containers in `RED`.
fn scene() -> (Pair, [IpAddr; 2]) {
    let wiring = Wiring::default();
    let (session, underlay) = Underlay::for_test(&["a", "b", "m"], wiring).expect("an underlay");
    let nodes = cluster::nodes(&underlay.machines()[..2]);
    let config = StaticConfig::new(nodes, networks()).audit_interval("1h");
    let pair = Pair::on(session, underlay, &config.external_keys()).expect("a pair");
    let red = [(&pair.one, &pair.a), (&pair.two, &pair.b)].map(|(guest, host)| {
        let attached = guest.attach(host, RED, &[]).expect("attached");
        attached.need_v4().expect("an address").into()
    });
    (pair, red)
}

fn forger(pair: &Pair) -> &Namespace {
    &pair.machines()[2].namespace
}

/// An unencrypted packet as `b` would send it to the container of `a`.
fn forgery(pair: &Pair, vni: u32, inner: (IpAddr, IpAddr)) -> Cleartext {
    let v4 = |place: usize| pair.machines()[place].v4.expect("an address");
    Cleartext {
        hosts: (v4(1), v4(0)),
        vni,
        inner,
        port: Inbox::PORT,
    }
}

/// Inner addresses in `BLUE` from `two` to `one`, of both families.
fn blue(pair: &Pair) -> [(IpAddr, IpAddr); 2] {
    [
        (pair.two.v4().into(), pair.one.v4().into()),
        (pair.two.v6().into(), pair.one.v6().into()),
    ]
}

fn counted(pair: &Pair, action: impl FnOnce()) -> Counters {
    let counted = Counters::during([&pair.a], || {
        action();
        Ok(())
    });
    let [counters] = counted.expect("counters");
    counters
}

#[test]
fn of_many_forgeries_none_is_delivered_and_all_are_counted() {
    let (pair, [red_one, red_two]) = scene();
    let nft = [ACCEPTS_EVERYTHING];
    pair.a.namespace().exec("nft", &nft).expect("a firewall");
    let server = Inbox::of(pair.one.namespace());
    let forms = [Form::Whole, Form::Options, Form::Parts];
    let all = number("OVERLAY_FORGERIES", FORGERIES);
    let each = all / (2 * 3) + 1;

    let counters = counted(&pair, || {
        for inner in blue(&pair) {
            for form in forms {
                let forgery = forgery(&pair, BLUE_VNI, inner);
                forgery.send(forger(&pair), form, each).expect("sent");
            }
        }
    });

    assert_eq!(server.count(), 0);
    for delivery in DELIVERIES {
        assert_eq!(counters.walk(delivery), 0, "{counters:?}");
    }
    assert_eq!(counters.losses(), [("cleartext", 6 * u64::from(each))]);
    // The same packet in the unencrypted network is delivered, so the form is not the reason for the refusal.
    let plain = forgery(&pair, RED_VNI, (red_two, red_one));
    let counters = counted(&pair, || {
        for form in forms {
            plain.send(forger(&pair), form, 10).expect("sent");
        }
    });
    assert_eq!(server.count(), 30, "{counters:?}");
}

#[test]
fn a_packet_is_taken_only_with_the_mark_of_the_node_that_has_its_sender() {
    let (pair, [red_one, red_two]) = scene();
    let server = Inbox::of(pair.one.namespace());
    let [v4, v6] = blue(&pair);
    let nobody = (cluster::BLUE_NOBODY.into(), v4.1);
    let own = (pair.one.v4().into(), v4.1);
    // The rule replaces the state that decrypts. Packets with IP options reach it, as the program does not drop them
    // before.
    let mark = |mark: &str| {
        let rules = format!(
            "add table ip marks; flush table ip marks;
            add chain ip marks in {{ type filter hook prerouting priority -350; }};
            add rule ip marks in udp dport 4789 meta mark set {mark};"
        );
        pair.a.namespace().exec("nft", &[&rules]).expect("a rule");
    };
    for (given, inner, expected) in [
        ("0xe5000001", v4, Ok("decrypted")),
        ("0xe5000001", v6, Ok("decrypted")),
        ("0xe5000001", nobody, Err("foreign-sender")),
        ("0xe5000001", own, Err("foreign-sender")),
        ("0xe5000002", v4, Err("foreign-sender")),
        ("0xe5000000", v4, Err("cleartext")),
        ("0x00000001", v4, Err("cleartext")),
        ("0x12000001", v6, Err("cleartext")),
    ] {
        mark(given);
        let counters = counted(&pair, || {
            for form in [Form::Options, Form::Parts] {
                let forgery = forgery(&pair, BLUE_VNI, inner);
                forgery.send(forger(&pair), form, 5).expect("sent");
            }
        });

        let case = format!("{given} {inner:?} {counters:?}");
        match expected {
            Ok(walk) => {
                assert_eq!(counters.walk(walk), 10, "{case}");
                assert_eq!(counters.losses(), [], "{case}");
                assert_eq!(server.count(), 10, "{case}");
            }
            Err(reason) => {
                assert_eq!(counters.losses(), [(reason, 10)], "{case}");
                assert_eq!(server.count(), 0, "{case}");
            }
        }
    }
    // Unencrypted networks accept packets with any mark, and remove it.
    mark("0xe5000001");
    let plain = forgery(&pair, RED_VNI, (red_two, red_one));
    let counters = counted(&pair, || {
        plain.send(forger(&pair), Form::Options, 5).expect("sent");
    });
    assert_eq!(counters.walk("tunnelled"), 5, "{counters:?}");
    assert_eq!(server.count(), 5);
}

#[test]
fn without_policies_nothing_of_an_encrypted_network_leaves() {
    let (pair, [_, red_two]) = scene();
    let directory = pair.session().directory();
    let filter = "udp port 4789 or (ip[6:2] & 0x1fff != 0)";
    let capture = Capture::start(pair.a.namespace(), "eth0", filter, 100, directory);
    let capture = capture.expect("a capture");

    let counters = counted(&pair, || {
        for target in pair.targets() {
            let count = ping(pair.one.namespace(), target, 3).expect("a ping");
            assert_eq!(count.received, 0);
        }
        // Too large for one packet, but it may be fragmented.
        let large = ["-c", "2", "-W", "1", "-M", "dont", "-s", "3000"];
        let target = pair.two.v4().to_string();
        let arguments = [&large[..], &[&target]].concat();
        let pinged = pair.one.exec("ping", &arguments);
        assert!(pinged.is_err(), "{pinged:?}");
    });

    assert!(counters.walk("encrypted") >= 8, "{counters:?}");
    assert!(counters.drop("unencrypted") >= 8, "{counters:?}");
    assert_eq!(counters.walk("encapsulated"), 0, "{counters:?}");
    assert_eq!(capture.stop().expect("packets"), [0; 0]);
    // The unencrypted network still works.
    let count = ping(pair.one.namespace(), red_two, 3).expect("a ping");
    assert!(count.is_complete(), "{count:?}");
}

#[test]
fn the_guard_stands_as_long_as_anything_is_encrypted() {
    let (mut pair, _) = scene();
    let attached = |pair: &Pair| -> u32 {
        let checks = pair.a.overlay_json(&["doctor"]).expect("no fault");
        let mut checks = checks.as_array().expect("a list").iter();
        let programs = checks.find(|check| check["name"] == "programs");
        let detail = programs.expect("a check")["detail"].as_str().expect("text");
        let number = detail.split(' ').next().expect("a word");
        number.parse().expect("a number")
    };
    // Outside access needs the same program.
    let plain = cluster::config(&pair.machines()[..2]).without_outside();
    let encrypted = plain.clone().networks(networks()).external_keys();
    let configure = |pair: &mut Pair, config: &StaticConfig| {
        for host in [&mut pair.a, &mut pair.b] {
            host.write_config(config).expect("written");
            host.restart_agent().expect("restarted");
        }
    };

    configure(&mut pair, &plain);
    let unguarded = attached(&pair);
    let torrent = Torrent::start(
        pair.one.namespace(),
        pair.two.namespace(),
        pair.targets()[0],
        100,
    );
    configure(&mut pair, &encrypted);

    assert_eq!(attached(&pair), unguarded + 1);
    torrent.expect_stopped("its network is encrypted, and has no keys");
}
