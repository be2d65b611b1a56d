//! The networks of a service as its clients see them: internal ones, a removed one, and that of a client of a
//! published port.

use std::{io::ErrorKind, net::SocketAddr, time::Duration};

use overlay_tests::{
    Service, interrupt,
    service::{BY_PACKETS, UdpTask, await_service, published},
    swarm::AGREED,
    traffic::{RequestKind, Target},
};

use crate::services::{
    idleness::{connect, request},
    scene::{
        BLUE, OUTSIDE, addresses, assert_answered, client, from_outside, three_hosts,
        three_hosts_with, web,
    },
};

const GREEN: &str = "green";

#[test]
fn a_service_of_an_internal_network_answers_at_its_published_port() {
    let swarm = three_hosts();
    swarm
        .network(GREEN, &["--internal", "--ipv6"])
        .expect("a network");
    let options = ["--network", GREEN, "--publish", "8080:80"];
    let mut service = Service::create(&swarm, "web", &options).expect("service create");
    service.start_tasks(&[0, 1]).expect("tasks");

    for place in 0..3 {
        from_outside(&swarm, place, 8080);
        for address in addresses(&swarm, place) {
            let to = SocketAddr::new(address, 8080);
            assert_answered(&Target::http(swarm[OUTSIDE].namespace(), to), 2);
        }
    }
    // Tasks on an internal network cannot connect to the outside.
    let task = UdpTask::start(&swarm, 2, GREEN, service.name(), "curious").expect("a task");
    let to = published(&swarm[OUTSIDE], 80);
    let refused = task
        .container
        .namespace()
        .connect(to, AGREED)
        .expect_err("no way out");
    assert_eq!(refused.kind(), ErrorKind::NetworkUnreachable);
}

/// The server's socket is bound to no address, and its container has no default route.
#[test]
fn a_service_of_an_internal_network_answers_at_its_published_udp_port() {
    let swarm = three_hosts();
    let internal = swarm.network(GREEN, &["--internal", "--ipv6"]);
    internal.expect("a network");
    let service = Service::create(&swarm, "time", &["--network", GREEN]).expect("service create");
    let task = UdpTask::start(&swarm, 1, GREEN, service.name(), "clock").expect("a task");

    let added = service.update(&["--publish-add", "8080:80/udp"]);
    added.expect("service update");

    for address in (0..3).flat_map(|place| addresses(&swarm, place)) {
        let to = SocketAddr::new(address, 8080);
        let target = Target::udp(swarm[OUTSIDE].namespace(), to, RequestKind::Udp);
        await_service(&target).expect("an answer");
    }
    let removed = service.update(&["--publish-rm", "80/udp"]);
    removed.expect("service update");
    let rules = || task.container.namespace().exec("ip", &["rule"]);
    let are_gone = interrupt::wait_until(AGREED, || rules().is_ok_and(|it| !it.contains("sport")));
    assert!(are_gone.expect("no interruption"), "{:?}", rules());
}

/// Connections from outside use the task's lowest network, and stay there while it drains.
#[test]
fn connections_from_outside_outlast_the_network_that_they_lead_to() {
    let swarm = three_hosts();
    swarm.network(GREEN, &[]).expect("a network");
    let options = ["--network", GREEN, "--publish", "8080:80", "--drain", "20s"];
    let service = web(&swarm, &options, &[0, 1]);
    for place in 0..3 {
        from_outside(&swarm, place, 8080);
    }
    let outside = swarm[OUTSIDE].namespace();
    let open = |place: usize| connect(outside, published(&swarm[place], 8080));
    let mut lasting: Vec<_> = [0, 0, 0, 1, 1, 1, 2, 2, 2].map(open).into();

    service
        .update(&["--network-rm", BLUE])
        .expect("service update");
    for _ in 0..5 {
        interrupt::pause(Duration::from_secs(1)).expect("no interruption");
        lasting.iter_mut().for_each(request);
    }
}

#[test]
fn containers_reach_published_ports_of_their_own_node_packet_by_packet() {
    let swarm = three_hosts_with(BY_PACKETS);
    swarm.network(GREEN, &["--ipv6"]).expect("a network");
    let _service = web(&swarm, &["--publish", "8080:80"], &[0, 1]);
    let (inside, _) = client(&swarm, 0);
    let (stranger, _) = swarm.guest(0, GREEN, "stranger").expect("a client");

    for client in [&inside, &stranger] {
        for address in addresses(&swarm, 0) {
            let target = Target::http(client.namespace(), SocketAddr::new(address, 8080));
            await_service(&target).expect("an answer");
            assert_answered(&target, 2);
        }
    }
}
