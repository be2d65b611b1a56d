//! Rules while agents are down or start again.

use std::fs;

use super::{
    BLUE, PUBLIC, Scene, address, expect,
    probe::{self, Outcome, Port},
};

const HTTP: Port = Port::Tcp(80);

#[test]
fn the_first_rule_does_not_wait_for_a_node_that_is_down() {
    let mut scene = Scene::new(&[]);
    let (db, other) = (scene.member(0, "db", &[]), scene.member(0, "other", &[]));
    scene.swarm.host_mut(1).kill_agent().expect("an end");
    // It now has never heard of the worker's version.
    scene.swarm.host_mut(0).restart_agent().expect("a start");
    expect(other.namespace(), db.v4(), HTTP, Outcome::Open);

    scene.overlay(0, &["network", "update", "--opt=allow-from=none", BLUE]);

    expect(other.namespace(), db.v4(), HTTP, Outcome::Refused);
}

#[test]
fn a_restart_lifts_no_rule_that_could_not_be_saved() {
    let mut scene = Scene::new(&[]);
    scene.service("db", &[]);
    let task = scene.member(1, "db1", &["--service=db"]);
    let (plain, other) = (scene.member(1, "plain", &[]), scene.member(1, "other", &[]));
    // The worker's files are set back to this moment, and those of its endpoints cannot be written.
    scene.swarm.host_mut(1).restart_agent().expect("a start");
    let data = scene.swarm[1].data_dir();
    let views = ["swarm/view.json", "swarm/view-changes.log"].map(|name| data.join(name));
    let before = views.clone().map(|it| fs::read(it).unwrap_or_default());
    let files = fs::read_dir(data.join("endpoints")).expect("endpoints");
    for path in files
        .map(|it| it.expect("a file").path())
        .collect::<Vec<_>>()
    {
        if path.extension().is_some_and(|it| it == "json") {
            fs::create_dir(path.with_extension("new")).expect("an obstacle");
        }
    }
    let forbidden = [
        (&task, address(PUBLIC)),
        (&plain, address(PUBLIC)),
        (&other, plain.v4()),
    ];
    for (from, to) in forbidden {
        expect(from.namespace(), to, HTTP, Outcome::Open);
    }
    scene.overlay(0, &["service", "update", "--allow-to=none", "db"]);
    scene.overlay(0, &["network", "update", "--opt=allow-from=none", BLUE]);
    scene.said(1, &["endpoint", "update", "--allow-to=none", "plain"]);
    for (from, to) in forbidden {
        expect(from.namespace(), to, HTTP, Outcome::Refused);
    }

    for place in [0, 1] {
        scene.swarm.host_mut(place).kill_agent().expect("an end");
    }
    for (path, content) in views.iter().zip(before) {
        fs::write(path, content).expect("an older view");
    }
    scene.swarm.host_mut(1).start_agent().expect("a start");

    // The agent has applied its view once it has an answer.
    scene.overlay(1, &["endpoint", "ls"]);
    for (from, to) in forbidden {
        assert_eq!(
            probe::all(from.namespace(), &[(to, HTTP)]),
            [Outcome::Refused],
            "to {to}"
        );
    }
    expect(other.namespace(), address(PUBLIC), HTTP, Outcome::Open);
}
