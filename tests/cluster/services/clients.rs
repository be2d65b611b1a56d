//! The client address that a task sees: always the real one.

use std::net::{IpAddr, SocketAddr};

use overlay_tests::{
    Nginx, Service, Swarm,
    service::{PORT, UdpTask, await_service, published},
    traffic::{RequestKind, Target},
};

use crate::services::scene::{BLUE, OUTSIDE, addresses, client, three_hosts, vip_target, web};

/// Clients in a task's log after the first `known` requests.
fn new_clients(task: &Nginx, known: usize) -> Vec<IpAddr> {
    let requests = task.requests().expect("a log");
    requests[known..]
        .iter()
        .map(|request| request.client)
        .collect()
}

fn asks_as_itself(swarm: &Swarm, service: &Service<'_>, target: &Target, expected: IpAddr) {
    await_service(target).expect("an answer");
    let known: Vec<usize> = service
        .tasks()
        .iter()
        .map(|task| task.requests().expect("a log").len())
        .collect();
    let record = target.request_many(50).expect("requests");
    record.assert_answered();
    let seen: Vec<IpAddr> = service
        .tasks()
        .iter()
        .zip(known)
        .flat_map(|(task, known)| new_clients(task, known))
        .collect();
    assert_eq!(seen.len(), 50, "{} asked {}", target.from.name(), target.to);
    assert!(
        seen.iter().all(|client| *client == expected),
        "{} asked {} as {expected}, and was seen as {seen:?} by tasks of {}",
        target.from.name(),
        target.to,
        swarm.hosts().len()
    );
}

#[test]
fn a_task_sees_the_container_that_asks_its_vip() {
    let swarm = three_hosts();
    let service = web(&swarm, &[], &[0, 1, 2]);
    let (client, eth0) = client(&swarm, 0);
    vip_target(&service, &client, 0);

    let vips = service.vips(0, BLUE).expect("VIPs");
    assert_eq!(vips.len(), 2, "one of each family: {vips:?}");
    for (vip, own) in vips.into_iter().zip(eth0.addresses()) {
        let target = Target::http(client.namespace(), SocketAddr::new(vip, PORT));
        asks_as_itself(&swarm, &service, &target, own);
    }
}

/// Requests to a host with a task and to one without, over both families.
fn outside(options: &[&str]) {
    let swarm = three_hosts();
    let mut all = vec!["--publish", "8080:80"];
    all.extend(options);
    let service = web(&swarm, &all, &[0, 1]);

    for place in 0..3 {
        for (to, own) in addresses(&swarm, place)
            .into_iter()
            .zip(addresses(&swarm, OUTSIDE))
        {
            let target = Target::http(swarm[OUTSIDE].namespace(), SocketAddr::new(to, 8080));
            asks_as_itself(&swarm, &service, &target, own);
        }
    }
}

#[test]
fn a_task_sees_who_asks_from_outside() {
    outside(&[]);
}

#[test]
fn a_task_sees_who_asks_from_outside_when_it_answers_directly() {
    outside(&["--opt", "dsr"]);
}

#[test]
fn an_explanation_names_the_tasks_behind_a_virtual_address() {
    let swarm = three_hosts();
    let service = web(&swarm, &[], &[1]);
    let (client, _) = client(&swarm, 0);
    let target = vip_target(&service, &client, 0);
    let vip = target.to.ip().to_string();

    let explained = swarm[0].overlay(&["explain", client.name(), &vip]);

    let explained = explained.expect("it arrives");
    assert!(explained.contains("load balanced to 10."), "{explained}");
}

/// The client asks another node, which has to choose a task that is not on the client's host.
#[test]
fn a_host_reaches_its_own_task_through_another_one_that_answers_directly() {
    let swarm = three_hosts();
    let service = web(&swarm, &["--publish", "8080:80", "--opt", "dsr"], &[0]);

    let asked = addresses(&swarm, 1).into_iter();
    for (to, own) in asked.zip(addresses(&swarm, 0)) {
        let target = Target::http(swarm[0].namespace(), SocketAddr::new(to, 8080));
        asks_as_itself(&swarm, &service, &target, own);
    }
}

#[test]
fn hosts_and_containers_reach_published_ports() {
    let swarm = three_hosts();
    let service = web(&swarm, &["--publish", "8080:80"], &[1]);
    let (client, _) = client(&swarm, 0);
    let loopback = ["127.0.0.1:8080", "[::1]:8080"].map(|text| text.parse().expect("an address"));
    let own = addresses(&swarm, 0);
    let own = own
        .into_iter()
        .map(|address| SocketAddr::new(address, 8080));

    for to in loopback.into_iter().chain(own) {
        let target = Target::http(swarm[0].namespace(), to);
        await_service(&target).expect("an answer to a process of the host");
    }
    for place in 0..3 {
        for address in addresses(&swarm, place) {
            let to = SocketAddr::new(address, 8080);
            let target = Target::http(client.namespace(), to);
            await_service(&target).expect("an answer to a container");
        }
    }
    assert!(!service.tasks()[0].requests().expect("a log").is_empty());
}

#[test]
fn datagrams_keep_their_sender_too() {
    let swarm = three_hosts();
    let service = Service::create(
        &swarm,
        "echo",
        &["--network", BLUE, "--publish", "5353:80/udp"],
    )
    .expect("service create");
    let task = UdpTask::start(&swarm, 1, BLUE, service.name(), "echo.1").expect("a task");
    let outside = swarm[OUTSIDE].namespace();
    let target = Target::udp(outside, published(&swarm[0], 5353), RequestKind::Udp);

    await_service(&target).expect("an answer");

    let own = swarm[OUTSIDE].machine().address();
    assert!(
        task.server
            .clients()
            .iter()
            .all(|client| client.ip() == own),
        "{:?} instead of {own}",
        task.server.clients()
    );
}

/// The exception is a task that is balanced to itself: packets with the same address at both ends would be dropped.
#[test]
fn a_task_reaches_its_own_service() {
    let swarm = three_hosts();
    let service = web(&swarm, &[], &[0]);
    let vip = service.vip(0, BLUE).expect("a VIP");
    let pid = service.tasks()[0].pid().expect("a process");
    let namespace = swarm
        .session()
        .adopt("own", format!("/proc/{pid}/ns/net").as_ref())
        .expect("the task's namespace");

    await_service(&Target::http(&namespace, vip)).expect("an answer from itself");
}
