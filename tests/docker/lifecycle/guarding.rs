//! Network policies hold, and DNS answers follow them, while the agent hangs, restarts, or does not know them.

use crate::{
    A, CLIENT, NAMES, SERVICE, Scene,
    absent_agent::{NO_WATCHDOG, SIGNAL},
};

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
    a_copy_of_a_task_gets_its_rules_and_not_its_clients(&scene);
    a_task_of_an_unknown_service_is_closed(&scene);
}

fn a_copy_of_a_task_gets_its_rules_and_not_its_clients(scene: &Scene) {
    scene.sh(
        A,
        &format!(
            "docker network create --driver overlay-ebpf:latest --attachable open
        {SERVICE} --name web --network open --container-label overlay.allow-to=none box:1
        docker run --detach --name client --network open box:1"
        ),
    );
    scene.await_success(A, "docker exec client curl --max-time 3 web");
    scene.await_success(A, &format!("docker exec client ping -c1 -W2 {CLIENT}"));

    scene.sh(
        A,
        "docker commit $(docker ps --quiet --filter name=web) copy
        docker run --detach --name copy --network open --label overlay.allow-to=none copy",
    );

    scene.await_success(A, "docker exec client curl --max-time 3 copy");
    scene.sh(
        A,
        &format!("if docker exec copy ping -c1 -W2 {CLIENT}; then exit 1; fi"),
    );
    let tasks = scene.sh(A, "docker exec client dig +short tasks.web");
    assert_eq!(tasks.lines().count(), 1, "{tasks}");
}

/// The cluster cannot copy the service while another one has its name. For its port, Docker puts the task on its gateway.
fn a_task_of_an_unknown_service_is_closed(scene: &Scene) {
    let task = inside("hidden");
    let ping = format!("{task} ping -c1 -W2 {CLIENT}");
    scene.sh(A, &format!(
        "docker network create --driver overlay-ebpf:latest --internal inner; overlay service create --name hidden --network open
        {SERVICE} --name hidden --network inner --publish 8081:80 box:1"
    ));
    scene.await_success(A, &format!("{task} true"));

    scene.sh(A, &format!("if {ping}; then exit 1; fi"));

    scene.sh(A, "overlay service rm hidden");
    scene.await_success(A, &ping);
    let answered = scene.port(A, 8081).await_answer(crate::AGREED);
    answered.expect("an answer");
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
    deploy("blog");
    scene.await_success(A, &format!("{shop} getent hosts shop_db blog_db"));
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

/// The agent stops as soon as Docker has added the task to its gateway, and so before Docker's last call. The file of another
/// endpoint cannot be read.
fn a_task_that_starts_as_the_agent_hangs_is_closed(scene: &Scene) {
    let task = inside("late");
    let ping = format!("{task} ping -c1 -W2 {CLIENT}");
    scene.sh(A, &format!(
        "docker network create --driver overlay-ebpf:latest ours; pid=$(systemctl show --property MainPID --value overlay-agent)
        {SERVICE} --name late --network ours --replicas 0 --label overlay.allow-to=none --publish 8080:80 box:1
        until overlay service ls | grep late; do sleep 0.1; done
        ln --symbolic /gone /var/lib/overlay/endpoints/0.json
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

    scene.sh(A, "journalctl --unit overlay-agent | grep 'skipping an unreadable endpoint file'; rm /var/lib/overlay/endpoints/0.json");

    scene.sh(A, &format!("{SIGNAL} CONT"));
    scene
        .port(A, 8080)
        .await_answer(crate::AGREED)
        .expect("an answer");
    scene.sh(A, &format!("if {ping}; then exit 1; fi; docker service update --detach --no-resolve-image --label-rm overlay.allow-to late"));
    scene.await_success(A, &ping);
}
