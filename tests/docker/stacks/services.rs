//! A service of `docker service create`. Where the kernel has IPVS, Docker itself listens at its port, too.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};

use crate::scene::{NODES, Scene, eventually};

const CREATE_SERVICE: &str = "docker network create --driver overlay-ebpf:latest \
    --opt com.docker.network.driver.mtu=1300 blue
    docker service create --detach --no-resolve-image --name site --network blue --publish 8081:80 \
    --mode global box:1";

/// Requests after the first answers of all tasks; each must be answered.
const REQUESTS: usize = 20;

/// Waits until `ask` gets answers of all `tasks`, and then expects one to each request. An answer begins with the task's
/// host name.
fn expect_answers(
    what: &str,
    tasks: &BTreeSet<String>,
    ask: impl Fn() -> Result<String>,
) -> Result<()> {
    let task = || ask().map(|answer| answer.split(' ').next().unwrap_or_default().to_owned());
    let mut seen = BTreeSet::new();
    eventually(|| {
        seen.insert(task().with_context(|| what.to_owned())?);
        ensure!(seen == *tasks, "{what}: {seen:?} of {tasks:?} answer");
        Ok(())
    })?;
    for number in 0..REQUESTS {
        let task = task().with_context(|| format!("{what}, request {number}"))?;
        ensure!(tasks.contains(&task), "{what}: {task} answers");
    }
    Ok(())
}

pub(crate) fn every_node_answers(scene: &Scene) -> Result<()> {
    let hosts = &scene.hosts;

    scene.manage(CREATE_SERVICE)?;

    let listed = "docker ps --quiet --filter label=com.docker.swarm.service.name=site | grep .";
    let task = |place: usize| eventually(|| Ok(hosts[place].sh(listed)?.trim().to_owned()));
    let tasks = [task(0)?, task(1)?];
    let all = BTreeSet::from(tasks.clone());
    for (place, task) in tasks.iter().enumerate() {
        let name = NODES[place];
        let ask = |url: &str| format!("curl --silent --show-error --max-time 10 {url}");
        let links = hosts.sh(place, &format!("docker exec {task} ip link"))?;
        ensure!(links.contains("mtu 1250"), "{links}");
        let inside = format!("docker exec {task} {}", ask("http://site"));
        expect_answers(&format!("the virtual address on {name}"), &all, || {
            hosts.sh(place, &inside)
        })?;
        let port = ask(&format!("http://{}:8081", hosts.address(place)));
        expect_answers(&format!("the port of {name} from outside"), &all, || {
            scene.outside(&port)
        })?;
        expect_answers(
            &format!("the port of {name} from the other host"),
            &all,
            || hosts.sh(1 - place, &port),
        )?;
        expect_answers(&format!("the port of {name} on itself"), &all, || {
            hosts.sh(place, &port)
        })?;
    }
    scene.manage("docker service rm site").map(drop)
}
