//! The compose file in `examples/`, with the tests' image.

use crate::scene::{A, B, Scene};

const FILE: &str = include_str!("../../../examples/compose.yaml");

fn compose(arguments: &str) -> String {
    format!(
        "WEB_IMAGE=box:1 CACHE_IMAGE=box:1 $(command -v docker-compose || echo docker compose) \
        --project-name shop --file /share/compose.yaml {arguments}"
    )
}

pub(crate) fn the_compose_file_connects_two_hosts(scene: &Scene) {
    scene.sh(A, &format!("cat >/share/compose.yaml <<'END'\n{FILE}END"));

    scene.sh(A, &compose("up --detach cache"));
    scene.sh(B, &compose("up --detach web"));

    let [cache, web] = [A, B].map(|place| scene.sh(place, "docker ps --quiet"));
    let curl = "curl --silent --max-time 5";
    scene.await_success(
        B,
        &format!("docker exec {web} {curl} http://cache | grep {cache}"),
    );
    scene.await_success(
        A,
        &format!("{curl} http://{}:8080 | grep {web}", scene.address(B)),
    );
    for place in [B, A] {
        scene.sh(place, &compose("down"));
    }
}
