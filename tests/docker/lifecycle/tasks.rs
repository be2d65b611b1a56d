//! Tasks start, and have names and ports, whenever they do on Docker's driver.

use crate::{A, B, CLIENT, DRIVERS, NAMES, SERVICE, Scene, secrets::STOP_AGENT};

/// Like nginx, it keeps its socket to the resolver until that fails. It prints the TTL of each answer for `web`: 2 from
/// the agent, and 600 from Docker's resolver.
const PROXY: &str = r#"import socket, time
while True:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as resolver:
        resolver.settimeout(30)
        resolver.connect(("127.0.0.11", 53))
        try:
            while True:
                time.sleep(0.2)
                resolver.send(b"id\1\0\0\1\0\0\0\0\0\0\5tasks\3web\0\0\1\0\1")
                print(int.from_bytes(resolver.recv(512)[-10:-6], "big"), flush=True)
        except OSError:
            pass"#;

const ON_A: &str = "--constraint node.hostname==a --endpoint-mode dnsrr";

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn tasks_answer_whenever_those_of_dockers_driver_do() {
    let mut scene = Scene::installed(&NAMES[..=B]);
    scene.0.form_docker_swarm().expect("Docker's swarm");
    scene.sh(A, "docker swarm update --autolock");
    for (name, driver, _) in DRIVERS {
        scene.sh(
            A,
            &format!("docker network create --attachable --driver {driver} {name}"),
        );
        a_host_name_waits_for_health(&scene, name);
    }
    the_first_lookup_has_dockers_order(&scene);
    a_kept_socket_returns_to_the_agent(&scene);
    // Docker reads this file, and otherwise waits for each interface.
    scene.sh(A, "grep -vx 0 /sys/class/net/ovl-headroom/bridge/stp_state");

    scene.sh(
        A,
        &format!("{SERVICE} --name moved --mode global --network dockers --publish 8080:80 box:1"),
    );
    scene.await_success(A, "docker service ls | grep 'moved.*2/2'");
    scene.await_nodes(A, "a:Active:Leader b:Active:");
    scene.0.power_off(B).expect("a power cut");
    scene.await_success(A, "docker node ls | grep Down");
    a_move_ends_without_the_node(&scene);
    a_restart_needs_no_docker(&scene);
    a_rotation_outlasts_the_config(&scene);
}

fn a_host_name_waits_for_health(scene: &Scene, name: &str) {
    scene.sh(
        A,
        &format!(
            "{SERVICE} {ON_A} --name web-{name} --network name={name},alias=web --hostname slow \
            --health-cmd 'test -e /ready' --health-interval 1s --health-start-period 20m box:1"
        ),
    );
    let task = format!("docker exec $(docker ps --quiet --filter name=web-{name})");
    scene.await_success(A, &format!("{task} true"));
    scene.sh(
        A,
        &format!("docker run --detach --name client-{name} --network {name} box:1"),
    );
    let look_up = format!("docker exec client-{name} getent hosts slow");

    assert_eq!(scene.sh(A, &format!("{look_up} || true")), "", "{name}");

    scene.sh(A, &format!("{task} touch /ready"));
    scene.await_success(A, &look_up);
}

/// Both networks have a `web`, and `dockers` comes first.
fn the_first_lookup_has_dockers_order(scene: &Scene) {
    let expected = scene.sh(A, "docker exec client-dockers getent hosts web");
    scene.sh(A, &format!(
        "{SERVICE} {ON_A} --name first --replicas 3 --restart-condition none --network dockers --network ours \
            --mount type=bind,src=/share,dst=/share --entrypoint sh box:1 -c 'getent hosts web >>/share/first'"
    ));
    scene.await_success(A, "test $(wc -l </share/first) = 3");
    assert_eq!(scene.sh(A, "uniq /share/first"), expected);
}

fn a_kept_socket_returns_to_the_agent(scene: &Scene) {
    const LAST: &str = "docker logs --tail 1 proxy";
    scene.sh(A, &format!("docker run --detach --name proxy --network ours --entrypoint python3 box:1 -Sc '{PROXY}'"));
    scene.await_success(A, &format!("{LAST} | grep -x 2"));
    scene.sh(A, &format!("{STOP_AGENT}; pkill --exact overlay-dns"));
    scene.await_success(A, &format!("{LAST} | grep -x 600"));
    scene.sh(A, "systemctl start overlay-docker.socket overlay-agent");
    scene.await_success(A, &format!("{LAST} | grep -x 2"));
}

/// Only our driver shows a task its client.
fn a_move_ends_without_the_node(scene: &Scene) {
    scene.sh(A, "docker service update --detach --no-resolve-image --update-monitor 1ms --network-rm dockers --network-add ours moved");
    scene.await_success(A, "overlay service ls | grep 'moved.*1/1'");
    scene.await_absence(A, "overlay service inspect moved", "overlay.docker.moving");
    let port = format!("{}:8080", scene.0.address(A));
    let answer = scene
        .client()
        .exec("curl", &["--noproxy", "*", "--max-time", "10", &port]);
    assert!(answer.expect("an answer").contains(CLIENT));
}

/// Docker's rotation ends when the node is removed. Ours takes minutes more.
fn a_rotation_outlasts_the_config(scene: &Scene) {
    const WARNS: &str = "overlay doctor --format json | grep 'CA and keys are being replaced'";
    scene.sh(
        A,
        "docker node rm --force b; docker swarm ca --rotate --quiet",
    );
    scene.await_success(A, WARNS);
    scene.sh(A, "docker config rm overlay-ebpf");
    scene.await_success(A, "docker config inspect overlay-ebpf");
    scene.sh(A, &format!("sleep 6; {WARNS}"));
}

fn a_restart_needs_no_docker(scene: &Scene) {
    scene.sh(
        A,
        "overlay swarm unlock-key --quiet | grep SWMKEY
        systemctl kill --signal STOP --kill-who main docker; systemctl restart overlay-agent",
    );
    scene.await_success(A, "overlay service ls | grep web-ours");
    scene.sh(A, "systemctl kill --signal CONT --kill-who main docker");
}
