//! What the agent fails to do for a container is named by `doctor`, until it is mended.

use crate::scene::{A, B, Scene};

fn await_finding(scene: &Scene, text: &str) {
    scene.await_success(A, &format!("overlay doctor --all-nodes | grep '{text}'"));
}

pub(crate) fn a_container_gets_its_service_although_that_cannot_be_saved(scene: &Scene) {
    scene.network("blue", "");
    scene.run(B, "task", "--network blue --label overlay.service=web");
    scene.await_success(B, "overlay endpoint ls | grep task");
    let endpoint = scene.sh(
        B,
        "docker inspect --format '{{.NetworkSettings.Networks.blue.EndpointID}}' task",
    );
    let obstacle = format!("/var/lib/overlay/endpoints/{endpoint}.new");
    scene.sh(B, &format!("mkdir {obstacle}"));

    scene.sh(A, "overlay service create --name web --network blue");

    await_finding(scene, "could not save the rules of endpoint task");
    scene.await_success(A, "overlay service ls | grep 1/1");
    scene.sh(B, &format!("rmdir {obstacle}"));
    scene.await_no_finding(B, "could not save");
    scene.sh(B, "docker rm --force task");
    scene.await_success(A, "overlay service rm web");
}

pub(crate) fn an_attached_container_gets_its_network_once_that_is_back(scene: &Scene) {
    scene.network("blue", "");
    let plain = scene.run(A, "plain", "");
    scene.sh(
        A,
        "overlay attach --docker plain --network blue; docker kill plain",
    );
    scene.await_success(A, "overlay network rm blue");
    scene.await_removal(B, "blue");

    scene.sh(A, "docker start plain");

    await_finding(
        scene,
        "container plain: could not attach it to network blue again",
    );
    scene.network("blue", "");
    scene.await_no_finding(A, "could not attach");
    scene.run(B, "client", "--network blue").reaches(&plain);
}

/// Docker on `b` no longer answers the agent's requests that contain `text`.
fn stall(scene: &Scene, text: &str) {
    const STALLING: &str = include_str!("stalling.py");
    let options =
        "--network none --volume /run/docker.sock:/docker.sock --volume /run/stalling:/out";
    scene.sh(
        B,
        &format!("rm --force /run/stalling/docker.sock; docker run --detach --name stalling {options} box:1 python3 -c '{STALLING}' '{text}'"),
    );
    scene.await_success(B, "test -S /run/stalling/docker.sock");
    scene.sh(B, "echo 'docker: {engine: /run/stalling/docker.sock}' >>/etc/overlay/agent.yaml; systemctl restart overlay-agent");
}

const END_STALL: &str =
    "sed -i /stalling/d /etc/overlay/agent.yaml; systemctl restart overlay-agent";

pub(crate) fn no_event_waits_for_the_image_of_a_created_container(scene: &Scene) {
    scene.network("blue", "");
    let (web, client) = (
        scene.run(B, "web", "--network blue"),
        scene.run(A, "client", "--network blue"),
    );
    stall(scene, "/images/");
    client.finds("web", &web);

    scene.sh(B, "docker commit --change 'LABEL unseen=1' web unseen; docker create --label overlay.drain=1s unseen");
    scene.await_success(B, "docker logs stalling | grep stalled");
    scene.sh(B, "docker rename web shop");

    client.await_success("getent hosts shop");
    scene.refusal(B, "docker logs stalling | grep abandoned");
    scene.sh(B, END_STALL);
}

pub(crate) fn a_new_container_does_not_wait_for_dockers_list_of_all(scene: &Scene) {
    scene.network("blue", "");
    scene.run(B, "older", "--network blue");
    stall(scene, "/containers/json HTTP");
    scene.await_success(B, "docker logs stalling | grep stalled");

    scene.run(B, "web", "--network blue --label overlay.publish=8081:80");

    let request = format!(
        "curl --silent --max-time 2 http://{}:8081",
        scene.address(B)
    );
    scene.await_success(A, &request);
    scene.sh(B, "docker rename older newer");
    scene.await_success(B, "overlay endpoint ls | grep newer");
    // The agent has not given up on its first list yet, which it does after 30 s.
    scene.refusal(B, "overlay doctor | grep 'could not list'");
    scene.sh(B, END_STALL);
}

pub(crate) fn a_removed_network_leaves_docker_once_that_agrees(scene: &Scene) {
    scene.network("blue", "");
    scene.run(B, "web", "--network blue");
    scene.await_success(B, "overlay detach web");

    scene.await_success(A, "overlay network rm blue");

    await_finding(
        scene,
        "network blue is gone from the cluster, but Docker refuses",
    );
    scene.sh(B, "docker rm --force web");
    scene.await_removal(B, "blue");
    scene.await_no_finding(B, "Docker refuses");
}

pub(crate) fn networks_come_to_docker_once_an_interrupted_removal_is_given_up(scene: &Scene) {
    scene.sh(B, "touch /run/overlay/removing");

    scene.sh(A, "overlay network create --attachable blue");

    await_finding(scene, "delete /run/overlay/removing");
    scene.refusal(B, "docker network inspect blue");
    scene.sh(B, "rm /run/overlay/removing");
    scene.await_success(B, "docker network inspect blue");
    scene.await_no_finding(B, "being removed");
}

pub(crate) fn a_name_that_is_too_long_to_announce_is_reported(scene: &Scene) {
    scene.network("blue", "");
    let name = vec!["n".repeat(62); 8].join(".");

    scene.run(B, &name, "--network blue");

    await_finding(scene, "other nodes do not learn of");
    scene.sh(B, &format!("docker rename {name} short"));
    scene.await_no_finding(B, "do not learn");
    let client = scene.run(A, "client", "--network blue");
    client.await_success("getent hosts short");
}
