//! One table of what a container can do, played by real tasks: with both gateways, with and without a network policy, and on
//! Docker's own driver.

mod rows;
mod stage;

use overlay_tests::eventually;

use self::{
    rows::{Party, Protocol, Row},
    stage::Stage,
};
use crate::{A, AGREED, B, CLIENT, NAMES, Scene};

/// How long an answer may take, and how long a client waits for one that must not come; seconds.
const ANSWER: f32 = 10.0;
const SILENCE: f32 = 0.3;

const WITH_STATE: &str = "docker: {stateless_dns: false}";

fn swarm(settings: &str) -> Scene {
    let scene = Scene::installed(&NAMES[..=B]);
    scene.require_docker(28);
    if !settings.is_empty() {
        let set =
            format!("echo '{settings}' >>/etc/overlay/agent.yaml; systemctl restart overlay-agent");
        scene
            .0
            .on_each(|place| scene.0.sh(place, &set).map(drop))
            .expect("the settings");
    }
    scene.0.form_docker_swarm().expect("Docker Swarm");
    scene
}

/// Waits until both hosts know the tasks and their ports, so that no row is played twice.
fn await_tasks(scene: &Scene, stage: &Stage<'_>) {
    for place in [A, B] {
        scene.await_success(place, "overlay doctor");
    }
    scene.await_success(A, "test $(overlay service ls | grep --count 1/1) = 6");
    scene.await_success(
        A,
        &format!(
            "overlay endpoint ls --all | grep {} | grep udp",
            stage.name_of(Party::Labelled)
        ),
    );
}

/// The rows that do not end as `expected` says, each with its result. Rows for which it says `None` are left out.
fn surprises(
    stage: &Stage<'_>,
    phase: &str,
    expected: impl Fn(&Row) -> Option<bool>,
) -> Vec<String> {
    let surprise = |row: Row| {
        let works = expected(&row)?;
        let result = stage.play(&row, if works { ANSWER } else { SILENCE });
        (result.is_ok() != works).then(|| format!("{phase}: {row:?}: {result:?}"))
    };
    rows::all().into_iter().filter_map(surprise).collect()
}

/// Gives `Main` these rules, and waits until they are in force.
fn set_rules(scene: &Scene, stage: &Stage<'_>, from: &str, to: &str) {
    let main = stage.name_of(Party::Main);
    scene.sh(A, &format!(
        "docker service update --detach --no-resolve-image --label-add 'overlay.allow-from={from}' --label-add 'overlay.allow-to={to}' {main}"
    ));
    let rows = rows::all();
    // The rules could come in the middle of a TCP connection, whose server would then never see its end.
    let first = rows.iter().find(|it| {
        (it.protocol, it.client.0, it.server.0) == (Protocol::Udp, Party::Main, Party::Near)
    });
    eventually(AGREED, "the rules do not apply", || {
        stage.play(first.expect("a row"), SILENCE).is_ok() != (to == "none")
    });
}

fn play_all(scene: &Scene, gateway: &str, applies: impl Fn(&Row) -> bool) -> Vec<String> {
    let stage = Stage::on_ours(scene);
    await_tasks(scene, &stage);
    let is_stateless = !scene
        .sh(A, "cat /etc/overlay/agent.yaml")
        .contains(WITH_STATE);
    for party in [Party::Plain, Party::Labelled] {
        let inspect = format!("overlay endpoint inspect {}", stage.name_of(party));
        scene.await_success(
            A,
            &format!("{inspect} | grep '\"stateless\": {is_stateless}'"),
        );
    }
    let mut found = surprises(&stage, "no policy", |row| applies(row).then_some(true));
    let chosen = scene.gateway_of(&stage.name_of(Party::Main));
    found.extend((chosen != gateway).then(|| format!("the task has the gateway {chosen}")));

    // "Published ports" in docs/policies.md. Whether rules apply to the task's neighbours there depends on the gateway.
    let concerns = |row: &Row| applies(row) && (row.has(Party::Main) || row.has(Party::Behind));
    let is_neighbour =
        |row: &Row| row.is_published() && (row.has(Party::Near) || row.has(Party::Far));
    set_rules(scene, &stage, "none", "none");
    found.extend(surprises(&stage, "all forbidden", |row| {
        (concerns(row) && !is_neighbour(row)).then_some(row.is_published())
    }));

    // Answers to groups come from the listeners' own addresses, so they count as new connections.
    let peers = format!(
        "{} {}",
        stage.name_of(Party::Near),
        stage.name_of(Party::Far)
    );
    let others = format!(
        "{}.128/25 10.99.0.0/24 239.1.2.3 255.255.255.255",
        stage.subnet()
    );
    set_rules(
        scene,
        &stage,
        &peers,
        &format!("{peers} {others} host {CLIENT}"),
    );
    found.extend(surprises(&stage, "all allowed", |row| {
        concerns(row).then_some(true)
    }));
    found
}

#[track_caller]
fn assert_none(surprises: &[String]) {
    assert!(
        surprises.is_empty(),
        "{} rows:\n{}",
        surprises.len(),
        surprises.join("\n")
    );
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn a_new_installation_can_do_it_all_and_so_can_dockers_driver() {
    let scene = swarm("");

    let mut found = play_all(&scene, "docker", |_| true);

    let control = Stage::on_dockers(&scene);
    let far = control.name_of(Party::Far);
    scene.await_success(
        A,
        &format!(
            "docker exec {} ping -c1 -W1 tasks.{far}",
            control.name_of(Party::Plain)
        ),
    );
    found.extend(surprises(&control, "Docker's driver", |row| {
        row.is_for_dockers_driver().then_some(true)
    }));
    assert_none(&found);
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn the_agents_gateway_can_do_it_all() {
    let scene = swarm("outside: {gateway: overlay}");

    assert_none(&play_all(&scene, "overlay", |_| true));
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn containers_with_dockers_rules_for_dns_do_the_same() {
    assert_none(&play_all(&swarm(WITH_STATE), "docker", |_| true));
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn without_the_socket_programs_replies_return_from_dockers_gateway() {
    // DNS queries then go to Docker's resolver.
    let scene = swarm("services: {socket_lb: false}");

    assert_none(&play_all(&scene, "docker", |row| {
        !row.needs_socket_programs()
    }));
}
