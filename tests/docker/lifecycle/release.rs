//! A swarm that has followed Docker's with an earlier release. `cargo xtask test package` makes that release's package.

use overlay_tests::{
    Binaries,
    debian::docker,
    require,
    traffic::{RequestKind, Target},
};

use crate::{
    A, AGREED, B, C, CLIENTS, DEPLOY, INTERVAL, NAMES, SERVICE, SETTLED, Scene,
    dns_rules::{ASK, RUN, await_stateless, with_live_restore},
    named,
    secrets::{STOP_AGENT, Secrets, marks_in},
};

const RECORD: &str = "docker config inspect overlay-ebpf";

/// Whether the earlier release is older than this minor version.
fn is_before(minor: u32) -> bool {
    Binaries::former()
        .and_then(|it| it.precede(minor))
        .expect("a version")
}

fn former_swarm(names: &[&str]) -> Scene {
    require(
        !is_before(2),
        "an earlier release that follows Docker Swarm",
    );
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
fn queries_wait_for_the_agent_until_every_dockerd_has_restarted() {
    const UPGRADE: &str = "apt-get install --yes /share/overlay.deb";
    const RESTART: &str = "systemctl restart docker";
    let scene = former_swarm(&NAMES[..=B]);
    scene.deploy_names();
    scene.sh(
        A,
        "docker network create --attachable --driver overlay dockers",
    );
    let await_both_drivers = || {
        scene.await_names();
        scene.await_success(A, "docker rm --force control; docker run --detach --stop-signal KILL --name control --network dockers box:1");
        scene.await_success(B, "docker run --rm --network dockers box:1 curl --retry 3 --retry-all-errors --max-time 2 control");
    };

    // A dockerd that has started with 0.6.0 or later already knows the names, so no query has to wait for the agent.
    let must_wait = is_before(6);
    let absence = if must_wait {
        "systemctl restart overlay-agent".to_owned()
    } else {
        format!("{STOP_AGENT}; sleep 3; systemctl start overlay-docker.socket overlay-agent")
    };
    for (place, step) in [(B, UPGRADE), (B, RESTART), (A, UPGRADE)] {
        scene.sh(place, step);
        await_both_drivers();
        scene.await_holding(must_wait);
        scene.assert_no_lookup_fails_during(&absence);
    }

    scene.sh(A, RESTART);
    await_both_drivers();
    scene.await_holding(false);
    let before = scene.answers();
    scene.assert_no_lookup_fails_during(STOP_AGENT);
    assert_eq!(scene.answers(), before);
}

#[test]
#[ignore = "`cargo xtask test package` makes the packages"]
fn a_following_swarm_upgrades_under_traffic_and_then_survives_a_forced_cluster_and_a_restore() {
    let mut scene = former_swarm(&NAMES[..=C]);
    if is_before(6) {
        scene.0.expect_port_conflict(8080).expect("a note");
    }
    scene.sh(A, "docker node promote b");
    scene.sh(A, DEPLOY);
    scene.await_success(A, SETTLED);
    scene.await_nodes(A, "a:Active:Leader b:Active:Reachable c:Active:");
    scene.sh(
        A,
        "overlay network create own; overlay network update --opt allow-from=any:80 app_back",
    );
    let has_copy = scene.sh(A, RECORD).contains("overlay.state");
    scene.back_up_running(A);
    scene.port(C, 8080).await_answer(AGREED).expect("an answer");
    let is_exposed = is_before(4);
    let exposed = is_exposed.then(|| Secrets::of(&scene));
    let (nodes, tasks) = (
        "overlay node ls --quiet",
        "docker service ps --quiet app_web",
    );
    let before = [nodes, tasks].map(|list| scene.sh(A, list));

    let load = scene.port(C, 8080).load(CLIENTS, INTERVAL);
    for place in [B, A, C] {
        scene.sh(place, "apt-get install --yes /share/overlay.deb");
        scene.await_success(place, "overlay network ls | grep app_back");
        if is_exposed && place != C {
            scene.await_success(place, "overlay doctor | grep 'runs a version before 0.4.0'");
        }
    }
    if let Some(exposed) = &exposed {
        exposed.await_replaced(&scene);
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

    // 0.2.0 keeps none.
    if has_copy {
        scene.restore(A);
        await_recovery(&scene);
        if let Some(exposed) = &exposed {
            exposed.await_replaced(&scene);
        }
        scene.await_success(A, "overlay service ls | grep 3/3");
        scene.port(C, 8080).await_answer(AGREED).expect("an answer");
    }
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

/// Release 0.6.0 has routed the replies of `mesh` and `label` by their port, and has given `both` the agent's gateway.
#[test]
#[ignore = "`cargo xtask test upgrade` makes the packages"]
fn udp_services_answer_throughout_an_upgrade_and_can_then_speak_first() {
    require(!is_before(6), "an earlier release with Docker's gateway");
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

#[test]
#[ignore = "`cargo xtask test package` makes the packages"]
fn names_resolve_after_a_downgrade_in_a_container_without_dockers_rules_for_dns() {
    require(
        !is_before(6),
        "an earlier release that leaves DNS to Docker's resolver",
    );
    let scene = with_live_restore(Scene::boot(&NAMES[..=A]));
    let former = named("OVERLAY_FORMER_PACKAGE");
    scene.0.share(&former, "former.deb").expect("a copy");
    scene.sh(
        A,
        "systemctl restart docker; apt-get install --yes /share/overlay.deb",
    );
    scene.0.form_swarm().expect("a cluster");
    scene.0.create_network("ours", "").expect("a network");
    scene.sh(
        A,
        &format!("{RUN} --name peer box:1; {RUN} --name web box:1"),
    );
    await_stateless(&scene);

    for step in [
        "apt-get install --yes --allow-downgrades /share/former.deb",
        "systemctl restart docker",
    ] {
        scene.sh(A, step);
        scene.await_success(A, "overlay doctor");
        scene.sh(
            A,
            &format!("{ASK}; systemctl stop overlay-agent; {ASK}; systemctl start overlay-agent"),
        );
    }
}
