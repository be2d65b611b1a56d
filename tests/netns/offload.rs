//! On a virtio NIC with tunnel offload, GSO packets take the vxlan device. Here a veth poses as one in the agent's /sys.

use std::{collections::BTreeSet, fs, os::unix::fs::PermissionsExt as _, time::Duration};

use overlay_tests::{
    Binaries, Counters, Pair, eventually, link,
    static_config::Encap,
    traffic::{Capture, Exchange},
    underlay::Families,
};

use crate::scene::{pair, wire};

/// Messages with and without GSO packets, in turns.
const LENGTHS: [usize; 6] = [1, 30_000, 100, 66_000, 1, 30_000];

fn with_virtio(families: Families) -> Pair {
    let mut pair = pair(wire(families).at_full_speed(), Encap::Auto);
    let mac = link::find(pair.a.namespace(), "eth0").expect("eth0").mac;
    let (real, agent) = (
        pair.a.binaries().clone(),
        pair.session().directory().join("agent"),
    );
    let script = format!(
        "#!/usr/bin/env -S unshare --mount sh -e
        mount -t tmpfs none /sys/class/net; nic=/sys/class/net/eth0
        mkdir -p $nic/device; ln -s virtio_net $nic/device/driver; echo {mac} >$nic/address
        exec '{}' \"$@\"",
        real.agent.display()
    );
    fs::write(&agent, script).expect("a script");
    fs::set_permissions(&agent, fs::Permissions::from_mode(0o755)).expect("a mode");
    pair.a
        .restart_with(&Binaries { agent, ..real })
        .expect("an agent");
    pair.check_reach().expect("replies");
    pair
}

fn talk(pair: &Pair) -> [Counters; 2] {
    let exchange = Exchange::new(
        pair.one.namespace(),
        pair.two.namespace(),
        pair.targets()[0],
    );
    Counters::during([&pair.a, &pair.b], || exchange.tcp(&LENGTHS)).expect("messages")
}

#[test]
fn gso_packets_take_the_device_with_the_same_outer_headers() {
    // The offsets of what routers and GRO tell flows apart by: class and label, or flags and TTL; ports; checksum.
    let of_v4: &[usize] = &[1, 6, 8, 20, 21, 22, 23, 26, 27];
    let of_v6: &[usize] = &[0, 1, 2, 3, 7, 40, 41, 42, 43, 46, 47];
    for (families, offsets) in [(Families::V4, of_v4), (Families::V6, of_v6)] {
        let pair = with_virtio(families);
        // Only packets with data: TCP sends some others from another socket, with another hash.
        let filter = format!("udp and greater 200 and src {}", pair.a.machine().address());
        pair.one
            .namespace()
            .sysctl("net.core.txrehash", "0")
            .expect("one hash");
        let capture = Capture::whole(
            pair.b.namespace(),
            "eth0",
            &filter,
            1000,
            pair.session().directory(),
        )
        .expect("a capture");

        let [sent, _] = talk(&pair);

        assert!(
            sent.walk("device") >= 3 && sent.walk("encapsulated") >= 3,
            "{sent:?}"
        );
        let packets = capture.packets().expect("packets");
        assert!(
            packets.iter().any(|it| it.len() < 1000) && packets.iter().any(|it| it.len() > 1500)
        );
        let fields = |packet: &Vec<u8>| offsets.iter().map(|at| packet[*at]).collect::<Vec<_>>();
        let flows: BTreeSet<_> = packets.iter().map(fields).collect();
        assert_eq!(flows.len(), 1, "{flows:?}");
        assert_all_have_arrived_once(&pair);
    }
}

fn assert_all_have_arrived_once(pair: &Pair) {
    eventually(
        Duration::from_secs(10),
        "each packet has arrived once",
        || {
            let [sent, received] = [&pair.a, &pair.b].map(|it| Counters::of(it).expect("counters"));
            sent.walk("device") + sent.walk("encapsulated")
                == received.walk("decapsulated") + received.walk("tunnelled")
        },
    );
}

#[test]
fn a_strict_output_chain_loses_no_gso_packet() {
    let pair = with_virtio(Families::V4);
    let nft = |script| pair.a.namespace().exec("nft", &[script]).expect("rules");
    assert!(talk(&pair)[0].walk("device") > 0);
    nft("table inet strict { chain out { type filter hook output priority 0; policy drop; }; }");
    std::thread::sleep(overlay_common::cache::LIFETIME);

    assert_eq!(talk(&pair)[0].walk("device"), 0);
    assert_all_have_arrived_once(&pair);

    nft("delete table inet strict");
    eventually(Duration::from_secs(30), "the device is used again", || {
        talk(&pair)[0].walk("device") > 0
    });
}

#[test]
fn a_nic_that_loses_its_tunnel_offload_no_longer_gets_the_devices_packets() {
    let pair = with_virtio(Families::V4);
    assert!(talk(&pair)[0].walk("device") > 0);

    pair.a
        .namespace()
        .exec("ethtool", &["-K", "eth0", "tx-udp_tnl-segmentation", "off"])
        .expect("no offload");

    eventually(
        Duration::from_secs(10),
        "the programs encapsulate all",
        || talk(&pair)[0].walk("device") == 0,
    );
}
