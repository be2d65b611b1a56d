//! A worker from a join that fails to the removal of the package.

use crate::{A, B, NAMES, Scene};

const BLOCK: &str = "nft 'table inet cut { chain out { type filter hook output priority 0; tcp dport 2378 drop; }; }'";

const OURS: &str =
    "docker network ls --format '{{.Driver}} {{.Name}}' | sed -n 's/^overlay-ebpf //p'";

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn it_names_the_port_that_it_lacks_and_a_purge_leaves_docker_no_network() {
    let scene = Scene::installed(&NAMES[..=B]);
    scene.0.form_docker_swarm().expect("Docker Swarm");
    scene.sh(B, BLOCK);
    scene.sh(
        A,
        "docker network create --driver overlay-ebpf:latest --attachable front",
    );
    let cause = format!("answers at {}:2378", scene.0.address(A));
    scene.await_success(B, &format!("overlay doctor | grep '{cause}'"));
    scene.sh(
        A,
        "docker service create --detach --no-resolve-image --name web --network front --constraint node.hostname==b box:1",
    );
    let error = format!("docker service ps --no-trunc web | grep '{cause}'");
    scene.await_success(A, &error);
    scene.sh(A, "docker service rm web");

    scene.sh(B, "nft delete table inet cut");
    scene.await_nodes(A, "a:Active:Leader b:Active:");
    scene.await_success(B, "overlay-agent disable-plugin");
    scene.sh(A, "overlay network create --attachable blue");
    scene.await_success(B, "docker network inspect blue");
    assert_eq!(scene.sh(B, OURS), "blue");

    scene.sh(B, "apt-get purge --yes overlay; test ! -e /run/overlay");
    assert_eq!(scene.sh(B, OURS), "");
    scene.sh(A, "overlay network inspect blue front");
}
