//! Labels by which containers ask for ports and services.

use crate::scene::{A, B, Scene};

fn request(scene: &Scene, host: usize, port: u16) -> String {
    format!(
        "curl --silent --max-time 2 http://{}:{port}",
        scene.address(host)
    )
}

pub(crate) fn a_label_publishes_ports_for_some_clients(scene: &Scene) {
    scene.network("blue", "");
    let ports = format!(
        "8081:80,from={} 8082:80,from=198.51.100.0/24",
        scene.address(A)
    );
    scene.run(
        B,
        "web",
        &format!("--network blue --label 'overlay.publish={ports}'"),
    );
    scene.run(
        B,
        "odd",
        "--network blue --label 'overlay.publish=8083:80 from=10.0.0/8'",
    );

    scene.await_success(A, &request(scene, B, 8081));
    scene.await_success(
        B,
        "overlay doctor | grep 'container odd: invalid label overlay.publish'",
    );
    for port in [8082, 8083] {
        scene.refusal(A, &request(scene, B, port));
    }
}

pub(crate) fn a_container_whose_port_traefik_cannot_find_is_named(scene: &Scene) {
    scene.network("blue", "");
    let options = "--network blue --expose 80 --label traefik.enable=true";
    let port = "--label traefik.http.services.app.loadbalancer.server.port=80";

    scene.run(A, "labelled", &format!("{options} {port}"));
    scene.run(A, "plain", "--network blue --expose 80");
    scene.run(A, "app", options);

    let warning = "Traefik cannot find its port";
    scene.await_success(
        A,
        &format!("overlay doctor | grep 'container app: {warning}'"),
    );
    let count = scene.sh(A, &format!("overlay doctor | grep -c '{warning}'"));
    assert_eq!(count.trim(), "1");
}

pub(crate) fn labels_on_a_manager_define_a_service(scene: &Scene) {
    scene.network("blue", "");
    let options = "--network blue --label overlay.service=web --label overlay.publish=8080:80 \
                   --label overlay.drain=3s --label overlay.balance=local";
    let complaint = "only a manager can change services";
    let second = scene.run(B, "second", options);
    scene.await_success(B, &format!("overlay doctor | grep '{complaint}'"));

    let first = scene.run(A, "first", options);

    scene.await_success(
        B,
        &format!("{} | grep {}", request(scene, A, 8080), first.id),
    );
    scene.await_success(
        A,
        &format!("{} | grep {}", request(scene, B, 8080), second.id),
    );
    scene.await_no_finding(B, complaint);
    scene.sh(A, "overlay service rm web");
}

pub(crate) fn a_label_turns_the_source_check_off(scene: &Scene) {
    scene.network("blue", "");
    let is_off =
        |name| format!("overlay endpoint inspect {name} | grep '\"source_check\": \"off\"'");

    scene.run(
        B,
        "router",
        "--network blue --label overlay.source-check=off",
    );
    scene.run(
        B,
        "odd",
        "--network blue --label overlay.source-check=never",
    );

    scene.await_success(B, &is_off("router"));
    scene.await_success(
        B,
        "overlay doctor | grep 'container odd: .*overlay.source-check'",
    );
    scene.refusal(B, &is_off("odd"));
}

pub(crate) fn labels_mean_the_same_when_the_image_is_gone(scene: &Scene) {
    scene.network("blue", "");
    scene.sh(
        B,
        "docker create --name base box:1; docker commit --change 'LABEL overlay.source-check=off' base built
        docker run --detach --name web --network blue --label overlay.publish=8081:80 built",
    );
    scene.await_success(A, &request(scene, B, 8081));

    // Docker's own image store refuses to remove the image of a container that runs.
    scene.sh(B, "docker stop web; docker image rm --force built; systemctl restart overlay-agent; docker start web");

    scene.await_success(A, &request(scene, B, 8081));
    scene.refusal(
        B,
        "overlay endpoint inspect web | grep '\"source_check\": \"off\"'",
    );
}

pub(crate) fn a_task_that_outlives_its_stop_signal_gets_connections_again(scene: &Scene) {
    scene.network("blue", "");
    let options = "--network blue --label overlay.service=web --label overlay.publish=8080:80 --stop-signal QUIT --stop-timeout 1";
    scene.run(A, "web", options);
    scene.await_success(B, &request(scene, B, 8080));

    scene.sh(A, "docker kill --signal QUIT web");

    scene.await_success(A, "overlay service ps web | grep Draining");
    scene.await_success(B, &request(scene, B, 8080));
    scene.sh(A, "overlay service rm web");
}
