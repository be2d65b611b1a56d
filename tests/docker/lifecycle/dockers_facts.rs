//! Addresses, subnets, the MTU and encryption are Docker's, whatever the agent's own files say.

use crate::{A, AGREED, B, NAMES, SERVICE, Scene};

const NETWORK: &str = "docker network create --driver overlay-ebpf:latest";

/// The addresses that the hosts advertise. The others stand for a public link.
const VPN: [&str; 2] = ["198.51.100.1", "198.51.100.2"];

const TASK: &str = "$(docker ps --quiet --filter name=web)";

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn the_cluster_has_dockers_addresses_subnets_mtu_and_encryption() {
    let scene = Scene::installed(&NAMES[..=B]);
    let [a, b] = VPN;
    for place in [A, B] {
        let address = VPN[place];
        scene.sh(place, &format!("ip address add {address}/24 dev eth0"));
    }
    scene.sh(A, &format!("docker swarm init --advertise-addr {a}"));
    let token = scene.sh(A, "docker swarm join-token --quiet worker");
    scene.sh(
        B,
        &format!("docker swarm join --advertise-addr {b} --token {token} {a}"),
    );
    // With the gap of a removed network, Docker cannot choose the same subnet again by chance.
    scene.sh(
        A,
        &format!(
            "{NETWORK} gone; {NETWORK} --opt com.docker.network.driver.mtu=1400 front
        {SERVICE} --name web --network front --publish 8080:80 --constraint node.hostname==b box:1"
        ),
    );
    scene.port(A, 8080).await_answer(AGREED).expect("an answer");
    scene.sh(A, "docker network rm gone");

    let mtu = scene.sh(B, &format!("docker exec {TASK} ip link"));
    assert!(mtu.contains("mtu 1350"), "{mtu}");
    a_node_waits_for_its_address(&scene);
    a_node_returns_from_another_address(&scene);
    a_leader_without_its_files_keeps_the_subnets(&scene);
    a_default_of_dockerd_encrypts(&scene);
    the_mesh_is_encrypted_like_dockers(&scene);
}

fn await_address(scene: &Scene, address: &str) {
    let own = format!("{address} is assigned");
    scene.await_success(
        B,
        &format!("set +o pipefail; overlay doctor | grep '{own}'"),
    );
    scene.port(A, 8080).await_answer(AGREED).expect("an answer");
}

fn a_node_waits_for_its_address(scene: &Scene) {
    let ([a, b], public) = (VPN, scene.0.address(A));
    scene.sh(
        B,
        &format!("ip address del {b}/24 dev eth0; ip route add {a} via {public}"),
    );
    // The agent looks at the host's addresses every 5 s, and when it starts.
    for step in ["sleep 12", "systemctl restart overlay-agent"] {
        scene.sh(B, step);

        let waits = format!("{b} is not assigned.*waits for its address");
        scene.await_success(
            B,
            &format!("set +o pipefail; overlay doctor | tr -d '\\n' | grep '{waits}'"),
        );
    }
    scene.sh(
        B,
        &format!("ip route del {a}; ip address add {b}/24 dev eth0"),
    );
    await_address(scene, b);
}

/// 0.7.0 could leave a node at the address of its default route.
fn a_node_returns_from_another_address(scene: &Scene) {
    let (b, public) = (VPN[B], scene.0.address(B));
    let router = scene.0.address(A);
    scene.sh(B, &format!("ip route replace default via {router}"));
    let config = "/etc/overlay/agent.yaml";
    scene.sh(B, &format!(
        "cp {config} /tmp/before; echo 'cluster: {{advertise: {public}}}' >>{config}; systemctl restart overlay-agent"
    ));
    await_address(scene, public);

    // Its file must not show that the configuration has changed.
    scene.sh(B, &format!(
        "cp /tmp/before {config}
        sed --in-place 's/\"advertise\":\"{public}\"/\"advertise\":null/' /var/lib/overlay/swarm/node.json
        systemctl restart overlay-agent"
    ));

    await_address(scene, b);
}

fn a_leader_without_its_files_keeps_the_subnets(scene: &Scene) {
    let subnet = "docker network inspect --format '{{range .IPAM.Config}}{{.Subnet}}{{end}}' front";
    let before = scene.sh(A, subnet);

    scene.sh(
        A,
        "systemctl stop docker.socket docker; systemctl stop overlay-agent
        rm -r /var/lib/overlay; systemctl start overlay-agent docker",
    );

    scene.await_success(A, "overlay service ls | grep web");
    scene.port(A, 8080).await_answer(AGREED).expect("an answer");
    assert_eq!(scene.sh(A, subnet), before);
}

fn await_encryption(scene: &Scene, network: &str, is_encrypted: bool) {
    let found =
        format!("overlay network inspect {network} | grep -i '\"encrypted\": {is_encrypted}'");
    scene.await_success(A, &found);
}

fn the_mesh_is_encrypted_like_dockers(scene: &Scene) {
    let update = "docker service update --detach --no-resolve-image web";
    for (option, is_encrypted) in [("--opt encrypted", true), ("", false)] {
        scene.sh(A, &format!("{update} --publish-rm 80"));
        scene.await_success(A, "docker network rm ingress <<<y");
        scene.await_success(
            A,
            &format!("docker network create --driver overlay --ingress {option} ingress"),
        );

        scene.sh(A, &format!("{update} --publish-add 8080:80"));

        scene.await_success(A, "overlay service ls | grep 8080");
        await_encryption(scene, "ingress", is_encrypted);
    }
}

fn a_default_of_dockerd_encrypts(scene: &Scene) {
    scene.sh(
        A,
        &format!("{NETWORK} before; {SERVICE} --name idle --network before --replicas 0 box:1"),
    );
    scene.await_success(A, "overlay service ls | grep idle");
    scene.sh(A, "overlay network update --opt allow-from=none before");

    let default = "--default-network-opt=overlay-ebpf:latest=encrypted=true";
    scene.sh(
        A,
        &format!("echo 'DOCKER_OPTS={default}' >>/etc/default/docker; systemctl restart docker"),
    );
    scene.await_success(A, &format!("{NETWORK} after"));

    for network in ["after", "before"] {
        await_encryption(scene, network, true);
    }
    scene.await_success(
        A,
        "overlay network inspect before | tr -d ' \\n' | grep 'allow-from\":\"none'",
    );
    scene.await_success(A, "overlay service ls | grep 'idle.*before'");
    // Its task runs on, and `doctor` asks to stop it.
    await_encryption(scene, "front", false);
    scene.await_success(
        A,
        "set +o pipefail; overlay doctor | grep 'network front differs from Docker.s'",
    );
}
