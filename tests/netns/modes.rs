//! Native and device encapsulation, which interoperate.

use overlay_tests::{
    Counters, Pair,
    cluster::{self},
    static_config::Encap,
    underlay::Families,
};

use crate::scene::{exchange_all, expect_only, pair, walks_of, wire};

/// Both nodes begin with `auto`. Then the first one changes its mode at each restart, and keeps its containers.
#[test]
fn a_native_node_and_a_device_node_understand_each_other() {
    for families in [Families::V4, Families::V6] {
        let mut pair = pair(wire(families), Encap::Auto);
        talk(&pair, Encap::Native, "native");
        for (encap, name) in [(Encap::Device, "device"), (Encap::Native, "native")] {
            let config = cluster::config(pair.machines()).encap(encap);
            pair.a.write_config(&config).expect("another configuration");
            pair.a.restart_agent().expect("a restart");
            talk(&pair, encap, name);
        }
    }
}

fn talk(pair: &Pair, encap: Encap, name: &str) {
    assert_eq!(pair.a.status().expect("a status")["encap"], name);
    for (from, to) in [(&pair.one, &pair.two), (&pair.two, &pair.one)] {
        let [a, b] =
            Counters::during([&pair.a, &pair.b], || exchange_all(from, to)).expect("a talk");
        expect_only(&a, &walks_of(encap));
        expect_only(&b, &walks_of(Encap::Native));
    }
}

#[test]
fn any_udp_port_will_do() {
    for encap in [Encap::Native, Encap::Device] {
        let pair = Pair::with(|config| config.encap(encap).port(8472)).expect("a pair");

        exchange_all(&pair.one, &pair.two).expect("a talk");
    }
}
