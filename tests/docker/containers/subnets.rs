//! What `docker network create` can say about addresses.

use std::collections::BTreeSet;

use crate::{
    networks::DRIVERS,
    scene::{A, B, Scene},
};

/// Creates the network `red` on the worker, and waits until the manager's Docker has it.
fn create(scene: &Scene, options: &str) {
    scene.sh(B, &format!("docker network create {DRIVERS} {options} red"));
    scene.await_success(A, "docker network inspect red");
}

pub(crate) fn a_range_and_reserved_addresses_hold_on_every_host(scene: &Scene) {
    // An earlier network has given back an address outside the range.
    scene.network("blue", "--subnet 10.9.1.0/24");
    scene.sh(A, "docker run --rm --network blue box:1 true");
    scene.await_success(A, "overlay network rm blue");
    for place in [A, B] {
        scene.await_removal(place, "blue");
    }
    create(
        scene,
        "--subnet 10.9.1.0/24 --ip-range 10.9.1.128/30 --aux-address printer=10.9.1.130",
    );

    let web = scene.run(A, "web", "--network red");
    let shop = scene.run(B, "shop", "--network red");
    let fixed = scene.run(B, "fixed", "--network red --ip 10.9.1.7");

    let given = BTreeSet::from([web.address("red"), shop.address("red")]);
    assert_eq!(given, ["10.9.1.129", "10.9.1.131"].map(String::from).into());
    assert!(web.sh("ip route show default").contains("via 10.9.1.128"));
    web.reaches(&shop);
    web.finds("10.9.1.7", &fixed);
    let refusal = scene.refusal(A, "docker run --network red --ip 10.9.1.130 box:1 true");
    assert!(refusal.contains("reserved"), "{refusal}");
}

pub(crate) fn containers_fill_several_subnets_of_one_family(scene: &Scene) {
    create(
        scene,
        "--subnet 10.9.1.0/30 --subnet 10.9.2.0/30 --gateway 10.9.2.2",
    );

    let web = scene.run(A, "web", "--network red --publish 8080:80");
    let shop = scene.run(B, "shop", "--network red --publish 8080:80");

    let given = BTreeSet::from([web.address("red"), shop.address("red")]);
    assert_eq!(given, ["10.9.1.2", "10.9.2.1"].map(String::from).into());
    web.reaches(&shop);
    shop.reaches(&web);
    web.await_success(&format!("curl --max-time 5 {}:8080", scene.address(B)));
    shop.await_success(&format!("curl --max-time 5 {}:8080", scene.address(A)));
}

pub(crate) fn free_subnets_have_the_requested_families_and_sizes(scene: &Scene) {
    create(scene, "--ipv6 --subnet 0.0.0.0/27");

    let web = scene.run(A, "web", "--network red");
    let _shop = scene.run(B, "shop", "--network red");

    let addresses = web.sh("ip -brief address show eth0");
    assert!(addresses.contains("/27 fd"), "{addresses}");
    for family in ["-4", "-6"] {
        web.await_success(&format!("ping {family} -c1 -W2 shop"));
    }
}
