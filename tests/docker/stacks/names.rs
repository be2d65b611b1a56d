//! Names of containers on our driver, beside those on Docker's.

use std::fs;

use anyhow::{Result, ensure};
use overlay_tests::{process::Daemon, setting::number};

use crate::scene::{Scene, eventually};

const FAULTS: &str = include_str!("faults.py");

const RESOLVERS: [&str; 2] = ["192.0.2.210", "192.0.2.211"];

const QUERIES: usize = 120;

const DRIVERS: [(&str, &str); 2] = [("dockers", "overlay"), ("ours", "overlay-ebpf:latest")];

pub(crate) fn faulty_resolvers_give_the_same_answers(scene: &Scene) -> Result<()> {
    let (switch, seed) = (scene.hosts.switch()?, number("OVERLAY_SEED", 1));
    switch.ip(&RESOLVERS.map(|address| format!("address replace {address}/24 dev switch")))?;
    fs::write(scene.hosts.shared("faults.py"), FAULTS)?;
    let mut serve = switch.command("python3");
    serve.args(["-S", "-c", FAULTS, "serve"]).args(RESOLVERS);
    let _resolvers = Daemon::start("resolvers", &mut serve, &scene.hosts.shared("faults.log"))?;
    let count = format!(
        "test $(ss -Hltun 'src {} || src {}' | wc -l) = 4",
        RESOLVERS[0], RESOLVERS[1]
    );
    eventually(|| scene.outside(&count))?;

    let [dockers, ours] = DRIVERS.map(|(name, driver)| {
        scene.create_network(&format!("--attachable --driver {driver} faults-{name}"))?;
        scene.manage(&format!(
            "docker run --rm --network faults-{name} --dns {} --volume /share:/share box:1 \
                python3 -S /share/faults.py ask {seed} {QUERIES}",
            RESOLVERS.join(" --dns ")
        ))
    });

    let (dockers, ours) = (dockers?, ours?);
    for (dockers, ours) in dockers.lines().zip(ours.lines()) {
        ensure!(
            dockers == ours,
            "seed {seed}: with Docker's driver {dockers}, with ours {ours}"
        );
    }
    let counts = [dockers, ours].map(|replies| replies.lines().count());
    ensure!(counts == [QUERIES; 2], "seed {seed}: {counts:?} replies");
    Ok(())
}

/// Both stacks have a `db`. One is on the network `own` of Docker's driver, the other on networks that come before and after it.
pub(crate) fn networks_are_searched_in_dockers_order(scene: &Scene) -> Result<()> {
    scene.create_network("--attachable --driver overlay order-own")?;
    let mut others = Vec::new();
    for (name, driver) in DRIVERS {
        for place in ["front", "public"] {
            scene.create_network(&format!(
                "--attachable --driver {driver} order-{place}-{name}"
            ))?;
            others.push(format!("order-{place}-{name}"));
        }
    }
    let run = "docker run --detach --init --stop-timeout 0";
    // One at a time: `docker run` attaches several in any order, and fails if the first that it names is not on the node yet.
    scene.manage(&format!(
        "{run} --name order-own --env TASK=own --network name=order-own,alias=db box:1
        {run} --name order-other --env TASK=other --network name={},alias=db box:1
        for network in {}; do docker network connect --alias db $network order-other; done
        docker exec order-own curl --silent --retry 60 --retry-delay 1 --retry-all-errors db
        docker exec order-other curl --silent --retry 60 --retry-delay 1 --retry-all-errors db",
        others[0],
        others[1..].join(" ")
    ))?;

    for (place, expected) in [("front", "other"), ("public", "own")] {
        for (name, _) in DRIVERS {
            // These are the container's very first queries.
            let found = scene.manage(&format!(
                "docker run --rm --network order-own --network order-{place}-{name} box:1 \
                    curl --silent --show-error --max-time 30 db order-other"
            ))?;
            ensure!(
                found == format!("{expected} 80other 80"),
                "{place} of {name}: {found}"
            );
        }
    }
    scene
        .manage("docker rm --force order-own order-other")
        .map(drop)
}
