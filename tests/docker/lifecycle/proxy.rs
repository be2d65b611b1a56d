//! The real Traefik in front of tasks that are replaced, on both drivers at once. It calls each task at its own address, and asks
//! Docker for them every 15 seconds.

use std::time::Duration;

use serde_json::Value;

use crate::{A, AGREED, B, DRIVERS, Scene, documents::swarm_with_traefik};

/// Of Traefik's retry middleware.
const ATTEMPTS: u64 = 10;

const HANG: Duration = Duration::from_secs(2);

/// Six tasks behind the proxy of a network.
fn create(network: &str, colour: &str) -> String {
    let label = "--label traefik.http";
    format!(
        "docker service create --quiet --no-resolve-image --update-monitor 1ms --name {colour}-{network} --network {network} \
        --replicas 6 --hostname {colour} --label proxy={network} '--label=traefik.http.routers.app.rule=PathPrefix(`/`)' \
        {label}.routers.app.middlewares=again {label}.middlewares.again.retry.attempts={ATTEMPTS} \
        {label}.services.app.loadbalancer.server.port=80 box:1"
    )
}

/// Runs a script for each driver's network at the same time.
fn on_both(scene: &Scene, script: impl Fn(&str) -> String) {
    let [first, second] = DRIVERS.map(|(network, ..)| script(network));
    scene.sh(A, &format!("{first} & job=$!; {second}; wait $job"));
}

/// What Traefik has logged about its requests.
#[derive(Debug, Default)]
struct Outcome {
    requests: usize,
    hanging: usize,
    /// Traefik only repeats a request that it has not sent. So these have used up their attempts, or found no router.
    failed_before_a_task: usize,
    failed_at_a_task: usize,
    longest: Duration,
}

impl Outcome {
    fn of(log: &str) -> Self {
        let mut outcome = Self::default();
        for request in log
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        {
            let number = |key: &str| request[key].as_u64().expect("a number");
            let time = Duration::from_nanos(number("Duration"));
            outcome.requests += 1;
            outcome.hanging += usize::from(time > HANG);
            outcome.longest = outcome.longest.max(time);
            match number("DownstreamStatus") {
                200 => {}
                502 if number("RetryAttempts") + 1 < ATTEMPTS => outcome.failed_at_a_task += 1,
                _ => outcome.failed_before_a_task += 1,
            }
        }
        outcome
    }
}

#[test]
#[ignore = "`cargo xtask test package` makes the package"]
fn no_request_hangs_or_fails_on_its_way_through_updates_a_kill_and_a_blue_green_change() {
    let scene = swarm_with_traefik();
    for (network, driver, digit) in DRIVERS {
        scene.sh(A, &format!(
            "docker network create --attachable --driver {driver} {network}
            docker run --detach --name proxy-{network} --network {network} --publish {digit}080:80 \
                --volume /var/run/docker.sock:/var/run/docker.sock traefik:v3.7 --entrypoints.web.address=:80 \
                '--providers.swarm.constraints=Label(`proxy`,`{network}`)' --accesslog.format=json"
        ));
    }
    on_both(&scene, |network| create(network, "blue"));
    let await_all = |colour: &str| {
        for (.., digit) in DRIVERS {
            let curl = format!("curl --silent --max-time 2 '127.0.0.1:{digit}080/[1-6]'");
            scene.await_success(A, &format!("{curl} | grep {colour}"));
        }
    };
    await_all("blue");
    let loads = DRIVERS.map(|(.., digit)| {
        let port = scene.port(A, digit * 1000 + 80);
        port.await_answer(AGREED).expect("an answer");
        port.load(2, Duration::from_millis(100))
    });
    let begun = scene.sh(A, "sleep 1; date +%s");

    for _ in 0..10 {
        on_both(&scene, |network| {
            format!("docker service update --quiet --no-resolve-image --force blue-{network}")
        });
    }
    for (network, ..) in DRIVERS {
        scene.sh(
            B,
            &format!("docker kill $(docker ps --quiet --filter name=blue-{network} | head -1)"),
        );
    }
    on_both(&scene, |network| create(network, "green"));
    await_all("green");
    on_both(&scene, |network| {
        format!("docker service rm blue-{network}")
    });
    scene.sh(A, "sleep 30");

    for load in loads {
        load.stop().expect("requests");
    }
    let [dockers, ours] = DRIVERS.map(|(network, ..)| {
        Outcome::of(&scene.sh(A, &format!("docker logs --since {begun} proxy-{network}")))
    });
    println!("note: on Docker's driver {dockers:?}; on ours {ours:?}");
    assert!(ours.requests > 1000, "{ours:?}");
    assert_eq!(
        (ours.hanging, ours.failed_before_a_task),
        (0, 0),
        "{ours:?}"
    );
}
