//! A swarm that has followed Docker's with an earlier release. `cargo xtask test package` makes that release's package.

use overlay_tests::{
    debian::docker,
    traffic::{RequestKind, Target},
};

use crate::{
    A, AGREED, B, C, CLIENTS, DEPLOY, INTERVAL, NAMES, SERVICE, SETTLED, Scene, named,
    secrets::{STOP_AGENT, marks_in},
};

const RECORD: &str = "docker config inspect overlay-ebpf";

fn former_swarm(names: &[&str]) -> Scene {
    let scene = Scene::boot(names);
    scene
        .0
        .share(&named("OVERLAY_FORMER_PACKAGE"), "former.deb")
        .expect("a copy");
    let install = docker::INSTALL_PACKAGE.replace("overlay.deb", "former.deb");
    scene
        .0
        .on_each(|place| scene.0.sh(place, &install).map(drop))
        .expect("the package");
    scene.0.form_docker_swarm().expect("Docker's swarm");
    scene
}

#[test]
#[ignore = "`cargo xtask test package` makes the packages"]
fn no_lookup_fails_during_an_upgrade() {
    const UPGRADE: &str = "apt-get install --yes /share/overlay.deb";
    let scene = former_swarm(&NAMES[..=B]);
    scene.deploy_names();
    let before = scene.answers();
    // Docker's resolver lacks this name, so 0.7.0 leaves its sockets to systemd.
    scene.sh(
        A,
        "ip netns add box; overlay attach --network front --name box --netns /run/netns/box",
    );
    scene.sh(
        B,
        "ip netns add own; overlay attach --network front --name own --netns /run/netns/own",
    );
    scene.await_success(B, "overlay doctor | grep 'depend on the agent: front'");
    scene.sh(
        B,
        "systemd-run --unit asker ip netns exec own sh -c 'while getent ahostsv4 box; do sleep 0.05; done'",
    );

    scene.assert_no_lookup_fails_during(UPGRADE);

    scene.sh(
        B,
        "test $(systemctl show --property NFileDescriptorStore --value overlay-agent) = 0",
    );
    scene.sh(A, UPGRADE);
    scene.assert_no_lookup_fails_during(STOP_AGENT);
    assert_eq!(scene.answers(), before);
    scene.sh(B, "systemctl is-active asker");
}

/// The gateway becomes a port of Docker's bridge, and the routing mesh gets another front address.
#[test]
#[ignore = "`cargo xtask test package` makes the packages"]
fn no_client_repeats_a_syn_during_an_upgrade() {
    let scene = former_swarm(&NAMES[..=A]);
    scene.sh(A, DEPLOY);
    scene.await_success(A, SETTLED);
    let port = scene.port(A, 8080);
    port.await_answer(AGREED).expect("an answer");

    let record = scene.client().without_lost_syn(|| {
        let load = port.load(CLIENTS, INTERVAL);
        scene.sh(A, "apt-get install --yes /share/overlay.deb");
        scene.await_success(A, "journalctl --unit overlay-agent | grep front=172.18.0.2");
        scene.sh(A, "overlay repair");
        load.stop()
    });

    record.expect("requests").assert_answered();
}

#[test]
#[ignore = "`cargo xtask test package` makes the packages"]
fn a_following_swarm_upgrades_under_traffic_and_then_survives_a_forced_cluster_and_a_restore() {
    let mut scene = former_swarm(&NAMES[..=C]);
    scene.sh(A, "docker node promote b");
    scene.sh(A, DEPLOY);
    scene.await_success(A, SETTLED);
    scene.await_nodes(A, "a:Active:Leader b:Active:Reachable c:Active:");
    scene.sh(
        A,
        "overlay network create own; overlay network update --opt allow-from=any:80 app_back",
    );
    scene.back_up_running(A);
    scene.port(C, 8080).await_answer(AGREED).expect("an answer");
    let (nodes, tasks) = (
        "overlay node ls --quiet",
        "docker service ps --quiet app_web",
    );
    let before = [nodes, tasks].map(|list| scene.sh(A, list));

    let load = scene.port(C, 8080).load(CLIENTS, INTERVAL);
    for place in [B, A, C] {
        scene.sh(place, "apt-get install --yes /share/overlay.deb");
        scene.await_success(place, "overlay network ls | grep app_back");
    }
    let record = scene.sh(A, RECORD);
    assert!(
        record.contains("overlay.state") && marks_in(record.as_bytes()).is_empty(),
        "{record}"
    );
    load.stop().expect("requests").assert_answered();
    assert_eq!([nodes, tasks].map(|list| scene.sh(A, list)), before);

    scene.0.power_off(B).expect("a power cut");
    scene.force(A);
    await_recovery(&scene);

    scene.restore(A);
    await_recovery(&scene);
    scene.await_success(A, "overlay service ls | grep 3/3");
    scene.port(C, 8080).await_answer(AGREED).expect("an answer");
}

fn await_recovery(scene: &Scene) {
    scene.await_success(A, "docker node rm --force b");
    scene.await_nodes(A, "a:Active:Leader c:Active:");
    scene.await_success(A, SETTLED);
    scene.port(C, 8080).await_answer(AGREED).expect("an answer");
    scene.sh(
        A,
        "overlay network inspect own; overlay network inspect app_back | grep any:80",
    );
}

#[test]
#[ignore = "`cargo xtask test upgrade` makes the packages"]
fn udp_services_answer_throughout_an_upgrade_and_can_then_speak_first() {
    let scene = former_swarm(&NAMES[..=B]);
    scene.require_docker(28);
    let create = format!("{SERVICE} --network ours --constraint node.hostname==a");
    scene.sh(B, "docker run --detach --network host box:1");
    scene.sh(A, &format!(
        "docker network create --driver overlay-ebpf:latest --attachable ours
        {create} --name mesh --publish 8080:80/udp --publish 5060:5060/udp box:1
        {create} --name both --publish 8081:80/udp --publish mode=host,published=8082,target=80,protocol=udp box:1"
    ));
    scene.await_success(A, "test $(overlay service ls | grep --count 1/1) = 2");
    scene.sh(A, "docker run --detach --name label --network ours --label overlay.publish=8083:80/udp,5061:5060/udp box:1");
    let ports = [(A, 8080), (B, 8080), (B, 8081), (A, 8082), (A, 8083)];
    let targets = ports.iter().flat_map(|(place, port)| {
        [RequestKind::Udp, RequestKind::UdpFlow].map(|kind| Target {
            kind,
            ..scene.port(*place, *port)
        })
    });
    let load = |target: Target| {
        target.await_answer(AGREED).expect("an answer");
        target.load(1, INTERVAL)
    };
    let loads: Vec<_> = targets.map(load).collect();

    for place in [A, B] {
        scene.sh(place, "apt-get install --yes /share/overlay.deb");
        scene.await_success(place, "overlay doctor");
    }

    for container in ["mesh", "label"] {
        assert_eq!(scene.gateway_of(container), "docker");
        scene.sh(A, &format!(
            "docker exec $(docker ps --quiet --filter name={container}) python3 -Sc \"import socket; s = socket.socket(type=socket.SOCK_DGRAM); \
             s.settimeout(5); s.bind(('', 5060)); s.sendto(b'1', ('{}', 80)); s.recv(99)\"",
            scene.0.address(B)
        ));
    }
    for load in loads {
        load.stop().expect("requests").assert_answered();
    }
}
