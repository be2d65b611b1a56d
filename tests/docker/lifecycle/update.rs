//! A rolling update of a service, as Docker Swarm makes it.

use overlay_tests::traffic::{RequestKind, Target};

use crate::{A, AGREED, B, INTERVAL, NAMES, SERVICE, Scene};

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn a_rolling_update_under_load_loses_no_request() {
    let scene = Scene::installed(&NAMES[..=B]);
    scene.0.form_docker_swarm().expect("Docker Swarm");
    scene.sh(A, &format!(
        "docker network create --driver overlay-ebpf:latest ours
        {SERVICE} --name web --network ours --mode global --publish 8080:80 --publish 8080:80/udp --update-monitor 1ms \
            --health-cmd 'grep -q :0050 /proc/net/tcp6' --health-interval 1h --health-start-period 10m --health-start-interval 500ms box:1"
    ));
    scene.await_success(A, "overlay service ls | grep 2/2");
    let ports = scene.answering_by_both_protocols(8080);
    let loads: Vec<_> = ports.iter().map(|port| port.load(1, INTERVAL)).collect();

    scene.sh(
        A,
        "docker service update --quiet --no-resolve-image --force web",
    );

    scene.await_success(A, "overlay service ls | grep 2/2");
    for (port, load) in ports.iter().zip(loads) {
        let record = load.stop().expect("requests");
        let failures: Vec<_> = record.failures().collect();
        assert!(failures.is_empty(), "{port:?}: {failures:?}");
        assert!(
            record.answers().len() > 2,
            "no new task has answered: {:?}",
            record.answers()
        );
    }
}

impl Scene {
    /// A published port at hosts a and b, by TCP and by UDP.
    pub(crate) fn answering_by_both_protocols(&self, port: u16) -> Vec<Target> {
        let kinds = [RequestKind::Http, RequestKind::Udp];
        let targets = [A, B]
            .map(|place| {
                kinds.map(|kind| Target {
                    kind,
                    ..self.port(place, port)
                })
            })
            .concat();
        for target in &targets {
            target.await_answer(AGREED).expect("an answer");
        }
        targets
    }
}
