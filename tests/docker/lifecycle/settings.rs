//! What Docker's swarm is told holds for ours.

use overlay_tests::process;

use crate::{A, AGREED, B, NAMES, Scene, secrets::STOP_AGENT};

const TASK: &str = "$(docker ps --quiet --filter name=web)";

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn the_data_path_the_lock_and_the_end_of_dockers_swarm_are_ours() {
    let mut scene = Scene::installed(&NAMES[..=B]);
    let [a, b] = [A, B].map(|place| scene.0.address(place).to_owned());
    for place in [A, B] {
        scene.sh(
            place,
            &format!("ip address add 198.51.100.{}/24 dev eth0", place + 1),
        );
    }
    scene.sh(
        A,
        &format!("docker swarm init --autolock --advertise-addr {a} --data-path-addr 198.51.100.1"),
    );
    let token = scene.sh(A, "docker swarm join-token --quiet worker");
    scene.sh(B, &format!("docker swarm join --advertise-addr {b} --data-path-addr 198.51.100.2 --token {token} {a}"));
    scene.sh(
        A,
        "docker network create --driver overlay-ebpf:latest front",
    );
    // No task may be rejected, although the cluster takes as long to form as on a busy host.
    scene.await_success(
        A,
        "docker network inspect --format '{{.Driver}}' front | grep .",
    );
    scene.sh(
        A,
        "systemctl kill --signal STOP --kill-whom main overlay-agent
        docker service create --detach --no-resolve-image --name web --network front --publish 8080:80 \
            --constraint node.hostname==b --restart-delay 1ms box:1
        sleep 12; systemctl kill --signal CONT --kill-whom main overlay-agent",
    );
    scene.port(A, 8080).await_answer(AGREED).expect("an answer");

    traffic_takes_the_data_path(&scene);
    an_update_and_an_idle_service_give_no_warning(&scene);
    a_task_that_survives_a_signal_gets_connections(&scene);
    a_task_starts_without_our_managers(&scene);
    crate::names::no_lookup_fails_during_an_upgrade_or_after_a_crash(&scene);
    let refusal = process::capture(&mut scene.0[A].command(&["overlay-agent", "disable-plugin"]))
        .expect("an end");
    assert!(
        !refusal.status.success() && refusal.stderr.contains("networks: front;"),
        "{}",
        refusal.stderr
    );
    a_manager_is_locked_as_long_as_docker_is(&mut scene);

    for place in [B, A] {
        scene.sh(place, "docker swarm leave --force");
        scene.await_success(place, "overlay status | grep 'not part of a cluster'");
        scene.sh(
            place,
            "docker run --detach --hostname plain --publish 8080:80 box:1",
        );
        let address = scene.0.address(place);
        scene.await_success(
            A + B - place,
            &format!("curl --max-time 2 {address}:8080 | grep plain"),
        );
    }
    assert_eq!(
        scene.sh(
            A,
            "overlay-agent disable-plugin >&2; docker plugin ls --quiet"
        ),
        ""
    );
}

fn traffic_takes_the_data_path(scene: &Scene) {
    for (subnet, is_open) in [("192.0.2.0/24", true), ("198.51.100.0/24", false)] {
        let rules = format!(
            "table netdev cut {{ chain a {{ type filter hook ingress device to-a priority 0; \
             ip daddr {subnet} udp dport 4788 drop; }}; }}"
        );
        scene.client().exec("nft", &[&rules]).expect("a rule");
        let attempt = scene.port(A, 8080).request().expect("a request");
        scene
            .client()
            .exec("nft", &["delete table netdev cut"])
            .expect("no rule");

        assert_eq!(attempt.is_answered(), is_open, "without VXLAN to {subnet}");
    }
}

fn an_update_and_an_idle_service_give_no_warning(scene: &Scene) {
    // These hosts have no route to a resolver.
    const QUIET: &str = "overlay doctor --all-nodes | awk '/^(!|✗)/ && !/resolvers/ { print; found = 1 } END { exit found || !NR }' >&2";
    scene.sh(A, "docker service create --detach --no-resolve-image --name idle --network front --replicas 0 box:1");
    scene.await_success(A, &format!("overlay service ls | grep idle && {QUIET}"));

    scene.sh(A, &format!("docker service update --quiet --force --update-monitor 1ms web & while kill -0 $!; do {QUIET}; done; wait $!"));

    scene.port(A, 8080).await_answer(AGREED).expect("an answer");
}

fn a_task_that_survives_a_signal_gets_connections(scene: &Scene) {
    let load = scene.port(A, 8080).load(1, crate::INTERVAL);
    scene.sh(B, &format!("docker kill --signal QUIT {TASK}; sleep 1"));
    load.stop().expect("requests").assert_answered();
}

fn a_task_starts_without_our_managers(scene: &Scene) {
    scene.sh(A, "systemctl kill --signal STOP overlay-agent");
    let before = scene.sh(B, &format!("docker kill {TASK}"));
    scene.await_success(
        B,
        &format!("task={TASK}; test $task != {before}; docker exec $task ip route get 10.0.1.200"),
    );
    scene.sh(A, "systemctl kill --signal CONT overlay-agent");
    scene.port(A, 8080).await_answer(AGREED).expect("an answer");
    scene.await_absence(A, "docker service ps web", "Rejected");
}

fn a_manager_is_locked_as_long_as_docker_is(scene: &mut Scene) {
    let token = scene.sh(A, "overlay swarm join-token --quiet manager");
    let secret = token.rsplit('-').next().expect("a secret");
    // The agent's own unlock key is in the record, which stays sealed for the earlier token.
    scene.sh(
        A,
        &format!("{STOP_AGENT}; docker swarm join-token --rotate manager"),
    );
    let file = "md5sum /var/lib/docker/swarm/certificates/swarm-node.key";
    let before = scene.sh(A, file);
    let key = scene.sh(A, "docker swarm unlock-key --rotate --quiet");
    scene.await_absence(A, file, &before);
    scene.0.power_off(A).expect("a power cut");
    scene.0.power_on(&[A]).expect("a boot");
    scene.sh(A, "ip address add 198.51.100.1/24 dev eth0");

    scene.await_success(A, "overlay swarm join-token manager 2>&1 | grep -i lock");
    let search = format!("grep -rl {secret} /var/lib/overlay /var/lib/docker/swarm || test $? = 1");
    assert_eq!(scene.sh(A, &search), "");

    scene.sh(A, &format!("docker swarm unlock <<<{key}"));
    scene.port(A, 8080).await_answer(AGREED).expect("an answer");
}
