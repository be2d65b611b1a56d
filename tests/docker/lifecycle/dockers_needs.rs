//! The agent takes no port, no address and no time that dockerd or the host needs.

use overlay_tests::debian::docker::INSTALL_PACKAGE;

use crate::{A, AGREED, B, NAMES, SERVICE, Scene, secrets::STOP_AGENT};

const NETWORK: &str = "docker network create --attachable --driver overlay-ebpf:latest ours";

/// The usual cure for "could not find an available address pool". Both bridges are then too small for transit addresses.
const ADDRESS_POOLS: &str = r#"systemctl stop docker.socket docker; ip link delete docker0; rm -r /var/lib/docker/network
    sed -i 's|^{|{"default-address-pools": [{"base": "172.16.0.0/12", "size": 20}, {"base": "192.168.0.0/16", "size": 24}],|' /etc/docker/daemon.json
    systemctl start docker"#;

/// Succeeds if dockerd has a port, or could bind it. Without IPVS it never tries.
fn is_left_to_docker(port: u16, protocol: &str) -> String {
    let kind = if protocol == "udp" { "DGRAM" } else { "STREAM" };
    format!(
        "ss --listening --{protocol} --processes sport = {port} | grep docker ||
        docker exec host python3 -Sc 'from socket import *; socket(AF_INET6, SOCK_{kind}).bind((\"::\", {port}))'"
    )
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn the_ports_of_dockers_mesh_are_left_to_dockerd() {
    let scene = Scene::installed(&NAMES[..=A]);
    scene.0.form_docker_swarm().expect("Docker Swarm");
    // Ranges of up to 16 ports would be published port by port.
    scene.sh(A, &format!(
        "docker run --detach --name host --network host box:1; {NETWORK}
        {SERVICE} --name web --network ours --publish 8080:80 --publish 8080:80/udp --publish 53:80/udp \
            --publish 40000-40019:80-99 --label overlay.publish='9080:80 9100-9119:80-99' box:1"
    ));
    for port in [8080, 40_000, 9080, 9100] {
        scene.port(A, port).await_answer(AGREED).expect("an answer");
    }

    for step in ["true", "systemctl restart overlay-agent"] {
        scene.sh(A, step);
        for (port, protocol) in [
            (8080, "tcp"),
            (8080, "udp"),
            (53, "udp"),
            (53, "tcp"),
            (40_005, "tcp"),
        ] {
            scene.sh(A, &is_left_to_docker(port, protocol));
        }
        for port in [9080, 9105] {
            scene.sh(
                A,
                &format!("({}) 2>&1 | grep 'in use'", is_left_to_docker(port, "tcp")),
            );
        }
        assert_eq!(
            scene.sh(A, "sysctl --values net.ipv4.ip_local_reserved_ports"),
            "40000-40019"
        );
    }

    scene.sh(
        A,
        &format!("{SERVICE} --name rival --replicas 0 --publish 9080:80 --publish 9105:80 box:1"),
    );
    for port in [9080, 9105] {
        scene.await_success(A, &is_left_to_docker(port, "tcp"));
    }
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn dockers_address_pools_hide_no_neighbour() {
    let scene = Scene::boot(&NAMES[..=B]);
    let (host, router) = (scene.0.address(A), scene.0.address(B));
    scene.sh(B, "ip address add 192.168.178.20/32 dev lo");
    scene.sh(
        A,
        &format!(
            "ip route replace default via {router}; {ADDRESS_POOLS}
        {INSTALL_PACKAGE}; docker swarm init --advertise-addr {host}; {NETWORK}
        {SERVICE} --name web --network ours --publish 8080:80 box:1"
        ),
    );
    let from_office = format!("curl --max-time 2 --interface 192.168.178.20 {host}:8080");
    scene.await_success(B, &from_office);
    let restart_with = |pools: &str| {
        scene.sh(A, &format!("echo 'outside: {{{pools}}}' >/etc/overlay/agent.yaml; systemctl restart overlay-agent"));
    };

    // This leaves the host as 0.5.0 did.
    restart_with("transit_pools: [192.168.128.0/17]");
    restart_with("");

    scene.sh(
        A,
        "ip route show via 169.254.53.54 | grep 192.168.128.0/17; ! overlay doctor",
    );
    let report = scene.sh(A, "overlay doctor --format json || true");
    let (_, advice) = report.split_once("set `outside.").expect(&report);
    restart_with(
        &advice
            .split('`')
            .next()
            .expect("a setting")
            .replace('\\', ""),
    );
    scene.await_success(B, &from_office);
    scene
        .0
        .await_no_finding(A, "default-address-pools")
        .expect("no failure");
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn a_restored_manager_can_be_forced_while_its_tasks_wait() {
    let scene = Scene::installed(&NAMES[..=B]);
    scene.sh(
        A,
        &format!(
            "docker swarm init --advertise-addr {}; {NETWORK}
        {SERVICE} --name web --network ours --replicas 3 --publish 8080:80 box:1",
            scene.0.address(A)
        ),
    );
    scene.await_success(A, "overlay service ls | grep 3/3");
    scene.back_up_running(A);
    scene.unpack_backup(B);
    scene.await_success(B, "docker node ls");

    // The administrator types the command.
    scene.sh(B, "sleep 5");
    scene.force(B);

    scene.port(B, 8080).await_answer(AGREED).expect("an answer");
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn a_worker_can_leave_while_its_tasks_wait_for_an_invitation() {
    let scene = Scene::installed(&NAMES[..=B]);
    scene.sh(A, &format!(
        "docker swarm init --advertise-addr {}; {NETWORK}; {SERVICE} --name web --network ours --mode global box:1",
        scene.0.address(A)
    ));
    scene.await_success(A, "overlay service ls | grep 1/1");
    scene.sh(A, STOP_AGENT);
    scene.join_docker(B, A);
    scene.await_success(A, "docker service ps web | grep Preparing");

    scene.sh(B, "docker swarm leave");
}

/// Before 29.1, dockerd crashes if it deletes a service's old task at the moment when the service is removed.
#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn docker_deletes_no_task_of_an_invitation_before_the_agent_removes_it() {
    let scene = Scene::installed(&NAMES[..=B]);
    let rule = "INPUT ! --in-interface lo --protocol tcp --dport 2378 --jump REJECT";
    scene.sh(A, &format!(
        "docker swarm init --task-history-limit 1 --advertise-addr {}; {NETWORK}; iptables --insert {rule}",
        scene.0.address(A)
    ));
    scene.join_docker(B, A);
    let tasks =
        "docker service ps --quiet $(docker service ls --quiet --filter name=overlay-ebpf-join)";

    scene.await_success(A, &format!("test $({tasks} | wc --lines) -ge 8"));
    scene.await_success(A, "(overlay doctor || true) | grep 'could not join'");

    scene.sh(A, &format!("iptables --delete {rule}"));
    scene.await_nodes(A, "a:Active:Leader b:Active:");
    scene.await_absence(A, "docker network ls", "overlay-ebpf-join");
}
