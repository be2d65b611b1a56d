//! Agents and engines that stop, are killed and come back, while containers run and start.

use crate::scene::{A, B, Container, Scene};

/// Two containers that talk, on a network `blue`. Docker starts them again whenever it can.
fn two_containers(scene: &Scene) -> [Container<'_>; 2] {
    scene.network("blue", "");
    let run = |place, name| scene.run(place, name, "--network blue --restart always");
    let both = [run(A, "web"), run(B, "shop")];
    talk(&both);
    both
}

fn talk([one, other]: &[Container<'_>; 2]) {
    one.reaches(other);
    other.reaches(one);
}

pub(crate) fn containers_talk_while_the_agent_is_away(scene: &Scene) {
    let both = two_containers(scene);
    let address = both[1].address("blue");
    for end in ["stop", "kill --signal KILL"] {
        scene.sh(A, &format!("systemctl {end} overlay-agent"));
        both[0].sh(&format!("ping -c1 -W5 {address}"));
        scene.sh(A, "systemctl start overlay-agent");
        talk(&both);
    }
}

pub(crate) fn a_container_that_starts_while_the_agent_is_away_waits_for_it(scene: &Scene) {
    let both = two_containers(scene);
    scene.sh(
        A,
        "systemctl stop overlay-agent
        systemd-run --unit late docker run --name late --network blue box:1
        systemctl start overlay-agent",
    );

    let late = "test $(docker inspect --format {{.State.Running}} late) = true";
    scene.await_success(A, late);
    both[1].await_success("ping -c1 -W2 late");
}

pub(crate) fn containers_that_end_while_the_agent_is_away_leave_nothing(scene: &Scene) {
    let both = two_containers(scene);
    scene.sh(
        A,
        "systemctl stop overlay-agent
        kill -KILL $(docker inspect --format {{.State.Pid}} web)
        systemctl start overlay-agent",
    );
    talk(&both);
}

pub(crate) fn containers_come_back_with_docker(scene: &Scene) {
    let both = two_containers(scene);
    for end in ["restart", "kill --signal KILL"] {
        scene.sh(A, &format!("systemctl {end} docker"));
        scene.await_success(A, "docker ps");
        talk(&both);
    }
}

pub(crate) fn containers_live_on_without_docker(scene: &Scene) {
    scene.configure_docker(A, true);
    scene.sh(A, "systemctl restart docker");
    let both = two_containers(scene);
    let started = "docker inspect --format {{.State.StartedAt}} web";
    let before = scene.sh(A, started);
    let address = both[1].address("blue");
    let ping = format!("echo $$ >/run/ping; exec ping -i0.2 {address} >/run/pings");
    scene.sh(A, &format!("docker exec --detach web sh -c '{ping}'"));

    for end in ["stop docker.socket docker", "kill --signal KILL docker"] {
        scene.sh(A, &format!("systemctl {end}"));
        scene.sh(A, "systemctl start docker");
        scene.await_success(A, "docker ps");
        talk(&both);
        assert_eq!(scene.sh(A, started), before);
    }
    both[0].sh("kill -INT $(cat /run/ping)");
    both[0].await_success("grep \" 0% packet loss\" /run/pings");
    scene.sh(A, "docker rm --force web");
    scene.configure_docker(A, false);
    scene.sh(A, "systemctl restart docker");
}
