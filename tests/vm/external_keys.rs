//! An encrypted network on a kernel that encrypts, with manual states and policies.

use std::net::IpAddr;

use overlay_tests::{
    Counters, Host, Pair,
    cluster::{BLUE, RED},
    esp,
    static_config::Network,
    traffic::Capture,
};

use super::exchange_messages;

/// Maximum number of captured packets; an exchange has fewer.
const MAX_PACKETS: u32 = 20_000;

/// The mark of packets that a state decrypted from the only peer.
const PEER: &str = "output-mark 0xe5000001 mask 0xffffffff";

pub(crate) const ESP: u8 = 50;
const UDP: u8 = 17;

/// A pair whose network is encrypted.
fn pair() -> Pair {
    let networks = vec![
        Network::new(BLUE, 4096, &["10.1.0.0/23", "fd00:1::/64"]).encrypted(),
        Network::new(RED, 4097, &["10.2.0.0/24"]),
    ];
    let pair = Pair::with(|config| config.networks(networks).external_keys());
    pair.expect("a pair")
}

/// Adds states and policies like an external program. Each host has one peer only, with number 1.
fn encrypt(pair: &Pair) {
    let address = |place: usize| pair.machines()[place].address();
    let hosts = [
        (&pair.a, address(0), address(1)),
        (&pair.b, address(1), address(0)),
    ];
    let spi = |sender| if sender == address(0) { 0x1001 } else { 0x1002 };
    for (host, own, other) in hosts {
        xfrm(
            host,
            &[
                // Packets without a state are dropped.
                "xfrm policy add dir out proto udp dport 4789 mark 0xe5000000 mask 0xff000000 priority 2000 action block"
                    .to_owned(),
                esp::state(own, other, spi(own), ""),
                esp::state(other, own, spi(other), PEER),
                format!(
                    "xfrm policy add src {own} dst {other} proto udp dport 4789 mark 0xe5000000 mask 0xffffffff dir out \
                     priority 1000 tmpl src {own} dst {other} proto esp reqid 1 mode transport"
                ),
            ],
        );
    }
}

fn xfrm(host: &Host, lines: &[String]) {
    host.namespace().ip(lines).expect("done");
}

/// The protocols of the IPv4 packets that enter and leave host `a` while `action` runs.
pub(crate) fn protocols(pair: &Pair, action: impl FnOnce()) -> Vec<u8> {
    let directory = pair.session().directory();
    let capture = Capture::whole(pair.a.namespace(), "eth0", "ip", MAX_PACKETS, directory);
    let capture = capture.expect("a capture");
    action();
    let packets = capture.packets().expect("packets");
    let mut protocols: Vec<u8> = packets.iter().map(|packet| packet[23]).collect();
    protocols.sort_unstable();
    protocols.dedup();
    protocols
}

/// On the same two hosts, in this order: the last test removes the states and policies.
#[test]
fn networks_are_encrypted_with_keys_of_another_program() {
    let pair = pair();
    encrypt(&pair);
    an_encrypted_network_has_only_esp_on_the_underlay(&pair);
    the_network_beside_it_stays_plain(&pair);
    packets_of_full_size_and_beyond_it_pass_encrypted(&pair);
    a_node_is_trusted_only_for_its_own_addresses(&pair);
    without_policies_and_states_nothing_leaves(&pair);
}

fn an_encrypted_network_has_only_esp_on_the_underlay(pair: &Pair) {
    let mut counted = [Counters::default(), Counters::default()];
    let seen = protocols(pair, || {
        let counters = Counters::during([&pair.a, &pair.b], || {
            exchange_messages(pair);
            Ok(())
        });
        counted = counters.expect("counters");
    });

    assert_eq!(seen, [ESP]);
    for counters in counted {
        assert_eq!(counters.losses(), [], "{counters:?}");
        assert!(counters.walk("encrypted") > 0, "{counters:?}");
        assert!(counters.walk("decrypted") > 0, "{counters:?}");
        assert_eq!(counters.walk("encapsulated"), 0, "{counters:?}");
    }
}

fn the_network_beside_it_stays_plain(pair: &Pair) {
    pair.one.attach(&pair.a, RED, &[]).expect("attached");
    let two = pair.two.attach(&pair.b, RED, &[]).expect("attached");
    let target: IpAddr = two.need_v4().expect("an address").into();

    let seen = protocols(pair, || {
        let count = overlay_tests::traffic::ping(pair.one.namespace(), target, 3);
        assert!(count.expect("a ping").is_complete());
    });

    assert_eq!(seen, [UDP]);
    pair.one.detach(&pair.a, RED).expect("detached");
    pair.two.detach(&pair.b, RED).expect("detached");
}

fn packets_of_full_size_and_beyond_it_pass_encrypted(pair: &Pair) {
    let target = pair.two.v4().to_string();
    let ping = |size: &str, fragments: &str| {
        let arguments = ["-c", "2", "-W", "5", "-M", fragments, "-s", size, &target];
        pair.one.exec("ping", &arguments)
    };

    let seen = protocols(pair, || {
        // 1500 less 20 for the outer IP header, 8 and 8 of ESP, 2 of its trailer, 16 of the ICV, 8 and 8 of UDP and
        // VXLAN, 14: 1416.
        ping("1388", "do").expect("it fits");
        ping("1389", "do").expect_err("one byte too many");
        ping("4000", "dont").expect("in parts");
    });

    assert_eq!(seen, [ESP]);
}

fn a_node_is_trusted_only_for_its_own_addresses(pair: &Pair) {
    pair.check_reach().expect("it reaches");
    let address = |place: usize| pair.machines()[place].address();
    let (a, b) = (address(0), address(1));
    let spi = 0x1002;
    let mark_as = |mark: &str| {
        let delete = format!("xfrm state delete src {b} dst {a} proto esp spi {spi}");
        xfrm(&pair.a, &[delete, esp::state(b, a, spi, mark)]);
    };
    // As if the state belonged to another node.
    mark_as("output-mark 0xe5000002 mask 0xffffffff");

    pair.check_reach().expect_err("it is not believed");

    let counters = Counters::of(&pair.a).expect("counters");
    assert!(counters.drop("foreign-sender") > 0, "{counters:?}");
    assert_eq!(counters.drop("cleartext"), 0, "{counters:?}");
    mark_as(PEER);
}

fn without_policies_and_states_nothing_leaves(pair: &Pair) {
    pair.check_reach().expect("it reaches");

    for gone in ["policy", "state"] {
        xfrm(&pair.a, &[format!("xfrm {gone} flush")]);
        let seen = protocols(pair, || {
            pair.check_reach().expect_err("it cannot");
        });

        // The other host may still answer earlier packets.
        assert!(!seen.contains(&UDP), "{gone}: {seen:?}");
    }
    let counters = Counters::of(&pair.a).expect("counters");
    assert!(counters.drop("unencrypted") > 0, "{counters:?}");
}
