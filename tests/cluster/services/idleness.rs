//! Connections that stay open.

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use overlay_tests::{
    Namespace, eventually,
    service::{BY_PACKETS, await_service},
    traffic::Target,
};

use crate::services::scene::{BLUE, client, three_hosts_with, vip_target, web};

/// Sends one request over the connection, which stays open.
#[track_caller]
pub(crate) fn request(stream: &mut TcpStream) {
    let mut answer = [0; 2048];
    let sent = stream.write_all(b"GET / HTTP/1.1\r\nHost: service\r\n\r\n");
    let length = sent
        .and_then(|()| stream.read(&mut answer))
        .expect("an answer");
    let answer = String::from_utf8_lossy(&answer[..length]);
    assert!(answer.contains(" 200 "), "{answer}");
}

/// A connection over which one request was answered.
pub(crate) fn connect(from: &Namespace, to: SocketAddr) -> TcpStream {
    let mut stream = from
        .connect(to, Duration::from_secs(5))
        .expect("a connection");
    request(&mut stream);
    stream
}

#[test]
fn timed_one_service_that_fills_the_table_leaves_another_its_connection() {
    let swarm = three_hosts_with(BY_PACKETS);
    let service = web(&swarm, &[], &[1]);
    let (client, _) = client(&swarm, 0);
    let target = vip_target(&service, &client, 0);
    let vip = service.vip(0, BLUE).expect("a VIP");
    let mut idle = connect(client.namespace(), vip);

    let flood = Target {
        timeout: Duration::from_millis(200),
        ..target
    };
    let record = flood.request_concurrently(4000, 4).expect("requests");

    record.assert_answered();
    request(&mut idle);
    await_service(&flood).expect("an answer");
}

/// After a service leaves a network, its connections there continue for the drain time.
#[test]
fn a_network_that_a_service_leaves_ends_what_was_begun_first() {
    let swarm = three_hosts_with(BY_PACKETS);
    swarm.network("green", &[]).expect("a network");
    let service = web(&swarm, &["--drain", "8s"], &[1]);
    let (client, _) = client(&swarm, 0);
    let target = vip_target(&service, &client, 0);
    let vip = service.vip(0, BLUE).expect("a VIP");
    let mut begun = connect(client.namespace(), vip);

    service
        .update(&["--network-add", "green", "--network-rm", BLUE])
        .expect("an update");
    eventually(Duration::from_secs(5), "new connections are taken", || {
        target.request().is_ok_and(|attempt| !attempt.is_answered())
    });
    request(&mut begun);
    drop(begun);

    eventually(Duration::from_secs(15), "the task stays", || {
        let endpoints = swarm[1].overlay(&["endpoint", "ls"]);
        endpoints.is_ok_and(|list| list.contains("green") && !list.contains(BLUE))
    });
}
