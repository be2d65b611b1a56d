//! Asks both drivers the same generated questions, before, during and after an update that changes aliases.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use overlay_tests::{process::Daemon, setting::number};

use crate::scene::{Scene, eventually};

const QUESTIONS: &str = include_str!("questions.py");

const RESOLVER: &str = "192.0.2.212";

const COUNT: usize = 600;

/// Each driver with its network.
const DRIVERS: [(&str, &str); 2] = [
    ("overlay", "asks-dockers"),
    ("overlay-ebpf:latest", "asks-ours"),
];

/// `$N` is the network. The tasks run on the other host than the client.
const CREATE: &str = "create='docker service create --detach --no-resolve-image --init --stop-grace-period 0s --replicas 2'
    create=\"$create --constraint node.role==worker --update-order start-first --update-parallelism 0 --update-monitor 1ms\"
    $create --name web-$N --network name=$N,alias=www,alias=shared,alias=shop.example,alias=old,alias=both box:1
    $create --name db-$N --network name=$N,alias=shared,alias=old.corp.example --endpoint-mode dnsrr box:1
    docker run --detach --init --stop-timeout 0 --name plain-$N --network name=$N,alias=site.example box:1";

/// The new tasks never become healthy, so the old ones run on.
const STALL: &str = "update='docker service update --detach --no-resolve-image --health-cmd false --health-start-period 1h'
    $update --network-rm $N --network-add name=$N,alias=www,alias=new,alias=both web-$N
    $update --network-rm $N --network-add name=$N,alias=shared,alias=new.corp.example db-$N";

/// The aliases that this update takes from the service with a virtual IP, or gives to it.
const CHANGED: [&str; 4] = ["old", "new", "shared", "shop.example"];

const FINISH: &str = "docker service update --detach --no-resolve-image --no-healthcheck web-$N
    docker service update --detach --no-resolve-image --no-healthcheck db-$N";

/// Prints `ADDRESS=LABEL` for the virtual IP, the container and the running tasks.
const LABELS: &str = r#"docker service inspect --format '{{range .Endpoint.VirtualIPs}}{{.Addr}}=vip{{end}}' web-$N
    docker inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}=plain{{end}}' plain-$N
    for service in web db; do
        docker inspect --format "{{if eq .Status.State \"running\"}}{{range .NetworksAttachments}}{{index .Addresses 0}}{{end}}=$service{{end}}" \
            $(docker service ps --quiet $service-$N)
    done"#;

/// Why the answers to a question may differ. None of these takes an alias from a task that has it.
fn excuse(question: &str, ours: &str, is_updated: bool) -> Option<&'static str> {
    let (kind, typed) = question.split_once(' ')?;
    let name = typed.to_lowercase();
    let is_address = ["A", "search"].contains(&kind);
    let is_internal = !name.ends_with(".example") || name.starts_with("tasks.");
    if !is_address && is_internal && ours == "NOERROR" {
        Some("internal names do not leak to upstream resolvers")
    } else if name.ends_with(".{}") && name != typed && ours.starts_with("NOERROR") {
        Some("Docker only knows a network's name in the case in which it was created")
    } else if is_updated && is_address && CHANGED.contains(&name.trim_end_matches(".{}")) {
        Some("Docker keeps the aliases of a virtual IP as they were at its first task (moby#43528)")
    } else {
        None
    }
}

fn on_both(scene: &Scene, script: &str) -> Result<()> {
    for (_, network) in DRIVERS {
        scene.manage(&format!("N={network}\n{script}"))?;
    }
    Ok(())
}

fn ask(scene: &Scene, network: &str, seed: u64) -> Result<String> {
    let labels = scene.manage(&format!("N={network}\n{LABELS}"))?;
    let labels: Vec<String> = labels
        .split_whitespace()
        .map(|it| it.replace("/24", ""))
        .collect();
    ensure!(labels.len() == 6, "{network} has not settled: {labels:?}");
    scene.manage(&format!(
        "docker exec client-{network} python3 -S /share/questions.py ask {seed} {COUNT} {network} {}",
        labels.join(" ")
    ))
}

/// Waits until all answers agree, and the aliases are those of before or after the update.
fn compare(scene: &Scene, seed: u64, is_updated: bool) -> Result<()> {
    eventually(|| {
        let [dockers, ours] = DRIVERS.map(|(_, network)| ask(scene, network, seed));
        let (dockers, ours, mut differences) = (dockers?, ours?, Vec::new());
        for (dockers, ours) in dockers.lines().zip(ours.lines()) {
            let (question, dockers) = dockers.split_once(" = ").context("an answer")?;
            let (_, ours) = ours.split_once(" = ").context("an answer")?;
            if dockers != ours && excuse(question, ours, is_updated).is_none() {
                differences.push(format!("{question}: Docker's {dockers}, ours {ours}"));
            }
        }
        differences.sort_unstable();
        differences.dedup();
        ensure!(
            differences.is_empty(),
            "seed {seed}:\n{}",
            differences.join("\n")
        );
        ensure!([&dockers, &ours].map(|it| it.lines().count()) == [COUNT; 2]);
        let alias = if is_updated { "new" } else { "old" };
        let exists = format!("A {alias} = NOERROR vip");
        let has_alias = ours.lines().any(|line| line == exists);
        ensure!(has_alias, "{alias} does not lead to the virtual IP");
        Ok(())
    })
}

pub(crate) fn both_drivers_give_the_same(scene: &Scene) -> Result<()> {
    let (switch, seed) = (scene.hosts.switch()?, number("OVERLAY_SEED", 1));
    switch.ip(&[format!("address replace {RESOLVER}/24 dev switch")])?;
    fs::write(scene.hosts.shared("questions.py"), QUESTIONS)?;
    let mut serve = switch.command("python3");
    serve.args(["-S", "-c", QUESTIONS, "serve", RESOLVER]);
    let _resolver = Daemon::start("resolver", &mut serve, &scene.hosts.shared("questions.log"))?;
    for (driver, network) in DRIVERS {
        scene.create_network(&format!("--attachable --driver {driver} {network}"))?;
    }
    on_both(scene, CREATE)?;
    on_both(
        scene,
        &format!(
            "docker run --detach --init --stop-timeout 0 --name client-$N --network $N --volume /share:/share \
             --dns {RESOLVER} --dns-search corp.example box:1"
        ),
    )?;
    compare(scene, seed, false).context("before the update")?;

    on_both(scene, STALL)?;
    let has_stalled = "test $(docker service ps --format '{{.CurrentState}}' web-$N db-$N | grep --count Starting) = 4";
    eventually(|| on_both(scene, has_stalled))?;
    compare(scene, seed, false).context("during the update")?;

    on_both(scene, FINISH)?;
    compare(scene, seed, true).context("after the update")?;
    on_both(
        scene,
        "docker service rm web-$N db-$N; docker rm --force plain-$N client-$N",
    )
}
