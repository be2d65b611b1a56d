//! Network policies hold, and DNS answers follow them, while the agent hangs or restarts.

use crate::{
    A, CLIENT, NAMES, SERVICE, Scene,
    absent_agent::{NO_WATCHDOG, SIGNAL},
};

/// The number of sockets that systemd stores for containers. The agent's other descriptors are not named after a namespace's cookie.
const STORED: &str =
    "systemd-analyze fdstore overlay-agent.service | grep -E '^dns-[0-9a-f]+[tu] ' | wc -l";

/// Runs a command in the task of a service.
fn inside(service: &str) -> String {
    format!("docker exec $(docker ps --quiet --filter name={service})")
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn policies_hold_while_the_agent_restarts_or_hangs() {
    let scene = Scene::installed(&NAMES[..=A]);
    scene.require_docker(28);
    scene.sh(A, NO_WATCHDOG);
    scene.0.form_docker_swarm().expect("Docker Swarm");
    a_restart_hands_out_no_other_stacks_name(&scene);
    a_task_that_starts_as_the_agent_hangs_is_closed(&scene);
}

/// The example of docs/policies.md.
fn a_restart_hands_out_no_other_stacks_name(scene: &Scene) {
    scene.sh(
        A,
        "docker network create --driver overlay-ebpf:latest --opt allow-from=stack shared",
    );
    let deploy = |stack| {
        scene.sh(A, &format!(
            "echo '{{services: {{db: {{image: \"box:1\", networks: [shared]}}}}, networks: {{shared: {{external: true}}}}}}' |
            docker stack deploy --detach --resolve-image never --compose-file - {stack}"
        ));
    };
    let shop = inside("shop_db");
    deploy("shop");
    scene.await_success(A, &format!("{shop} getent hosts shop_db"));
    // While no name has two owners, no query has to wait for a restart.
    assert_eq!(scene.sh(A, &format!("sleep 3; {STORED}")), "0");
    deploy("blog");
    scene.await_success(A, &format!("{shop} getent hosts shop_db blog_db"));
    // Each of the two tasks has two sockets.
    scene.await_success(A, &format!("test $({STORED}) = 4"));
    let own = scene.sh(A, &format!("{shop} dig +short shop_db"));

    let answers = scene.sh(A, &format!(
        "{shop} sh -c 'until test -e /stop; do dig +short +time=30 db; touch /asked; done' &
        until {shop} test -e /asked; do sleep 0.1; done; systemctl restart overlay-agent; sleep 3; {shop} touch /stop; wait $!"
    ));

    assert!(
        !answers.is_empty() && answers.lines().all(|it| it == own),
        "not {own}: {answers}"
    );
}

/// The agent stops as soon as Docker has added the task to its gateway, and so before Docker's last call.
fn a_task_that_starts_as_the_agent_hangs_is_closed(scene: &Scene) {
    let task = inside("late");
    let ping = format!("{task} ping -c1 -W2 {CLIENT}");
    scene.sh(A, &format!(
        "docker network create --driver overlay-ebpf:latest ours; pid=$(systemctl show --property MainPID --value overlay-agent)
        {SERVICE} --name late --network ours --replicas 0 --label overlay.allow-to=none --publish 8080:80 box:1
        until overlay service ls | grep late; do sleep 0.1; done
        before=(/sys/class/net/docker_gwbridge/brif/*); docker service scale --detach late=1
        until now=(/sys/class/net/docker_gwbridge/brif/*); ((${{#now[@]}} > ${{#before[@]}} || SECONDS > 120)); do :; done
        kill -STOP $pid"
    ));

    // Docker gives up each call after 30 s. If it had not joined our network yet, the start fails, and nothing runs.
    scene.await_success(
        A,
        &format!("{task} true || docker service ps late | grep Failed"),
    );
    scene.sh(A, &format!("if {ping}; then exit 1; fi"));
    let up = scene.sh(
        A,
        &format!("{task} ip -oneline link show up | grep --count eth || true"),
    );
    assert!(
        ["0", "2"].contains(&up.as_str()),
        "the interface on Docker's ingress network is up: {up}"
    );

    scene.sh(A, &format!("{SIGNAL} CONT"));
    scene
        .port(A, 8080)
        .await_answer(crate::AGREED)
        .expect("an answer");
    scene.sh(A, &format!("if {ping}; then exit 1; fi; docker service update --detach --no-resolve-image --label-rm overlay.allow-to late"));
    scene.await_success(A, &ping);
}
