//! Containers with chosen addresses, and on several networks.

use crate::scene::{A, B, Scene};

pub(crate) fn a_container_has_the_addresses_that_it_was_given(scene: &Scene) {
    scene.network("blue", "--subnet 10.9.1.0/24");
    let options = "--network blue --ip 10.9.1.77 --mac-address 02:11:22:33:44:55";
    let web = scene.run(A, "web", options);
    let shop = scene.run(B, "shop", "--network blue");

    assert_eq!(web.address("blue"), "10.9.1.77");
    assert_eq!(
        web.sh("cat /sys/class/net/eth0/address"),
        "02:11:22:33:44:55"
    );
    shop.finds("10.9.1.77", &web);
    scene.sh(A, "docker restart web");
    assert_eq!(web.address("blue"), "10.9.1.77");
    shop.reaches(&web);
}

pub(crate) fn a_running_container_joins_and_leaves(scene: &Scene) {
    scene.network("blue", "");
    scene.network("red", "");
    let web = scene.run(A, "web", "--network blue");
    let shop = scene.run(B, "shop", "--network red");

    scene.sh(A, "docker network connect --alias www red web");

    shop.reaches(&web);
    shop.finds("www", &web);
    web.reaches(&shop);
    scene.sh(A, "docker network disconnect red web");
    assert_eq!(web.sh("ls /sys/class/net"), "eth0\nlo");
    for name in ["web", "www"] {
        // The exit status for a name that is not found.
        shop.await_success(&format!(
            "getent hosts {name} || status=$?; test \"$status\" = 2"
        ));
    }
    scene.sh(A, "docker network connect red web");
    shop.reaches(&web);
}

pub(crate) fn a_container_is_on_two_networks_of_the_swarm(scene: &Scene) {
    scene.network("blue", "");
    scene.network("red", "");
    let both = scene.run(A, "both", "--network blue");
    scene.sh(A, "docker network connect red both");
    let of_blue = scene.run(B, "of-blue", "--network blue");
    let of_red = scene.run(B, "of-red", "--network red");

    for other in [&of_blue, &of_red] {
        both.reaches(other);
        other.reaches(&both);
    }
    scene.refusal(B, "docker exec of-red ping -c1 -W1 of-blue");
}

pub(crate) fn a_container_is_also_on_a_network_of_docker_alone(scene: &Scene) {
    scene.network("blue", "--subnet 10.9.1.0/24");
    scene.sh(A, "docker network create local");
    let both = scene.run(A, "both", "--network local");
    scene.sh(A, "docker network connect blue both");
    let near = scene.run(A, "near", "--network local");
    let far = scene.run(B, "far", "--network blue");

    for other in [&near, &far] {
        both.reaches(other);
        other.reaches(&both);
    }
    // The way out is that of the first network by name, as with Docker's own drivers.
    let way = both.sh("ip route get 203.0.113.1");
    assert!(way.contains("via 10.9.1.1"), "{way}");
}

pub(crate) fn an_internal_network_has_no_way_out(scene: &Scene) {
    scene.network("inner", "--internal");
    let web = scene.run(A, "web", "--network inner");
    let shop = scene.run(B, "shop", "--network inner");

    web.reaches(&shop);
    shop.reaches(&web);
    assert_eq!(web.sh("ip route show default"), "");
    assert_eq!(web.sh("ls /sys/class/net"), "eth0\nlo");
}

pub(crate) fn a_network_carries_both_families(scene: &Scene) {
    scene.network("six", "--ipv6");
    let web = scene.run(A, "web", "--network six");
    let shop = scene.run(B, "shop", "--network six");

    for family in ["-4", "-6"] {
        web.await_success(&format!("ping {family} -c1 -W2 shop"));
        shop.await_success(&format!(
            "curl {family} --silent --max-time 5 web | grep {}",
            web.id
        ));
    }
    assert!(!web.sh("ip -6 route show default").is_empty());
}
