//! Options and labels as people type them, and the first checks of an installation.

use overlay_tests::debian::docker::INSTALL_PACKAGE;

use crate::{A, AGREED, B, NAMES, SERVICE, Scene};

const NETWORK: &str = "docker network create --driver overlay-ebpf:latest";

fn await_failure(scene: &Scene, words: &str) {
    let script =
        format!("overlay doctor | tee /dev/stderr | grep -A1 '^✗' | tr -d '\\n' | grep '{words}'");
    scene.await_success(A, &format!("set +o pipefail; {script}"));
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn what_is_meant_applies_and_a_mistake_fails_doctor_and_the_task() {
    let scene = Scene::boot(&NAMES[..=B]);
    let default = "--default-network-opt=overlay-ebpf:latest=com.docker.network.driver.mtu=1300";
    scene.sh(
        B,
        &format!("echo 'DOCKER_OPTS={default}' >>/etc/default/docker; systemctl restart docker"),
    );
    scene.0.form_docker_swarm().expect("Docker Swarm");
    no_check_passes_for_a_node_without_an_agent(&scene);

    let ports = r#"overlay.publish="8080:80, from=198.51.100.0/24, 192.0.2.0/24""#;
    scene.sh(A, &format!(
        "{NETWORK} --opt direct-routing=Yes --opt multicast=on --opt source-check=false --opt policy=audit shop
        {NETWORK} --opt multicast=ture broken
        {SERVICE} --name web --network shop --constraint node.hostname==b --label '{ports}' box:1
        {SERVICE} --name lost --network broken --constraint node.hostname==b box:1"
    ));

    scene.port(A, 8080).await_answer(AGREED).expect("an answer");
    scene.sh(A, "overlay network inspect shop | tr -d ' \\n' | grep 'direct-routing\":\"true.*source-check\":\"off'");
    scene.await_success(
        B,
        "overlay doctor | grep 'mtu=1300 from dockerd.s default-network-opts'",
    );
    let cause = "network broken cannot be used.*ture.*create it again";
    await_failure(&scene, cause);
    scene.await_success(
        A,
        &format!("docker service ps --no-trunc lost | grep '{cause}'"),
    );
    scene.sh(A, "docker service rm lost");
    scene.await_success(A, "docker network rm broken");

    let publish =
        "docker service update --detach --no-resolve-image web --label-add overlay.publish";
    scene.sh(A, &format!("{publish}=8080:80,from=192.0.2/24"));
    await_failure(
        &scene,
        "service web: invalid label overlay.publish.*ports are closed",
    );
    scene.sh(A, &format!("{publish}=8080:80,from=192.0.2.7/24"));
    scene.await_success(A, "overlay doctor | grep '^!.*has host bits'");
    scene.port(A, 8080).await_answer(AGREED).expect("an answer");

    a_new_network_inherits_no_flows(&scene);
}

fn no_check_passes_for_a_node_without_an_agent(scene: &Scene) {
    scene.sh(A, INSTALL_PACKAGE);
    let fails = |command: &str, words: &str| {
        let report = scene.sh(A, &format!("if {command} 2>&1; then exit 1; fi"));
        assert!(report.contains(words), "{report}");
    };
    fails(
        "overlay doctor --all-nodes",
        "not checked: the paths between",
    );
    fails("overlay setup --timeout 30s", "✗ b: node");

    scene.sh(B, INSTALL_PACKAGE);
    scene.await_success(A, "docker node inspect b | grep overlay-ebpf");
    scene.await_success(A, "test $(overlay node ls | grep --count Ready) = 2");

    let report = scene.sh(A, "overlay doctor --all-nodes");
    assert!(
        report.contains("2 nodes") && !report.contains(": docker"),
        "{report}"
    );
}

fn a_new_network_inherits_no_flows(scene: &Scene) {
    let start = |network: &str| {
        scene.sh(
            A,
            &format!(
                "{SERVICE} --name client --network {network} --constraint node.hostname==b box:1"
            ),
        );
        scene.await_success(A, "test $(overlay service ls | grep -c ' 1/1 ') = 2");
    };
    start("shop");
    let vni = |name| {
        scene.sh(
            A,
            &format!("overlay network inspect {name} | grep -i '\"vni\"'"),
        )
    };
    let first = vni("shop");
    scene.await_success(
        B,
        "docker exec $(docker ps --quiet --filter name=client) curl -sm 2 web",
    );
    scene.await_success(A, "overlay flows | grep 'client  *web'");
    scene.sh(A, "docker service rm client web");
    scene.await_success(A, "docker network rm shop");
    scene.await_absence(A, "overlay network ls", "shop");

    scene.sh(A, &format!(
        "{NETWORK} --opt policy=audit next; {SERVICE} --name web --network next --constraint node.hostname==b box:1"
    ));
    start("next");

    assert_eq!(vni("next"), first);
    let flows = scene.sh(A, "overlay flows");
    assert!(!flows.contains("client"), "{flows}");
}
