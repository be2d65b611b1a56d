//! The static cluster in `examples/`.

use overlay_tests::{Binaries, Container, Host, Underlay, Wiring, traffic::ping};

const FILE: &str = include_str!("../../examples/static-cluster.yaml");

#[test]
fn the_example_of_a_static_cluster_connects_its_hosts() {
    let (session, underlay) =
        Underlay::for_test(&["a", "b"], Wiring::direct()).expect("an underlay");
    let binaries = Binaries::find().expect("programs");
    let [a, b] = [0, 1].map(|place| {
        // The hosts of a test share a host name, so this adds `node`.
        let host = Host::of_swarm(&session, "h", &underlay.machines()[place], &binaries, FILE);
        let mut host = host.expect("a host");
        host.start_agent().expect("an agent");
        host
    });
    let [server, client] =
        ["server", "client"].map(|name| Container::new(&session, name).expect("a container"));

    for (network, address) in [("blue", "10.1.0.10"), ("back", "10.2.0.10")] {
        server
            .attach(&a, network, &["--ip", address])
            .expect("an endpoint");
        client.attach(&b, network, &[]).expect("an endpoint");

        let count =
            ping(client.namespace(), address.parse().expect("an address"), 3).expect("a count");
        assert!(count.is_complete(), "{network}: {count:?}");
    }
}
