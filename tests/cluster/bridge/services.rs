//! A container sees nothing of a service but its virtual IP.

use overlay_tests::{Service, process, service::UdpTask, traffic::UdpServer};

use super::{BLUE, Member, PORT, answer, answerer, eventually, socket, swarm};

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
