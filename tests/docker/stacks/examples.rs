//! The stack in `examples/`, with the tests' image.

use anyhow::{Result, ensure};

use crate::scene::{NODES, OUTSIDE_ADDRESS, Scene, eventually};

const STACK: &str = include_str!("../../../examples/stack.yaml");

const CURL: &str = "curl --silent --show-error --max-time 5";

/// The host and the container of a task of this service.
fn task(scene: &Scene, service: &str) -> Result<(usize, String)> {
    let listed = format!(
        "docker ps --quiet --latest --filter status=running --filter name=shop_{service} | grep ."
    );
    let on = |place: usize| {
        scene.hosts[place]
            .sh(&listed)
            .map(|id| (place, id.trim().to_owned()))
    };
    eventually(|| on(0).or_else(|_none| on(1)))
}

pub(crate) fn the_stack_runs(scene: &Scene) -> Result<()> {
    let ask = |(place, id): &(usize, String), name: &str| {
        scene.hosts[*place].sh(&format!("docker exec {id} {CURL} http://{name}"))
    };

    scene.deploy("shop", STACK, "WEB_IMAGE=box:1 CACHE_IMAGE=box:1")?;

    let (web, cache) = (task(scene, "web")?, task(scene, "cache")?);
    for place in 0..NODES.len() {
        let port = format!("{CURL} http://{}:8080", scene.hosts.address(place));
        eventually(|| scene.outside(&port))?;
    }
    for name in ["cache", "redis"] {
        let answer = eventually(|| ask(&web, name))?;
        ensure!(answer.starts_with(&cache.1), "{answer} answers for {name}");
    }
    ask(&web, OUTSIDE_ADDRESS)?;
    ensure!(
        ask(&cache, OUTSIDE_ADDRESS).is_err(),
        "the internal network has a way out"
    );
    scene.remove_stack("shop")
}
