//! What an operator writes either applies, or `overlay` says that it does not.

use crate::{A, NAMES, SERVICE, Scene};

const NETWORK: &str = "docker network create --driver overlay-ebpf:latest";

/// What a command prints on both streams, and its status.
fn said(scene: &Scene, command: &str) -> String {
    scene.sh(A, &format!("set +e; {command} 2>&1; echo status $?"))
}

fn await_warning(scene: &Scene, words: &str) {
    scene.await_success(
        A,
        &format!("overlay doctor | tee /dev/stderr | grep '^!.*{words}'"),
    );
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn nothing_that_is_written_is_ignored_in_silence() {
    let scene = Scene::boot(&NAMES[..=A]);
    scene.0.form_docker_swarm().expect("Docker Swarm");
    let installation = scene.sh(A, "apt-get install --yes /share/overlay.deb 2>&1");
    let next = "overlay: next, run 'overlay setup' on every node of Docker Swarm.";
    assert_eq!(installation.trim_end().lines().last(), Some(next));
    let report = said(&scene, "overlay doctor");
    assert!(report.contains(" 0 failed"), "{report}");
    scene.install();

    before_the_first_network(&scene);

    scene.sh(A, &format!(
        "{NETWORK} shop; {SERVICE} --name web --network shop box:1
        {SERVICE} --name api --network shop --label 'overlay.allow-from=web:80/TCP, Host' --label overlay-publish=81:80 box:1"
    ));
    let call = "docker exec $(docker ps --quiet --filter name=web) curl --silent --max-time 2 api";
    scene.await_success(A, call);
    scene.await_success(
        A,
        "{ overlay doctor || true; } | grep '^✗.*service api: the label overlay-publish has no effect'",
    );
    scene.await_success(A, "overlay explain web.1 api.1:81 | grep 'add `web:81`'");
    changes_that_docker_would_undo_are_refused(&scene);
    scene.sh(A, &format!(
        "overlay network inspect $(docker network ls --quiet --filter name=shop)
        overlay service ps $(docker service ls --quiet --filter name=web); overlay node inspect $(docker node ls --quiet)
        overlay network prune --force; {call}"
    ));

    scene.sh(A, "docker plugin disable --force overlay-ebpf:latest");
    let report = said(&scene, "overlay doctor");
    assert!(
        report.contains("is disabled") && !report.contains("can use the networks"),
        "{report}"
    );
}

fn before_the_first_network(scene: &Scene) {
    for command in ["overlay top", "overlay doctor --all-nodes"] {
        let answer = said(scene, command);
        assert!(
            answer.contains("overlay setup") && !answer.contains("part of a swarm"),
            "{answer}"
        );
    }
    scene.sh(
        A,
        &format!(
            "docker network create --driver overlay --opt allow-from=stack old
        {SERVICE} --name db --network old --replicas 0 --label overlay.allow-from=none box:1
        docker run --detach --name job --label overlay.allow-to=none box:1"
        ),
    );
    await_warning(
        scene,
        "service db (overlay.allow-from), container job (overlay.allow-to)",
    );
    await_warning(scene, "network old (allow-from)");
    scene.sh(
        A,
        "docker rm --force job; docker service rm db; docker network rm old",
    );
    scene.await_success(
        A,
        "report=$(overlay doctor); [[ $report != *'no effect'* ]]",
    );
}

fn changes_that_docker_would_undo_are_refused(scene: &Scene) {
    for (ours, dockers) in [
        (
            "service update --publish-add 9090:80 api",
            "service update --publish-add 9090:80/tcp api",
        ),
        (
            "service update --allow-from none api",
            "service update --label-add 'overlay.allow-from=none' api",
        ),
        (
            "service update --allow-from-rm api",
            "service update --label-rm overlay.allow-from api",
        ),
        (
            "service update --endpoint-mode dnsrr api",
            "service update --endpoint-mode dnsrr api",
        ),
        (
            "service update --network-rm shop api",
            "service update --network-rm shop api",
        ),
        ("service rm api", "service rm api"),
        ("network rm shop", "network rm shop"),
        (
            "node update --availability drain a",
            "node update --availability drain a",
        ),
        ("node demote a", "node demote a"),
    ] {
        let answer = said(scene, &format!("overlay {ours}"));
        assert!(
            answer.contains(&format!("`docker {dockers}`")) && answer.ends_with("status 1"),
            "{answer}"
        );
    }
    // Docker has no label for these.
    scene.sh(A, "overlay service update --balance Local --allow-to any api; overlay node update --label-add rack=7 a
        docker service update --detach --no-resolve-image --label-add overlay.drain=7s api");
    scene.await_success(
        A,
        "overlay service inspect api | grep 'overlay.docker.options.*drain'",
    );
    scene.sh(A, "overlay service inspect api | tr -d ' \\n' | grep 'overlay.allow-to\":\"any' | grep 'balance\":\"local'");
}
