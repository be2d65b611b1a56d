//! Rules in the labels of containers.

use overlay_tests::setting::number;

use crate::scene::{A, B, Container, Scene};

const CURL: &str = "curl --silent --max-time 5";

/// curl's status if a connection is refused.
const IS_REFUSED: &str = "|| test $? = 7";

/// Sends to ports 7000 and 7001 of its argument in turns, until port 7001 answers.
const SENDER: &str = "exec 3<>/dev/udp/$0/7000 4<>/dev/udp/$0/7001; \
    until echo >&3; echo >&4; read -t 0.002 -N 1 <&4; do :; done 2>/dev/null";

/// Notes each datagram at port 7000, and answers those at port 7001.
const RECEIVER: &str = "import select, socket
ports = [socket.socket(type=socket.SOCK_DGRAM) for _ in range(2)]
for number, port in enumerate(ports): port.bind((\"\", 7000 + number))
while True:
    for port in select.select(ports, [], [])[0]:
        sender = port.recvfrom(10)[1]
        port.sendto(b\"y\", sender) if port is ports[1] else print(sender, flush=True)";

pub(crate) fn labels_say_who_may_talk_to_whom(scene: &Scene) {
    scene.network("blue", "");
    let in_project = |service: &str| {
        format!(
            "--network blue --label com.docker.compose.project=shop --label com.docker.compose.service={service} \
             --label com.docker.compose.config-hash=1"
        )
    };
    let db = scene.run(
        B,
        "shop-db-1",
        &format!("{} --label overlay.allow-from=api:80", in_project("db")),
    );
    let api = scene.run(A, "shop-api-1", &in_project("api"));
    let other = scene.run(A, "other", "--network blue");
    let odd = scene.run(
        B,
        "odd",
        "--network blue --label overlay.allow-from=any:http",
    );

    api.await_success(&format!("{CURL} http://shop-db-1 | grep {}", db.id));
    for closed in [&db, &odd] {
        let request = format!("{CURL} http://{}", closed.name);
        other.await_success(&format!("{request} && exit 1 {IS_REFUSED}"));
        closed.reaches(&other);
    }
    scene.await_success(B, "overlay doctor | grep 'container odd: .*any:http'");
    scene.await_success(A, "overlay flows | grep 'other .*db.* 80 .*refused'");

    scene.sh(B, "systemctl stop overlay-agent");
    let address = db.address("blue");
    other.sh(&format!("{CURL} http://{address} && exit 1 {IS_REFUSED}"));
    api.sh(&format!("{CURL} http://{address}"));
    scene.sh(B, "systemctl start overlay-agent");
}

pub(crate) fn a_vpn_gateway_needs_no_option_and_passes_no_policy(scene: &Scene) {
    scene.network("blue", "");
    scene.network("strict", "--opt source-check=on");
    let admin = "--network blue --cap-add NET_ADMIN";
    let gateway = |name, options: &str, client| {
        let gateway = scene.run(A, name, options);
        gateway.sh(&format!("ip address add {client} dev lo"));
        (gateway, client)
    };
    let presumed = gateway("presumed", admin, "10.8.0.2");
    let named = gateway(
        "named",
        &format!("{admin} --label overlay.source-check=off"),
        "10.8.0.3",
    );
    let checked = gateway(
        "checked",
        &format!("{admin} --label overlay.source-check=on"),
        "10.8.0.4",
    );
    scene.run(A, "on-strict", "--network strict --cap-add NET_ADMIN");
    let guarded = format!("{admin} --label overlay.allow-from=10.8.0.0/24,presumed");

    for place in [A, B] {
        let open = scene.run(place, &format!("open-{place}"), admin);
        let closed = scene.run(place, &format!("closed-{place}"), &guarded);
        let request = |client, server: &Container<'_>| {
            format!(
                "{CURL} --interface {client} http://{}",
                server.address("blue")
            )
        };
        for server in [&open, &closed] {
            for (gateway, client) in [&presumed, &named, &checked] {
                server.sh(&format!(
                    "ip route add {client} via {}",
                    gateway.address("blue")
                ));
            }
            named.0.await_success(&request(named.1, server));
            presumed
                .0
                .await_success(&format!("{CURL} http://{}", server.address("blue")));
        }

        presumed.0.await_success(&request(presumed.1, &open));
        // Later attempts would meet an entry of the flow cache.
        let is_dropped = "--max-time 0.3 && exit 1 || test $? = 28";
        presumed.0.sh(&format!(
            "for i in 1 2 3 4; do {} {is_dropped}; done",
            request(presumed.1, &closed)
        ));
        checked
            .0
            .sh(&format!("{} {is_dropped}", request(checked.1, &open)));
    }
    scene.refusal(A, "overlay endpoint inspect on-strict | grep source_check");
    // Its warning about the dropped packets would outlast the test.
    scene.sh(A, "systemctl restart overlay-agent");
}

/// `OVERLAY_STARTS` sets the number of starts.
pub(crate) fn a_container_is_closed_from_its_first_instruction(scene: &Scene) {
    let starts: u32 = number("OVERLAY_STARTS", 4);
    scene.network("blue", "");
    let receiver =
        format!("docker run --detach --name receiver --network blue box:1 python3 -c '{RECEIVER}'");
    scene.sh(A, &receiver);
    let address = scene.sh(
        A,
        "docker inspect --format '{{.NetworkSettings.Networks.blue.IPAddress}}' receiver",
    );
    let send = |place, options: &str| {
        let sender = format!("timeout 60 bash -c '{SENDER}' {address}");
        scene.sh(
            place,
            &format!("docker run --rm --network blue {options} box:1 {sender}"),
        );
        scene.sh(A, "docker logs receiver")
    };

    for start in 0..starts {
        let place = if start % 2 == 0 { A } else { B };
        assert_eq!(
            send(place, "--label overlay.allow-to=receiver:7001/udp"),
            "",
            "start {start}"
        );
    }

    assert_ne!(send(A, ""), "", "the receiver notices nothing");
}

pub(crate) fn a_job_connects_at_once_with_and_without_rules(scene: &Scene) {
    scene.network("blue", "");
    let db = scene.run(A, "db", "--network blue --label overlay.allow-from=job:80");
    db.await_success(&format!("{CURL} http://localhost"));
    let connect = "exec 3<>/dev/tcp/db/80; ss -ti";

    for options in ["--label overlay.allow-to=db:80", ""] {
        let said = scene.sh(
            A,
            &format!(
                "docker run --rm --name job --network blue {options} box:1 bash -ec '{connect}'"
            ),
        );

        assert!(
            said.contains("ESTAB") && !said.contains("retrans:"),
            "{said}"
        );
    }
}

pub(crate) fn rules_that_do_less_than_they_say_are_named(scene: &Scene) {
    scene.network("blue", "--label overlay.allow-to=none");
    let closed = scene.run(A, "closed", "--network blue --label allow_from=none");
    let explain = format!("explain closed {}", scene.address(B));
    closed.sh(&format!(
        "{CURL} http://{} && exit 1 {IS_REFUSED}",
        scene.address(B)
    ));
    scene.await_success(
        A,
        &format!("overlay {explain} | tee /dev/stderr | grep 'allow-to of network blue'"),
    );
    scene.await_success(A, "overlay doctor | grep 'label allow_from has no effect'");

    scene.sh(A, "docker network connect bridge closed");
    for command in ["doctor", &explain] {
        scene.await_success(
            A,
            &format!("overlay {command} | grep 'closed can get round its rules.*: bridge'"),
        );
    }
    scene.sh(A, "docker network disconnect bridge closed");
    scene.await_no_finding(A, "get round");
}
