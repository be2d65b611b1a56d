//! Names of containers, which Docker's own resolver asks the agent for.

use overlay_tests::names::KILL_SWITCH;

use crate::scene::{A, B, Scene};

pub(crate) fn containers_of_two_hosts_reach_each_other_by_name(scene: &Scene) {
    scene.network("blue", "");
    let web = scene.run(A, "web", "--network blue");
    let shop = scene.run(B, "shop", "--network blue");

    web.reaches(&shop);
    shop.reaches(&web);
}

pub(crate) fn a_container_has_aliases_and_a_short_id(scene: &Scene) {
    scene.network("blue", "");
    let web = scene.run(
        A,
        "web",
        "--network blue --network-alias www --network-alias pages",
    );
    let shop = scene.run(B, "shop", "--network blue");

    for name in ["www", "pages", &web.id, "web.blue"] {
        shop.finds(name, &web);
    }
}

pub(crate) fn an_address_leads_back_to_the_name(scene: &Scene) {
    scene.network("blue", "");
    let web = scene.run(A, "web", "--network blue");
    let shop = scene.run(B, "shop", "--network blue");
    shop.reaches(&web);

    let address = web.address("blue");
    let found = shop.sh(&format!("dig +short -x {address}"));

    assert_eq!(found, "web.blue.");
}

/// From the first query on, as on a network of Docker's own.
pub(crate) fn names_resolve_behind_a_containers_own_firewall(scene: &Scene) {
    scene.network("blue", "");
    scene.sh(A, "docker network create plain");

    for network in ["plain", "blue"] {
        let options = format!("--network {network}");
        let web = scene.run(A, &format!("web-{network}"), &options);
        let shop = scene.run(A, &format!("shop-{network}"), &options);
        web.reaches(&web);
        let process = format!(
            "$(docker inspect --format '{{{{.State.Pid}}}}' {})",
            shop.name
        );
        scene.sh(
            A,
            &format!("nsenter --net --target {process} nft '{KILL_SWITCH}'"),
        );

        for protocol in ["+notcp", "+tcp"] {
            let found = shop.sh(&format!("dig +short +tries=1 {protocol} {}", web.name));
            assert_eq!(found, web.address(network), "{network} {protocol}");
        }
    }
}

pub(crate) fn a_name_that_could_not_be_saved_is_reported_and_retried(scene: &Scene) {
    scene.network("blue", "");
    let (web, client) = (
        scene.run(A, "web", "--network blue"),
        scene.run(B, "client", "--network blue"),
    );
    client.finds("web", &web);
    let obstacle = "/var/lib/overlay/endpoints/$(docker inspect --format '{{.NetworkSettings.Networks.blue.EndpointID}}' shop).new";

    scene.sh(
        A,
        &format!(
            "mkdir {}; docker rename web shop",
            obstacle.replace("shop", "web")
        ),
    );

    scene.await_success(
        A,
        "overlay doctor | grep 'container shop: could not give it its names'",
    );
    scene.sh(A, &format!("rmdir {obstacle}"));
    scene.await_no_finding(A, "its names");
    client.await_success("getent hosts shop");
}
