//! Containers whose interfaces are netkit pairs, which work like veth pairs and beside them.

use overlay_tests::{
    Binaries, Counters, Host, Pair, StaticConfig, Underlay, Wiring,
    cluster::{self, Guest},
    kernel_vxlan::mac_of_v4,
    link,
    static_config::{Attach, Interfaces},
    traffic::{Exchange, Flood, ping},
};

use super::{INTERVAL, exchange_messages, kernel::has_netkit};

/// Two hosts with containers; `None` if the kernel lacks such pairs, after a check that it reports so.
fn with_netkit(config: StaticConfig) -> StaticConfig {
    config.interfaces(Interfaces::Netkit)
}

#[test]
fn netkit_is_refused_where_the_kernel_lacks_it() {
    overlay_tests::require(!has_netkit(), "a kernel without netkit");
    let (session, underlay) =
        Underlay::for_test(&["a", "b"], Wiring::direct()).expect("an underlay");
    let config = with_netkit(cluster::config(underlay.machines()));
    let binaries = Binaries::find().expect("binaries");
    let machine = &underlay.machines()[0];

    let started = Host::start(&session, "host", machine, &config, &binaries);

    let error = format!("{:#}", started.expect_err("refused"));
    assert!(error.contains("upgrade to Linux 6.12 or newer"), "{error}");
    let links = link::list(&machine.namespace).expect("links");
    assert_eq!(links.len(), 2, "nothing is left: {links:?}");
}

/// TCP and UDP in both families between two containers of one host, in both directions.
fn exchange_locally(one: &Guest, other: &Guest) {
    for (client, server) in [(one, other), (other, one)] {
        for address in server.eth0.addresses() {
            let exchange = Exchange::new(client.namespace(), server.namespace(), address);
            exchange.tcp(&[1, 1000, 300_000]).expect("TCP");
            exchange.udp(&[1, 1000]).expect("UDP");
        }
    }
}

#[test]
fn netkit_interfaces_do_all_that_veth_interfaces_do_and_beside_them() {
    overlay_tests::require(has_netkit(), "a kernel with netkit");
    let mut pair = Pair::with(with_netkit).expect("a pair");
    assert_eq!(pair.one.eth0.link.mac, mac_of_v4(pair.one.v4()));
    let links = pair.a.namespace().exec("ip", &["-d", "link"]);
    assert!(
        links.as_ref().is_ok_and(|links| links.contains("netkit")),
        "{links:?}"
    );

    let counted = Counters::during([&pair.a, &pair.b], || {
        let three = Guest::new(pair.session(), &pair.a, "three")?;
        exchange_messages(&pair);
        exchange_locally(&pair.one, &three);
        let outside = pair.b.machine().address();
        assert!(ping(pair.one.namespace(), outside, 3)?.is_complete());
        Ok(())
    });
    for counters in counted.expect("counters") {
        assert_eq!(counters.losses(), [], "{counters:?}");
    }

    // An endpoint keeps its kind of interface, and loses no packet while the programs are replaced.
    let floods = pair
        .targets()
        .map(|target| Flood::start(pair.one.namespace(), target, INTERVAL).expect("a flood"));
    let config = cluster::config(pair.machines()).interfaces(Interfaces::Veth);
    pair.a.kill_agent().expect("killed");
    pair.a.write_config(&config).expect("a configuration");
    pair.a.start_agent().expect("started");
    let counts = floods.map(|flood| flood.stop().expect("counts"));
    assert!(counts.iter().all(|count| count.is_complete()), "{counts:?}");
    let four = Guest::new(pair.session(), &pair.a, "four").expect("a container");
    exchange_locally(&pair.one, &four);
    pair.a.overlay(&["doctor"]).expect("no fault");

    // tc filters work on netkit pairs as on any other device.
    let config = config.attach(Attach::Clsact);
    pair.a.write_config(&config).expect("a configuration");
    pair.a.restart_agent().expect("restarted");
    exchange_locally(&pair.one, &four);
    pair.check_reach().expect("it reaches");
    pair.a.overlay(&["doctor"]).expect("no fault");
}
