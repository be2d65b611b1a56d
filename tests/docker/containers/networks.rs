//! Networks: the swarm and all engines have the same.

use crate::scene::{A, B, Scene};

/// Both drivers, which belong together.
pub(crate) const DRIVERS: &str = "--driver overlay-ebpf --ipam-driver overlay-ebpf";

pub(crate) fn a_network_of_the_swarm_comes_to_every_engine_and_goes(scene: &Scene) {
    scene.network("blue", "--subnet 10.9.1.0/24");

    let subnet =
        "docker network inspect --format \"{{range .IPAM.Config}}{{.Subnet}}{{end}}\" blue";
    for place in [A, B] {
        assert_eq!(scene.sh(place, subnet), "10.9.1.0/24");
    }
    scene.sh(A, "overlay network rm blue");
    for place in [A, B] {
        scene.await_removal(place, "blue");
    }
}

pub(crate) fn a_network_made_by_docker_comes_to_every_host(scene: &Scene) {
    scene.sh(
        B,
        &format!("docker network create {DRIVERS} --subnet 10.9.2.0/24 red"),
    );
    scene.sh(B, &format!("docker network create {DRIVERS} free"));

    for name in ["red", "free"] {
        scene.await_success(A, &format!("docker network inspect {name}"));
        let here = scene.run(A, "here", &format!("--network {name}"));
        let there = scene.run(B, "there", &format!("--network {name}"));
        here.reaches(&there);
        scene.sh(A, "docker rm --force here");
        scene.sh(B, "docker rm --force there");
    }
    let subnet = "overlay network inspect --format \"{{.Subnets}}\" red";
    assert!(scene.sh(A, subnet).contains("10.9.2.0/24"));
}

pub(crate) fn a_network_unlike_the_one_of_the_swarm_is_refused_with_the_difference(scene: &Scene) {
    // Networks for services alone are not in Docker, so their names are free there.
    scene.sh(A, "overlay network create --subnet 10.9.4.0/24 red");
    let create = format!("docker network create {DRIVERS} --subnet 10.9.5.0/24 red");
    scene.sh(B, &create);

    let refusal = scene.refusal(B, "docker run --network red box:1 true");

    assert!(
        refusal.contains("10.9.4.0/24, not 10.9.5.0/24"),
        "{refusal}"
    );
    assert!(refusal.contains("docker network rm red"), "{refusal}");
}

pub(crate) fn a_network_made_by_docker_does_not_stand_for_a_later_one_of_its_name(scene: &Scene) {
    let create = format!("docker network create {DRIVERS} --subnet 10.9.6.0/24 red");
    scene.sh(A, &create);
    scene.await_success(B, "docker network inspect red");
    scene.sh(A, "overlay network rm red");
    scene.sh(A, "overlay network create --subnet 10.9.7.0/24 red");

    let refused = "docker run --rm --network red box:1 true 2>&1";
    scene.await_success(A, &format!("{refused} | grep 'not 10.9.6.0/24'"));
    scene.sh(A, "docker network rm red");

    scene.sh(A, "overlay network inspect red");
}

pub(crate) fn a_network_may_have_ipv6_first_or_alone(scene: &Scene) {
    scene.network("first", "--ipv6 --subnet fd00:9:1::/64");
    let id = "docker network inspect --format {{.Id}} first";
    let made = scene.sh(A, id);

    // Docker before 28 has no such networks.
    let version = scene.sh(A, "docker version --format {{.Server.Version}}");
    if version.as_str() >= "28" {
        scene.network("alone", "--ipv6 --ipv4=false");
        let web = scene.run(A, "web", "--network alone");
        let _shop = scene.run(B, "shop", "--network alone");
        web.sh("echo nameserver fd6f:7665:726c:53::53 > /etc/resolv.conf");
        web.await_success("ping -c1 -W2 shop");
    }
    scene.network("later", "");

    assert_eq!(scene.sh(A, id), made, "it is made once");
}

pub(crate) fn pruning_takes_nothing_from_other_hosts(scene: &Scene) {
    scene.sh(A, &format!("docker network create {DRIVERS} red"));
    scene.await_success(B, "docker network inspect red");
    let used = scene.run(B, "used", "--network red");

    scene.sh(A, "docker network prune --force");

    scene.await_success(A, "docker network inspect red");
    let fresh = scene.run(A, "fresh", "--network red");
    fresh.reaches(&used);
    used.reaches(&fresh);
}

pub(crate) fn a_worker_makes_its_network_again_with_other_settings(scene: &Scene) {
    let create = format!("docker network create {DRIVERS} --label com.docker.compose.project=app");
    for option in ["", "--internal"] {
        scene.sh(
            B,
            &format!("{create} {option} app && docker run --rm --network app box:1 true"),
        );
        let inspect = "docker network inspect --format '{{.Internal}} {{.Labels}}' app";
        let expected = format!("^{} .*compose.project:app", !option.is_empty());
        scene.await_success(A, &format!("{inspect} | grep '{expected}'"));

        scene.sh(B, "docker network rm app");
        scene.await_removal(A, "app");
    }
}
