//! More containers on one network of one host than a Linux bridge accepts.

use overlay_tests::{
    Swarm,
    neighbours::NeighbourLimit,
    swarm::{AGREED, await_reply},
    traffic::sweep,
};

const CONTAINERS: u32 = 1100;

#[test]
fn eleven_hundred_containers_of_one_host_answer_another_host() {
    let swarm = Swarm::start(&["a", "b"], 1).expect("a swarm");
    swarm
        .network("dense", &["--subnet=10.2.0.0/16"])
        .expect("a network");
    let attach = |number| {
        swarm
            .guest(0, "dense", &format!("box-{number}"))
            .expect("a container")
    };
    let containers: Vec<_> = (0..CONTAINERS).map(attach).collect();
    let addresses: Vec<_> = containers.iter().filter_map(|(_, it)| it.v4).collect();
    assert_eq!(addresses.len(), containers.len());
    let (far, _) = swarm.guest(1, "dense", "far").expect("a container");
    await_reply(&far, addresses[addresses.len() - 1].into(), AGREED).expect("a reply");
    // Both ends of each ping need a neighbour entry, and all namespaces share one table.
    let _limit = NeighbourLimit::raise(8 * u64::from(CONTAINERS)).expect("a higher limit");

    let silent = sweep(far.namespace(), &addresses).expect("pings");

    assert!(silent.is_empty(), "{silent:?}");
}
