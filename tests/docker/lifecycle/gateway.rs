//! Docker's gateway carries the egress and the own ports of our containers, and their policies hold there. Before Docker 28, a
//! host keeps our gateway.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    time::Duration,
};

use overlay_tests::{
    debian::{NEW_DOCKER_TREE, OLD_DOCKER_TREE},
    require,
    traffic::{RequestKind, Target},
};

use crate::{
    A, AGREED, B, CLIENT, NAMES, SERVICE, Scene,
    harmless::{NO_TYPO, TYPO},
};

const RUN: &str = "docker run --detach --stop-signal KILL --network ours";
const TASK: &str = "docker exec $(docker ps --quiet --filter name=proxy)";

/// curl's exit status if a connection is refused.
const REFUSED: u8 = 7;

impl Scene {
    /// A swarm of `a` alone, with a task `proxy`. Both hosts have a server at port 80.
    fn with_proxy(labels: &str) -> Self {
        let scene = Self::boot(&NAMES[..=B]);
        scene.require_docker(28);
        scene.start_proxy(labels);
        scene
    }

    fn start_proxy(&self, labels: &str) {
        let (own, server) = (
            self.0.address(A),
            "docker run --detach --network host box:1",
        );
        self.sh(A, overlay_tests::debian::docker::INSTALL_PACKAGE);
        self.sh(B, server);
        self.sh(A, &format!(
            "{server}; docker swarm init --advertise-addr {own}
            docker network create --driver overlay-ebpf:latest --attachable ours
            {SERVICE} --name proxy --network ours {labels} --publish mode=host,published=8080,target=80 --publish 8081:80 \
                --publish 8081:80/udp box:1"
        ));
        for port in [8080, 8081] {
            self.port(A, port).await_answer(AGREED).expect("an answer");
        }
    }

    /// One host.
    pub(crate) fn with_docker_29() -> Self {
        let scene = match std::env::var_os(NEW_DOCKER_TREE) {
            Some(_) => Self::boot_from(NEW_DOCKER_TREE, &NAMES[..=A]),
            None => Self::boot(&NAMES[..=A]),
        };
        scene.require_docker(29);
        scene
    }

    /// Gives dockerd its nftables backend from its next start on.
    pub(crate) fn choose_nftables(&self) {
        self.sh(
            A,
            r#"sed --in-place 's/{/{"firewall-backend": "nftables", /' /etc/docker/daemon.json
            sysctl net.ipv4.ip_forward=1; iptables --policy FORWARD ACCEPT"#,
        );
    }

    pub(crate) fn require_docker(&self, major: u32) {
        require(
            self.docker_version(A) >= major,
            &format!("Docker {major} or later"),
        );
    }

    pub(crate) fn has_docker_gateway(&self, place: usize) -> bool {
        self.docker_version(place) >= 28
    }

    fn docker_version(&self, place: usize) -> u32 {
        let major = self.sh(
            place,
            "docker version --format '{{.Server.Version}}' | cut -d. -f1",
        );
        major.parse().expect("a version")
    }

    pub(crate) fn gateway_of(&self, container: &str) -> String {
        let inspect = format!(
            "overlay endpoint inspect $(docker ps --format '{{{{.Names}}}}' --filter name={container}) |
            grep -oP -m1 '\"gateway\": \"\\K[^\"]+'"
        );
        self.await_success(A, &inspect);
        self.sh(A, &inspect)
    }

    /// A script that succeeds if `command`, which runs curl somewhere, ends with this status for the server on `b`.
    fn to_outside(&self, command: &str, status: u8) -> String {
        let server = self.0.address(B);
        format!(
            "status=0; {command} curl --max-time 3 {server} || status=$?; test $status = {status}"
        )
    }

    fn set_label(&self, change: &str) {
        self.sh(
            A,
            &format!("docker service update --detach --no-resolve-image --label-{change} proxy"),
        );
    }

    /// A connection to `mode: host`, whose server waits for the request.
    fn open_connection(&self) -> TcpStream {
        let to = self.port(A, 8080).to;
        self.client()
            .connect(to, Duration::from_secs(10))
            .expect("a connection")
    }
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn overtaken_fragments_reach_a_virtual_ip_without_a_chain_before_connection_tracking() {
    const NOTRACK: &str = "nft 'table ip admin { chain raw { type filter hook prerouting priority -300; udp dport 80 notrack; }; }'";
    let scene = Scene::with_proxy("");
    let script = scene.0.shared("overtaken.py");
    std::fs::write(script, include_str!("overtaken.py")).expect("a script");
    let send = "docker run --rm --interactive --network ours box:1 python3 -S - proxy </share/overtaken.py";
    // Only the chain `steer` stays, which compares one address behind connection tracking.
    scene.await_absence(
        A,
        "nft list table ip overlay | grep --invert-match 'prerouting priority 500;'",
        "type filter hook prerouting",
    );

    scene.sh(A, send);
    let route = format!("ip route replace default via {CLIENT}");
    scene.sh(A, &format!("{route}; {NOTRACK}; {send}"));
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn docker_serves_the_ports_and_the_egress_of_a_new_host() {
    let scene = Scene::with_proxy("");
    let (own, outside) = (scene.0.address(A), scene.0.address(B));

    assert_eq!(scene.gateway_of("proxy"), "docker");
    scene.sh(A, "docker port $(docker ps --quiet --filter name=proxy) | grep 8080; curl --max-time 3 '[::1]:8080'");
    scene.await_success(A, "docker service ps proxy | grep '8080->80'");
    let mesh = scene.port(A, 8081).request_many(1).expect("a request");
    assert!(
        mesh.answers().keys().any(|answer| answer.ends_with(CLIENT)),
        "{mesh:?}"
    );

    // A client in the bridge's subnet, and one that needs no routing rules.
    scene.sh(A, &format!(
        "docker network create --driver overlay-ebpf:latest --attachable other
        docker run --detach --stop-signal KILL --network other --name plain box:1
        docker exec plain bash -c 'exec 3<>/dev/udp/{own}/8081; echo >&3; timeout 5 head -1 <&3'
        test $(nsenter --net=$(docker inspect --format '{{{{.NetworkSettings.SandboxKey}}}}' plain) ip rule | wc --lines) = 3"
    ));

    let sent = "curl --silent --unix-socket /run/overlay/agent.sock agent/traffic | tr -d ' \\n' |
        grep -oP '\"name\":\"plain\".*?\"sent\":{\"packets\":\\K\\d+' | head -1";
    let count = || scene.sh(A, sent).parse::<u64>().expect("a number");
    let before = count();
    scene.sh(A, &scene.to_outside("docker exec plain", 0));
    assert!(count() >= before + 3);
    scene.sh(A, &format!(
        "overlay explain plain {outside}:80 | grep docker_gwbridge; overlay explain {CLIENT} {own}:8080 | grep 'Docker publishes'
        iptables --insert DOCKER-USER --in-interface docker_gwbridge --destination {outside} --jump REJECT"
    ));
    scene.sh(A, &scene.to_outside("docker exec plain", REFUSED));
    scene.sh(A, "iptables --delete DOCKER-USER 1; overlay doctor");

    no_other_way_leads_past_the_bridge(&scene);
    a_container_has_its_nodes_address_at_the_mesh(&scene);
    a_client_behind_a_nic_of_the_bridge_keeps_its_address(&scene);
    a_container_never_gets_the_agents_ports(&scene);
    ipv6_clients_of_the_mesh_are_left_to_a_proxy(&scene);
    a_rule_that_closes_the_mesh_at_localhost_is_reported(&scene);
    one_udp_socket_answers_at_both_kinds_of_port(&scene);
    a_rule_for_our_gateway_is_reported(&scene);
    a_full_bridge_leaves_room_for_dockers_containers(&scene);
    the_setting_is_remembered_and_moves_no_container(&scene);
}

/// The task has routes through the agent's gateway for its replies.
fn no_other_way_leads_past_the_bridge(scene: &Scene) {
    let outside = scene.0.address(B);
    scene.sh(
        A,
        &format!(
            "task=$(docker ps --quiet --filter name=proxy)
        address=$(docker inspect --format '{{{{.NetworkSettings.Networks.ours.IPAddress}}}}' $task)
        gateway=${{address%.*}}.1
        docker exec $task ping -c1 -W3 $gateway
        if docker exec $task curl --max-time 2 $gateway; then exit 1; fi
        if docker exec $task curl --max-time 2 --interface $address {outside}; then exit 1; fi
        overlay stats | grep -w internal"
        ),
    );
}

fn a_container_has_its_nodes_address_at_the_mesh(scene: &Scene) {
    let own = scene.0.address(A);
    scene.set_label(&format!(
        "add 'overlay.publish=8083:80,from={own} 8084:80,from={CLIENT} published=8085,target=80,mode=host'"
    ));
    scene.await_success(A, "docker exec plain curl --max-time 2 172.17.0.1:8083");
    for port in [8084, 8085] {
        scene.port(A, port).await_answer(AGREED).expect("an answer");
    }
    scene.sh(
        A,
        &format!("if docker exec plain curl --max-time 2 {own}:8084; then exit 1; fi"),
    );
}

/// Port 8083 is only open to the node.
fn a_client_behind_a_nic_of_the_bridge_keeps_its_address(scene: &Scene) {
    scene.sh(A, "ip netns add lan; ip link add nic0 up master docker_gwbridge type veth peer name eth0 netns lan
        ip -n lan link set eth0 up; ip -n lan address add 172.18.99.9/16 dev eth0");
    let curl = "nsenter --net=/run/netns/lan curl --max-time 2 172.18.0.1";
    scene.await_success(A, &format!("{curl}:8081 | grep 172.18.99.9"));
    scene.sh(
        A,
        &format!("if {curl}:8083; then exit 1; fi; ip link delete nic0; ip netns delete lan"),
    );
}

/// Masquerading must not keep a source port at which the agent expects VXLAN or gossip.
fn a_container_never_gets_the_agents_ports(scene: &Scene) {
    let outside = scene.0.address(B);
    scene.sh(
        B,
        "iptables --insert INPUT --protocol udp --match multiport --sports 4788,7947 --jump DROP",
    );
    for port in [4788, 7947] {
        scene.sh(A, &format!(
            "docker exec plain python3 -c \"import socket; s = socket.socket(type=socket.SOCK_DGRAM); s.settimeout(5); \
             s.bind(('', {port})); s.sendto(b'1', ('{outside}', 80)); s.recv(99)\""
        ));
    }
    scene.sh(B, "iptables --delete INPUT 1");
}

/// The file stands for Docker 29.8, and a server on the host for its docker-proxy, which dockerd only starts with IPVS.
fn ipv6_clients_of_the_mesh_are_left_to_a_proxy(scene: &Scene) {
    let server = "import socket; s = socket.create_server(('::', 8081), family=socket.AF_INET6)\nwhile True: s.accept()[0].sendall(b'proxy')";
    scene.sh(A, &format!(
        "docker run --detach --stop-signal KILL --name stand-in --network host box:1 python3 -c \"{server}\"
        ip address add 2001:db8::1/64 dev eth0 nodad"
    ));
    scene.sh(B, "ip address add 2001:db8::2/64 dev eth0 nodad");
    let ask =
        |address| format!("timeout 3 bash -c 'head -c5 </dev/tcp/{address}/8081' | grep proxy");
    scene.await_success(A, "ss -Hltn6 sport 8081 | grep .");
    scene.sh(A, "touch /run/overlay/docker-proxy");
    scene.await_success(B, &ask("2001:db8::1"));
    scene.sh(A, &ask("::1"));
    scene.port(A, 8081).await_answer(AGREED).expect("an answer");

    // Docker's routing mesh does not reach a task with rules.
    scene.set_label("add overlay.allow-from=any");
    let refused = format!(
        "status=0; curl --max-time 2 '[2001:db8::1]:8081' || status=$?; test $status = {REFUSED}"
    );
    scene.await_success(B, &refused);
    scene.set_label("rm overlay.allow-from");
    scene.sh(A, "docker rm --force stand-in; rm /run/overlay/docker-proxy; ip address delete 2001:db8::1/64 dev eth0");
}

fn a_rule_that_closes_the_mesh_at_localhost_is_reported(scene: &Scene) {
    scene.sh(
        A,
        "iptables --append INPUT ! --in-interface lo --destination 127.0.0.0/8 --jump REJECT
        curl --max-time 2 127.0.0.1:8080
        if overlay doctor >/tmp/doctor; then exit 1; fi
        $(tr -s '\n ' ' ' </tmp/doctor | grep -o 'iptables -I INPUT[^`]*')
        curl --max-time 2 127.0.0.1:8081; overlay doctor; iptables --flush INPUT",
    );
}

fn one_udp_socket_answers_at_both_kinds_of_port(scene: &Scene) {
    scene.sh(A, &format!(
        "{SERVICE} --name both --network ours --publish mode=host,published=8090,target=80,protocol=udp --publish 8091:80/udp box:1"
    ));
    for port in [8090, 8091] {
        let target = Target {
            kind: RequestKind::Udp,
            ..scene.port(A, port)
        };
        target.await_answer(AGREED).expect("an answer");
    }
    assert_eq!(scene.gateway_of("both"), "docker");
}

fn a_rule_for_our_gateway_is_reported(scene: &Scene) {
    scene.sh(
        A,
        "iptables --insert DOCKER-USER --in-interface ovgw --destination 203.0.113.9 --jump DROP
        if overlay doctor >/tmp/doctor; then exit 1; fi
        tr -s ' \\n' ' ' </tmp/doctor | grep 'add .ip daddr 203.0.113.9 iifname \"docker_gwbridge'
        iptables --insert DOCKER-USER --in-interface docker_gwbridge --destination 203.0.113.9 --jump DROP
        overlay doctor",
    );
    scene.sh(
        A,
        r"pool=$(ip -4 route show via 169.254.53.54 | grep -o '^[0-9.]*/[0-9]*')
        iptables --insert DOCKER-USER --source $pool --destination 203.0.113.10 --jump DROP
        if overlay doctor >/tmp/doctor; then exit 1; fi
        grep 203.0.113.10 /tmp/doctor
        subnet=$(tr -s ' \n' ' ' </tmp/doctor | grep -o '[0-9.]*/[0-9]* in place of the pool' | cut -d' ' -f1)
        iptables --insert DOCKER-USER --source $subnet --destination 203.0.113.10 --jump DROP
        overlay doctor",
    );
    scene.sh(
        A,
        r"iptables --insert DOCKER-USER --source 172.18.128.7 --destination 203.0.113.11 --jump ACCEPT
        if overlay doctor >/tmp/doctor; then exit 1; fi
        tr -s ' \n' ' ' </tmp/doctor | grep 'a part of the transit pool.*203.0.113.11.*network policies'
        if grep 'in place of' /tmp/doctor; then exit 1; fi
        iptables --delete DOCKER-USER 1",
    );
}

fn a_full_bridge_leaves_room_for_dockers_containers(scene: &Scene) {
    scene.sh(A, &format!(
        "seq 900 | sed 's/.*/link add fill& group 77 master docker_gwbridge type veth peer name far&/' | ip -batch -
        {RUN} --name late --publish 8082:80 box:1
        docker network create --driver overlay --attachable dockers"
    ));
    assert_eq!(scene.gateway_of("late"), "overlay-overflow");
    scene.port(A, 8082).await_answer(AGREED).expect("an answer");
    for command in [
        "docker exec late",
        "docker run --rm --network dockers box:1",
    ] {
        scene.sh(A, &scene.to_outside(command, 0));
    }
    scene.sh(
        A,
        "overlay doctor | grep 'nearly full: late'; ip link delete group 77",
    );
}

fn the_setting_is_remembered_and_moves_no_container(scene: &Scene) {
    let connection = scene.open_connection();
    scene.sh(A, &format!(
        "cp /etc/overlay/agent.yaml /tmp; echo 'outside: {{gateway: overlay}}' >>/etc/overlay/agent.yaml
        systemctl restart overlay-agent; {RUN} --name first box:1
        cp /tmp/agent.yaml /etc/overlay; systemctl restart overlay-agent; {RUN} --name second box:1
        docker network connect ours plain; overlay doctor | grep 'outside.gateway: docker'"
    ));
    for (container, gateway) in [
        ("first", "overlay"),
        ("second", "overlay"),
        ("plain", "docker"),
    ] {
        assert_eq!(scene.gateway_of(container), gateway);
        scene.sh(A, &scene.to_outside(&format!("docker exec {container}"), 0));
    }
    assert_answers(connection);
}

fn assert_answers(mut connection: TcpStream) {
    let mut answer = String::new();
    connection.write_all(b"GET /").expect("a request");
    connection.read_to_string(&mut answer).expect("an answer");
    assert!(answer.contains("200 OK"), "{answer}");
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn policies_hold_at_dockers_gateway_and_leave_it_the_ports() {
    let scene = Scene::with_proxy("--label overlay.allow-to=none");
    let outside = scene.0.address(B);
    assert_eq!(scene.gateway_of("proxy"), "docker");
    scene.sh(A, &scene.to_outside(TASK, REFUSED));

    // From the first instruction on.
    for (list, status) in [("none", REFUSED), (outside, 0), ("none", REFUSED)] {
        let run = format!("docker run --rm --network ours --label overlay.allow-to={list} box:1");
        scene.sh(A, &scene.to_outside(&run, status));
    }

    // Rules go and come, beside a client of the port that Docker publishes.
    scene.set_label("rm overlay.allow-to");
    scene.await_success(A, &scene.to_outside(TASK, 0));
    let load = scene.port(A, 8080).load(2, crate::INTERVAL);
    let connection = scene.open_connection();
    scene.set_label("add overlay.allow-to=none --label-add overlay.allow-from=none");
    scene.await_success(A, &scene.to_outside(TASK, REFUSED));
    assert_answers(connection);
    scene.sh(A, "curl --max-time 3 '[::1]:8080'");

    scene.sh(A, "systemctl stop overlay-docker.socket overlay-agent");
    scene.sh(A, &scene.to_outside(TASK, REFUSED));
    scene.sh(A, "systemctl start overlay-docker.socket overlay-agent");
    scene.sh(A, &scene.to_outside(TASK, REFUSED));
    load.stop().expect("requests").assert_answered();

    what_the_bridge_floods_is_no_flow_and_gets_no_reset(&scene);
    an_audit_sees_the_outside(&scene);
    the_hosts_own_dnat_opens_no_unpublished_port(&scene);
    a_container_keeps_its_policy_while_its_networks_change(&scene);
    a_container_that_starts_as_the_agent_fails_is_closed(&scene);
}

/// The host talks to groups on the bridge, and then to a container whose Ethernet address the bridge has forgotten.
fn what_the_bridge_floods_is_no_flow_and_gets_no_reset(scene: &Scene) {
    scene.sh(A, &format!(
        "{RUN} --name idle --label overlay.allow-from=none --label overlay.allow-to=none box:1
        {RUN} --name called --publish 8070:81 box:1 python3 -Sc 'import socket, time; s = socket.create_server((\"\", 81)); time.sleep(999)'"
    ));
    let connect = format!(
        "timeout 3 bash -c ': </dev/tcp/{}/8070'",
        scene.0.address(A)
    );
    scene.await_success(B, &connect);
    let drops = "overlay stats | grep --word-regexp --extended-regexp 'forbidden|unsupported-protocol' | tr --squeeze-repeats ' '";
    let before = scene.sh(A, drops);

    scene.sh(
        A,
        "ping -c1 -W1 -b 172.18.255.255 || true; ping -c1 -W1 ff02::1%docker_gwbridge || true",
    );
    for _ in 0..3 {
        scene.sh(A, "ip link set docker_gwbridge type bridge fdb_flush");
        scene.sh(B, &connect);
    }

    assert_eq!(scene.sh(A, drops), before);
    let flows = scene.sh(
        A,
        "overlay flows --network ours; docker rm --force idle called >&2",
    );
    assert!(!flows.contains("idle"), "{flows}");
}

fn an_audit_sees_the_outside(scene: &Scene) {
    scene.await_success(A, "overlay network update --opt policy=audit ours");
    scene.await_success(A, &scene.to_outside(TASK, 0));
    let suggested = scene.sh(
        A,
        "overlay flows --suggest; overlay network update --opt policy=enforce ours",
    );
    assert!(
        suggested.contains(&format!("{}:80", scene.0.address(B))),
        "{suggested}"
    );
    assert!(!suggested.contains(CLIENT), "{suggested}");
    scene.await_success(A, &scene.to_outside(TASK, REFUSED));
}

fn the_hosts_own_dnat_opens_no_unpublished_port(scene: &Scene) {
    for (port, label) in [
        (5000, "overlay.allow-to=none"),
        (5001, "overlay.allow-from=none"),
    ] {
        scene.sh(A, &format!(
            "{RUN} --name c{port} --label {label} --publish 81 box:1
            address=$(overlay endpoint inspect c{port} | grep -om1 '172[.]18[.][0-9.]*')
            iptables --table nat --append PREROUTING --protocol tcp --dport {port} --jump DNAT --to $address:80
            iptables --insert DOCKER-USER --destination $address --jump ACCEPT"
        ));
        scene.await_success(
            A,
            &format!("docker exec c{port} curl --max-time 3 localhost"),
        );
    }
    scene.port(A, 5000).await_answer(AGREED).expect("an answer");
    assert!(
        !scene
            .port(A, 5001)
            .request()
            .expect("a request")
            .is_answered()
    );
}

fn a_container_keeps_its_policy_while_its_networks_change(scene: &Scene) {
    scene.sh(
        A,
        &format!(
            "docker network create --driver overlay-ebpf:latest --attachable another
        {RUN} --name moving --label overlay.allow-to=none box:1"
        ),
    );
    for (change, gateway) in [
        ("connect another", "docker"),
        ("disconnect another", "docker"),
        (
            "connect bridge moving; docker network disconnect bridge",
            "docker",
        ),
        (
            "disconnect ours moving; docker network connect another",
            "overlay-running",
        ),
    ] {
        scene.sh(A, &format!("docker network {change} moving"));
        assert_eq!(scene.gateway_of("moving"), gateway, "{change}");
        scene.sh(A, &scene.to_outside("docker exec moving", REFUSED));
    }
}

/// The agent fails between Docker's last two calls. Its record is taken back to that moment, and the last call is repeated.
/// A container that can have no rules stays open.
fn a_container_that_starts_as_the_agent_fails_is_closed(scene: &Scene) {
    scene.sh(
        A,
        &format!("{RUN} --name late --label overlay.allow-to=any box:1; {RUN} --name free box:1"),
    );
    scene.await_success(A, &scene.to_outside("docker exec late", 0));
    scene.await_success(A, &scene.to_outside("docker exec free", 0));
    scene.sh(A, &format!(
        r#"{TYPO}; systemctl restart overlay-agent || true
        socket=$(systemctl show --property Listen --value overlay-docker.socket | cut -d' ' -f1)
        for id in $(docker inspect --format '{{{{.NetworkSettings.Networks.ours.EndpointID}}}}' late free); do
            sed --in-place 's/"bridge_port"/"unknown"/' /var/lib/overlay/endpoints/$id.json
            curl --max-time 30 --unix-socket $socket --data '{{"EndpointID": "'$id'"}}' plugin/NetworkDriver.EndpointOperInfo
        done
        if docker exec late curl --max-time 2 {0}; then exit 1; fi
        docker exec free curl --max-time 10 {0}
        {NO_TYPO}"#,
        scene.0.address(B)
    ));
    scene.await_success(A, &scene.to_outside("docker exec late", 0));
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn a_failed_agent_leaves_the_port_of_a_removed_container_to_docker() {
    let scene = Scene::installed(&NAMES[..=A]);
    scene.sh(A, &format!(
        "echo 'outside: {{gateway: overlay}}' >/etc/overlay/agent.yaml; systemctl restart overlay-agent
        docker swarm init --advertise-addr {}; docker network create --driver overlay-ebpf:latest --attachable ours
        {SERVICE} --name web --network ours --publish 8082:80 box:1
        {RUN} --name moved --publish 8080:80 box:1; {RUN} --publish 8081:80 box:1",
        scene.0.address(A)
    ));
    let answers = |ports: &[u16]| {
        for port in ports {
            scene
                .port(A, *port)
                .await_answer(AGREED)
                .expect("an answer");
        }
    };
    answers(&[8080, 8081, 8082]);

    scene.sh(
        A,
        &format!(
            "{TYPO}; systemctl restart overlay-agent || true
        docker rm --force moved; docker run --detach --stop-signal KILL --publish 8080:80 box:1"
        ),
    );
    answers(&[8080, 8081, 8082]);

    scene.sh(A, "docker service rm web");
    scene.await_success(
        A,
        "docker run --detach --stop-signal KILL --publish 8082:80 box:1",
    );
    scene.sh(
        A,
        "if overlay doctor >/tmp/doctor; then exit 1; fi
        eval $(tr -s '\n ' ' ' </tmp/doctor | grep -o 'nft flush[^`]*')",
    );
    answers(&[8080, 8082]);
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn containers_of_dockers_nftables_backend_reach_our_ports() {
    let scene = Scene::with_docker_29();
    scene.choose_nftables();
    scene.sh(A, "systemctl restart docker; nft list table ip docker-bridges; apt-get install --yes /share/overlay.deb");
    scene.0.form_swarm().expect("a cluster");
    scene.0.create_network("ours", "").expect("a network");
    scene.sh(
        A,
        &format!(
            "{RUN} --publish 8080:80 box:1; docker network create project
        docker network create --opt com.docker.network.bridge.name=shop named"
        ),
    );
    scene.port(A, 8080).await_answer(AGREED).expect("an answer");

    for network in ["bridge", "project", "named"] {
        let own = scene.0.address(A);
        scene.sh(
            A,
            &format!("docker run --rm --network {network} box:1 curl --max-time 8 {own}:8080"),
        );
    }
    // Docker's tables are not a firewall of the host's that closes a port.
    scene.sh(
        A,
        "overlay doctor >&2 || true
        test \"$(overlay doctor --format '{{.Verdict}} {{.Name}}' | grep ' firewall$')\" = 'ok firewall'",
    );
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn the_bridges_host_binding_holds_with_both_gateways() {
    let scene = Scene::installed(&NAMES[..=A]);
    scene.require_docker(28);
    let own = scene.0.address(A);
    scene.sh(A, &format!(
        "docker network create --opt com.docker.network.bridge.name=docker_gwbridge --subnet 172.18.0.0/16 \
            --opt com.docker.network.bridge.host_binding_ipv4=127.0.0.1 docker_gwbridge
        docker swarm init --advertise-addr {own}; docker network create --driver overlay-ebpf:latest ours"
    ));
    scene.await_success(A, "overlay network inspect ours");
    for (port, gateway) in [(8080, "docker"), (8081, "overlay")] {
        scene.sh(A, &format!(
            "echo 'outside: {{gateway: {gateway}}}' >/etc/overlay/agent.yaml; systemctl restart overlay-agent
            {SERVICE} --name {gateway} --network ours --publish mode=host,published={port},target=80 box:1"
        ));
        scene.await_success(A, &format!("curl --max-time 2 127.0.0.1:{port}"));
        assert_eq!(scene.gateway_of(&format!("^{gateway}")), gateway);
        assert!(
            !scene
                .port(A, port)
                .request()
                .expect("a request")
                .is_answered(),
            "{gateway}"
        );
    }
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn with_docker_26_the_agents_gateway_has_the_ports_the_egress_and_the_policies() {
    let scene = Scene::boot_from(OLD_DOCKER_TREE, &NAMES[..=B]);
    assert_eq!(scene.docker_version(A), 26);

    scene.start_proxy("--label overlay.allow-to=none");

    assert_eq!(scene.gateway_of("proxy"), "overlay");
    let datagrams = Target {
        kind: RequestKind::Udp,
        ..scene.port(A, 8081)
    };
    datagrams.await_answer(AGREED).expect("an answer");
    scene.sh(A, &scene.to_outside(TASK, REFUSED));
    scene.sh(
        A,
        "docker run --rm --network ours box:1 curl --max-time 10 proxy",
    );
    scene.set_label("rm overlay.allow-to");
    scene.await_success(A, &scene.to_outside(TASK, 0));
    scene.await_success(A, "overlay doctor");
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn a_new_host_only_chooses_its_gateway_by_a_firewall_that_it_has_read() {
    let scene = Scene::installed(&NAMES[..=B]);
    scene.require_docker(28);
    // The bridge of b is too small for transit addresses, as with many `default-address-pools`.
    scene.sh(B, "docker network create --subnet 10.20.0.0/24 --opt com.docker.network.bridge.name=docker_gwbridge docker_gwbridge");
    scene.0.form_docker_swarm().expect("Docker Swarm");
    scene.sh(A, &format!(
        r#"nft 'table inet fleet {{
            set containers {{ type ipv4_addr; flags interval; elements = {{ 172.18.128.0/17 }}; }}
            chain forward {{ type filter hook forward priority -10; ip saddr @containers ip daddr {CLIENT} drop; }}
        }}'
        docker network create --driver overlay-ebpf:latest --attachable ours
        {SERVICE} --name elsewhere --network ours --constraint node.hostname==b box:1
        mv /usr/sbin/nft /usr/sbin/nft.real
        printf '#!/bin/sh\n[ "$*" != "--terse list ruleset" ] || [ ! -e /etc/nft-fails ] && exec nft.real "$@"' >/usr/sbin/nft
        chmod +x /usr/sbin/nft; touch /etc/nft-fails; systemctl restart overlay-agent"#
    ));
    scene.await_success(A, "overlay service ls | grep 1/1");
    let record = "cat /var/lib/overlay/gateway";

    scene.sh(A, &format!("{RUN} --name early box:1"));
    assert_eq!(
        [scene.gateway_of("early"), scene.sh(A, record)],
        ["overlay", "undecided"]
    );
    scene.sh(A, "overlay doctor | grep 'for now'; rm /etc/nft-fails");

    scene.sh(A, &format!("{RUN} --name late box:1"));
    assert_eq!(
        [scene.gateway_of("late"), scene.sh(A, record)],
        ["overlay"; 2]
    );
    scene.sh(A, &format!("docker exec late ping -c1 -W5 {}; if docker exec late ping -c1 -W1 {CLIENT}; then exit 1; fi", scene.0.address(B)));
    assert_eq!(scene.sh(B, record), "docker");
    let findings = scene.0.doctor(B).expect("a report");
    assert!(!findings.contains("do not apply"), "{findings}");
}
