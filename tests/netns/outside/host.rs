//! What containers get from their host: its `IPsec` policies, and its agent's DNS server.

use std::time::Duration;

use super::{DNS, Scene, TIMEOUT, both};
use crate::scene::Inbox;

#[test]
fn the_hosts_outbound_policies_apply_to_what_containers_send_to_the_outside() {
    let scene = Scene::new();
    let guest = scene.guest("one");
    scene.exchange_all(guest.namespace()).expect("a way out");
    let inbox = Inbox::of(&scene.outside.namespace);
    let delivered = || {
        for address in both(&scene.outside) {
            let socket = guest.namespace().udp("[::]:0", TIMEOUT).expect("a socket");
            socket.send_to(b"?", (address, Inbox::PORT)).expect("sent");
        }
        inbox.count()
    };
    assert_eq!(delivered(), 2);

    for (own, outside) in both(&scene.own).into_iter().zip(both(&scene.outside)) {
        let policy =
            format!("xfrm policy add src {own} dst {outside} proto udp dir out tmpl proto esp");
        scene.host.namespace().ip(&[policy]).expect("a policy");
    }

    assert_eq!(delivered(), 0, "there is no state to encrypt with");
}

#[test]
fn dns_and_traffic_go_on_without_the_agent() {
    /// A query for the IPv4 address of `one`.
    const QUERY: &[u8] = b"\0\x07\x01\0\0\x01\0\0\0\0\0\0\x03one\0\0\x01\0\x01";
    let mut scene = Scene::new();
    let guest = scene.guest("one");
    let is_answered = |patience| {
        let socket = guest
            .namespace()
            .udp("0.0.0.0:0", patience)
            .expect("a socket");
        socket.send_to(QUERY, (DNS, 53)).is_ok() && socket.recv(&mut [0; 512]).is_ok()
    };
    assert!(is_answered(TIMEOUT));

    scene.host.stop_agent().expect("stopped");
    assert!(is_answered(TIMEOUT));
    scene.exchange_all(guest.namespace()).expect("a way out");

    scene.host.start_agent().expect("started");
    assert!((0..10).any(|_| is_answered(Duration::from_secs(1))));
}
