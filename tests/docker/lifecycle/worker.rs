//! A worker whose agent is cut off while Docker works.

use crate::{A, B, NAMES, SERVICE, Scene};

const BLOCK: &str = "nft 'table inet cut { chain out { type filter hook output priority 0; tcp dport 2378 drop; }; }'";

const OURS: &str =
    "docker network ls --format '{{.Driver}} {{.Name}}' | sed -n 's/^overlay-ebpf //p'";

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn it_names_the_port_that_it_lacks_and_a_purge_leaves_docker_no_network() {
    let scene = Scene::boot(&NAMES[..=B]);
    scene.0.form_docker_swarm().expect("Docker Swarm");
    scene.sh(B, "apt-get install --yes /share/overlay.deb");
    let advice = scene.sh(B, "overlay doctor 2>&1 || true");
    assert!(
        advice.contains("its tasks cannot use this driver yet")
            && !advice.contains("can use the networks"),
        "{advice}"
    );
    scene.install();
    scene.sh(B, BLOCK);
    scene.sh(
        A,
        "docker network create --driver overlay-ebpf:latest --attachable front",
    );
    let cause = format!("answers at {}:2378", scene.0.address(A));
    scene.await_success(B, &format!("overlay doctor | grep '^✗.*{cause}'"));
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

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn the_addresses_that_it_cannot_give_back_serve_other_tasks() {
    const SILENCE: &str = "nft 'table inet cut { chain out { type filter hook output priority 0; \
        th dport { 2378, 7947 } drop; th sport 7947 drop; }; }'";
    let scene = Scene::installed(&NAMES[..=B]);
    scene.0.form_docker_swarm().expect("Docker Swarm");
    // Five addresses are for tasks.
    scene.sh(
        A,
        "docker network create --driver overlay-ebpf:latest --subnet 10.9.9.0/29 tiny",
    );
    scene.await_nodes(A, "a:Active:Leader b:Active:");
    let deploy = |name: &str, node: &str, replicas: usize| {
        scene.sh(A, &format!(
            "docker service create --detach --no-resolve-image --name {name} --network tiny --endpoint-mode dnsrr \
            --stop-grace-period 1s --constraint node.hostname=={node} --replicas {replicas} box:1"
        ));
        let listed = format!("docker service ls --filter name={name} | grep {replicas}/{replicas}");
        scene.await_success(A, &listed);
    };
    deploy("old", "b", 4);
    scene.sh(B, SILENCE);
    scene.await_success(A, "overlay node ls | grep Down");
    scene.sh(A, "docker service rm old");
    scene.await_success(
        B,
        "test -z \"$(docker ps --all --quiet --filter name=old)\"",
    );

    deploy("new", "a", 4);

    let states = scene.sh(A, "docker service ps --no-trunc new");
    assert_eq!(states.lines().skip(1).count(), 4, "{states}");
    let moved = "journalctl --unit overlay-agent | grep -c 'moving its lease'";
    assert_ne!(scene.sh(A, moved), "0");
    scene.sh(B, "nft delete table inet cut");
    scene.await_absence(A, "overlay node ls", "Down");
    deploy("client", "b", 1);
    scene.await_success(
        B,
        "docker exec $(docker ps --quiet --filter name=client) sh -ec \
            'set -- $(getent hosts new | cut -d\" \" -f1); test $# = 4; for task; do curl --fail --max-time 2 $task; done'",
    );
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn its_tasks_do_not_wait_for_a_manager_that_hangs() {
    // Each of a task's addresses needs a lease. Together, they would take half a minute.
    const NETWORKS: &str = "$(seq --format n%g 10)";
    let scene = Scene::installed(&NAMES[..=B]);
    scene.0.form_docker_swarm().expect("Docker Swarm");
    scene.sh(A, &format!(
        "for n in {NETWORKS}; do docker network create --driver overlay-ebpf:latest $n; done
        {SERVICE} --name web --constraint node.hostname==b $(printf -- '--network %s ' {NETWORKS}) box:1"
    ));
    scene.await_success(A, "overlay service ls | grep 1/1");

    scene.sh(A, "systemctl kill --signal STOP --kill-who main overlay-agent; docker service scale --detach web=2");
    scene.await_success(B, "test $(docker ps --quiet | wc -l) = 2");

    let times =
        "docker inspect --format '{{.Created}} {{.State.StartedAt}}' $(docker ps --latest --quiet)";
    let seconds = scene.sh(
        B,
        &format!("set -- $({times}); echo $(($(date -d $2 +%s) - $(date -d $1 +%s)))"),
    );
    assert!(
        seconds.parse::<u32>().expect("a number") < 15,
        "{seconds} s"
    );
    scene.await_success(B, "test $(docker exec $(docker ps --latest --quiet) sh -c \
        'for i in $(seq 20); do curl --silent --max-time 2 web; done' | cut -d' ' -f1 | sort -u | wc -l) = 2");
    scene.sh(
        A,
        "systemctl kill --signal CONT --kill-who main overlay-agent",
    );
    scene.await_success(A, "overlay service ls | grep 2/2");
}
