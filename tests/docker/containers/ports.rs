//! Published ports.

use std::thread;

use crate::scene::{A, B, Container, Scene};

/// Waits until a container answers a host at port 8080 of this address, by TCP or by UDP.
fn await_answer(scene: &Scene, from: usize, of: &Container<'_>, address: &str, protocol: &str) {
    let listen = format!("timeout 5 grep --max-count=1 {} <&3", of.id);
    let ask = format!("exec 3<>/dev/{protocol}/{address}/8080; echo >&3; {listen}");
    scene.await_success(from, &ask);
}

/// Fails unless the other host refuses connections to port 8080 at once.
fn assert_closed(scene: &Scene) {
    let ask = format!(
        "curl --silent --show-error --max-time 5 {}:8080",
        scene.address(A)
    );
    let refusal = scene.refusal(B, &ask);
    assert!(refusal.starts_with("curl: (7)"), "{refusal}");
}

pub(crate) fn published_ports_answer_other_hosts(scene: &Scene) {
    scene.network("blue", "");
    let options = "--network blue --publish 8080:80 --publish 8080:80/udp";
    let web = scene.run(A, "web", options);

    for _ in 0..2 {
        for protocol in ["tcp", "udp"] {
            await_answer(scene, B, &web, scene.address(A), protocol);
        }
        scene.sh(A, "docker restart web");
    }
    scene.sh(A, "docker stop web");
    assert_closed(scene);
}

pub(crate) fn a_ban_in_docker_user_holds_for_both_drivers(scene: &Scene) {
    scene.network("blue", "");
    scene.run(A, "ours", "--network blue --publish 8080:80");
    scene.run(A, "theirs", "--publish 8081:80");
    let ask = |port| format!("curl --silent --max-time 2 {}:{port}", scene.address(A));
    let ban = "DOCKER-USER -i eth0 -p tcp --dport 80 -j REJECT --reject-with tcp-reset";

    for (change, status) in [("--insert", 7), ("--delete", 0)] {
        scene.sh(A, &format!("iptables {change} {ban}"));

        for port in [8081, 8080] {
            let ask = ask(port);
            scene.await_success(B, &format!("{ask} && s=0 || s=$?; test $s = {status}"));
        }
    }
}

pub(crate) fn a_port_is_published_at_one_address_only(scene: &Scene) {
    scene.network("blue", "");
    let web = scene.run(A, "web", "--network blue --publish 127.0.0.1:8080:80");

    await_answer(scene, A, &web, "127.0.0.1", "tcp");
    assert_closed(scene);
}

/// Waits until a container answers its own host at this address and port.
fn await_page(scene: &Scene, of: &Container<'_>, at: &str) {
    scene.await_success(A, &format!("curl --max-time 5 '{at}' | grep {}", of.id));
}

pub(crate) fn an_unspecified_address_keeps_its_family(scene: &Scene) {
    scene.network("six", "--ipv6");
    scene.network("blue", "");
    let ports = "--publish 0.0.0.0:8081:80 --publish [::]:8080:80";
    let web = scene.run(A, "web", &format!("--network six {ports}"));

    await_page(scene, &web, "127.0.0.1:8081");
    await_page(scene, &web, "[::1]:8080");
    assert_closed(scene);
    let refusal = scene.refusal(A, "curl --silent --show-error '[::1]:8081'");
    assert!(refusal.starts_with("curl: (7)"), "{refusal}");

    let ports = "--publish 0.0.0.0:8080:80 --publish [::]:8080:80";
    let shop = scene.run(A, "shop", &format!("--network blue {ports}"));
    await_answer(scene, B, &shop, scene.address(A), "tcp");
    await_page(scene, &web, "[::1]:8080");
}

pub(crate) fn a_range_gives_each_container_a_free_port(scene: &Scene) {
    scene.network("blue", "");
    let options = "--network blue --publish 8080-8082:80";
    let web = scene.run(A, "web", &format!("{options} --publish 8080:81"));
    let shop = scene.run(A, "shop", options);

    await_page(scene, &web, "127.0.0.1:8081");
    await_page(scene, &shop, "127.0.0.1:8082");
    let refusal = scene.refusal(A, &format!("docker run {options} box:1 true"));
    assert!(
        refusal.contains("no free port in the range 8080-8082"),
        "{refusal}"
    );
}

pub(crate) fn each_family_is_published_through_its_own_gateway(scene: &Scene) {
    // Before 28, a container has one gateway for both.
    let version = scene.sh(A, "docker version --format {{.Server.Version}}");
    let (run, connect) = if version.as_str() >= "28" {
        ("name=blue,gw-priority=1", "--gw-priority 1 blue")
    } else {
        ("blue", "blue")
    };
    scene.network("blue", "");
    scene.network("six", "--ipv6");
    for (first, second) in [(run, "six"), ("six", connect)] {
        let web = scene.run(A, "web", &format!("--network {first} --publish 8080:80"));
        for change in [format!("connect {second}"), "disconnect blue".to_owned()] {
            scene.sh(A, &format!("docker network {change} web"));

            await_answer(scene, B, &web, scene.address(A), "tcp");
            await_page(scene, &web, "[::1]:8080");
        }
        scene.sh(A, "docker rm --force web");
    }
}

pub(crate) fn replies_leave_by_their_network_wherever_docker_puts_the_default_route(scene: &Scene) {
    scene.network("blue", "--ipv6");
    scene.network("red", "--ipv6");
    let web = scene.run(A, "web", "--network red");
    web.await_success("ip -6 route | grep 53::53");
    assert!(!web.sh("ip rule; ip -6 rule").contains("lookup 53"));

    // Docker prefers the first name.
    scene.sh(A, "docker network connect blue web");

    web.await_success("ip route get 198.51.100.7 | grep eth1");
    for (network, interface) in [("red", "eth0"), ("blue", "eth1")] {
        let source = web.address(network);
        web.await_success(&format!(
            "ip route get 198.51.100.7 from {source} | grep {interface}"
        ));
    }
}

pub(crate) fn a_failed_route_for_replies_is_reported_and_retried(scene: &Scene) {
    scene.network("blue", "");
    scene.network("red", "");
    let web = scene.run(A, "web", "--network red --cap-add NET_ADMIN");
    web.await_success("ip route | grep 'metric 8'");
    web.sh("ip link set eth0 down");

    scene.sh(A, "docker network connect blue web");

    scene.await_success(A, "overlay doctor | grep 'reply routes.*web in red'");
    web.sh("ip link set eth0 up");
    let source = web.address("red");
    web.await_success(&format!(
        "ip route get 198.51.100.7 from {source} | grep eth0"
    ));
    scene.await_no_finding(A, "reply routes");
}

pub(crate) fn ports_and_their_connections_outlast_changes_of_networks(scene: &Scene) {
    scene.network("blue", "");
    scene.network("red", "");
    let plain = scene.run(
        A,
        "plain",
        "--network red --publish 8080:80 --publish 8080:80/udp",
    );
    let labelled = scene.run(
        A,
        "labelled",
        "--network red --label overlay.publish=8081:80",
    );
    await_answer(scene, B, &plain, scene.address(A), "tcp");
    await_page(scene, &labelled, "127.0.0.1:8081");
    let address = scene.address(A);

    // Docker prefers the first name, and so moves the default route.
    for change in ["connect", "disconnect"] {
        let client = format!(
            "exec 3<>/dev/tcp/{address}/8080 4<>/dev/tcp/{address}/8081; touch /share/open
            until rm /share/changed 2>/dev/null; do sleep 0.1; done; echo >&3; echo >&4; timeout 5 cat <&3; timeout 5 cat <&4"
        );
        let answers = thread::scope(|scope| {
            let client = scope.spawn(|| scene.sh(B, &client));
            scene.await_success(A, "rm /share/open");
            scene.sh(
                A,
                &format!("for name in plain labelled; do docker network {change} blue $name; done; sleep 1; touch /share/changed"),
            );
            client.join().expect("answers")
        });

        assert!(
            answers.contains(&plain.id) && answers.contains(&labelled.id),
            "after {change}: {answers}"
        );
        for protocol in ["tcp", "udp"] {
            await_answer(scene, B, &plain, address, protocol);
        }
        await_page(scene, &labelled, "127.0.0.1:8081");
    }
}
