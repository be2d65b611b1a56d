//! A container sees nothing of a service but its virtual IP.

use overlay_tests::{
    Service, process,
    service::UdpTask,
    traffic::{Connection, UdpServer},
};

use super::{BLUE, Member, PORT, TIMEOUT, answer, answerer, eventually, socket, swarm};

#[test]
fn a_connected_udp_socket_goes_on_with_the_next_task() {
    let swarm = swarm(&["a", "b"], &[]);
    let service = Service::create(&swarm, "stats", &["--network", BLUE]).expect("a service");
    let client = Member::new(&swarm, 0, "client", &[]);
    let socket = socket(client.namespace(), 0);
    socket
        .connect(service.vip(0, BLUE).expect("a VIP"))
        .expect("connected");

    for (place, name) in [(0, "first"), (1, "second"), (0, "third")] {
        let task = UdpTask::start(&swarm, place, BLUE, "stats", name).expect("a task");

        eventually(name, || {
            socket.send(b"").is_ok() && answer(&socket).as_deref() == Some(name)
        });

        task.container
            .detach_at_once(&swarm[place], BLUE)
            .expect("detached");
    }
}

#[test]
fn a_hosts_connected_udp_socket_goes_on_with_the_next_task_of_a_published_port() {
    let swarm = swarm(&["a", "b"], &[]);
    let port = format!("--publish=12201:{}/udp", overlay_tests::service::PORT);
    Service::create(&swarm, "logs", &["--network", BLUE, &port]).expect("a service");
    let mut sockets = Vec::new();

    for (place, name) in [(0, "first"), (0, "second"), (1, "third"), (0, "fourth")] {
        let task = UdpTask::start(&swarm, place, BLUE, "logs", name).expect("a task");
        if sockets.is_empty() {
            let host = swarm[0].namespace();
            host.sysctl("net.ipv4.conf.all.rp_filter", "1")
                .expect("a strict filter");
            for to in [swarm[0].machine().address(), [127, 0, 0, 1].into()] {
                let socket = socket(host, 0);
                eventually("the port", || {
                    socket.connect((to, 12201)).is_ok()
                        && socket.send(b"").is_ok()
                        && answer(&socket).is_some()
                });
                sockets.push(socket);
            }
        }

        for socket in &sockets {
            eventually(name, || {
                socket
                    .send(&[0; 4000])
                    .expect("a socket that is still connected");
                answer(socket).is_some_and(|answer| answer.ends_with(name))
            });
        }

        task.container
            .detach_at_once(&swarm[place], BLUE)
            .expect("detached");
    }
}

#[test]
fn a_containers_own_rules_see_the_virtual_ip() {
    let swarm = swarm(&["a"], &[]);
    let service = Service::create(&swarm, "web", &["--network", BLUE]).expect("a service");
    let task = Member::new(&swarm, 0, "task", &["--service", "web"]);
    let client = Member::new(&swarm, 0, "client", &[]);
    let _server = UdpServer::start(task.namespace(), PORT, "task").expect("a server");
    let vip = service.vip(0, BLUE).expect("a VIP").ip();
    let rules = format!(
        "table ip own {{ chain out {{ type filter hook output priority 0; policy drop; ip daddr {vip} accept; }}; }}"
    );

    process::feed(client.namespace().command("nft").args(["-f", "-"]), &rules).expect("rules");

    eventually("an answer", || answerer(client.namespace(), vip).is_some());
    assert_eq!(answerer(client.namespace(), task.v4()), None);
}

#[test]
fn a_connection_to_the_virtual_ip_leaves_a_direct_one_from_the_same_port_alone() {
    let swarm = swarm(&["a", "b"], &[]);
    let service = Service::create(&swarm, "web", &["--network", BLUE]).expect("a service");
    let task = Member::new(&swarm, 0, "task", &["--service", "web"]);
    let _server = UdpServer::start(task.namespace(), PORT, "task").expect("a server");
    let listener = task.namespace().listen(("::", PORT)).expect("a listener");
    let vip = service.vip(0, BLUE).expect("a VIP").ip();

    for (place, name) in [(0, "near"), (1, "far")] {
        let client = Member::new(&swarm, place, name, &[]);
        eventually("an answer", || answerer(client.namespace(), vip).is_some());

        let connections = [task.v4(), vip].map(|to| {
            let near = client
                .namespace()
                .connect_from(40_000, (to, PORT).into(), TIMEOUT);
            let far = listener.accept().expect("its other end");
            Connection::of(near.expect("connected"), far).expect("a connection")
        });

        for connection in &connections {
            assert_eq!(connection.source.ip(), client.v4());
            connection.exchange().expect(name);
        }
    }
}
