//! A swarm that has followed Docker's with an earlier release. `cargo xtask test package` makes that release's package.

use overlay_tests::{Binaries, debian::docker};

use crate::{
    A, AGREED, B, C, CLIENTS, DEPLOY, INTERVAL, NAMES, SETTLED, Scene, named,
    secrets::{STOP_AGENT, Secrets, marks_in},
};

const RECORD: &str = "docker config inspect overlay-ebpf";

/// `None` for a release that cannot follow Docker's swarm.
fn former_swarm(names: &[&str]) -> Option<Scene> {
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
    if scene.sh(A, "overlay --version").contains(" 0.1.") {
        println!("note: 0.1.0 cannot follow Docker's swarm");
        return None;
    }
    scene.0.form_docker_swarm().expect("Docker's swarm");
    Some(scene)
}

#[test]
#[ignore = "`cargo xtask test package` makes the packages"]
fn queries_wait_for_the_agent_until_every_dockerd_has_restarted() {
    const UPGRADE: &str = "apt-get install --yes /share/overlay.deb";
    const RESTART: &str = "systemctl restart docker";
    let Some(scene) = former_swarm(&NAMES[..=B]) else {
        return;
    };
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

    for (place, step) in [(B, UPGRADE), (B, RESTART), (A, UPGRADE)] {
        scene.sh(place, step);
        await_both_drivers();
        scene.await_holding(true);
        scene.assert_no_lookup_fails_during("systemctl restart overlay-agent");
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
    let Some(mut scene) = former_swarm(&NAMES[..=C]) else {
        return;
    };
    if Binaries::former()
        .and_then(|it| it.precede(6))
        .expect("a version")
    {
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
    let is_exposed = Binaries::former()
        .and_then(|it| it.precede(4))
        .expect("a version");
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
