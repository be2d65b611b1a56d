//! What a swarm with many services writes, and Docker's limits for its tasks.

use overlay_tests::debian::wear;

use crate::{A, B, NAMES, SERVICE, Scene};

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn a_failing_task_and_a_new_service_write_little() {
    let scene = Scene::installed(&NAMES[..=B]);
    scene.0.form_docker_swarm().expect("Docker Swarm");

    let [dockers, ours] = wear::measure(&scene.0).expect("figures");

    println!("Docker's driver: {dockers:?}; ours: {ours:?}");
    assert!(ours.restart <= dockers.restart + 20_000);
    assert!(ours.service <= 3 * dockers.service);
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn doctor_and_the_metrics_name_a_full_ingress_network_and_the_advice_works() {
    let scene = Scene::installed(&NAMES[..=A]);
    let finding = |verdict: &str| {
        format!(
            "overlay doctor --format '{{{{.Verdict}}}} {{{{.Name}}}}' | grep '^{verdict} ingress network'"
        )
    };
    let running =
        |count: u32| format!("docker service ls --format '{{{{.Replicas}}}}' | grep '^{count}/'");
    // Five addresses: one for the node, and one for the service.
    scene.sh(A, &format!(
        "echo 'metrics: {{listen: 127.0.0.1:9469}}' >>/etc/overlay/agent.yaml; systemctl restart overlay-agent
        docker swarm init --advertise-addr {} --default-addr-pool 10.9.0.0/16 --default-addr-pool-mask-length 29
        docker network create --driver overlay-ebpf:latest --subnet 10.20.0.0/16 large
        {SERVICE} --name web --network large --publish 8080:80 --replicas 3 --update-parallelism 0 --update-monitor 1ms box:1",
        scene.0.address(A)
    ));
    scene.await_success(A, &running(3));
    scene.await_success(A, &finding("warn"));

    scene.sh(A, "docker service scale --detach web=5");

    scene.await_success(A, &finding("fail"));
    let page = scene.sh(
        A,
        "curl --silent 127.0.0.1:9469/metrics | grep overlay_limit",
    );
    for series in [
        r#"used{limit="ingress",network="ingress"} 5"#,
        r#"size{limit="ingress",network="ingress"} 5"#,
        // The tasks, the load balancer and the vxlan device.
        r#"used{limit="bridge",network="ingress"} 5"#,
        r#"size{limit="bridge",network="docker_gwbridge"} 1023"#,
        r#"size{limit="ipv4-subnet",network="large"} 65533"#,
    ] {
        assert!(page.contains(series), "no {series} in {page}");
    }

    scene.sh(A, "docker service update --detach --no-resolve-image --publish-rm 80 --label-add overlay.publish=8080:80 web");

    scene.await_success(A, &running(5));
    scene.await_success(A, &format!("! {}", finding("[a-z]*")));
    scene
        .port(A, 8080)
        .await_answer(crate::AGREED)
        .expect("an answer");
}
