//! Published ports that XDP handles in the driver of the underlay device: here a veth, for which it must be switched
//! on.

use std::net::SocketAddr;

use overlay_tests::{Counters, Swarm, service::await_service, traffic::Target};

use crate::services::scene::{OUTSIDE, addresses, three_hosts_with, web};

const ON: &str = "services:\n  xdp: on\n";

const REQUESTS: u32 = 50;

/// Makes the veths of the underlay behave like network cards: the peer accepts what a driver's program sends back,
/// and the client's packets have complete checksums.
fn imitate_network_cards(swarm: &Swarm) {
    let switch = swarm.underlay().switch().expect("a switch");
    for name in ["a", "b", "c", "x"] {
        let port = format!("to-{name}");
        let switched = switch.exec("ethtool", &["-K", &port, "gro", "on"]);
        switched.expect("aggregation");
    }
    let client = swarm[OUTSIDE].namespace();
    let switched = client.exec("ethtool", &["-K", "eth0", "tx", "off"]);
    switched.expect("whole checksums");
}

fn request_through_the_driver(options: &[&str]) {
    let swarm = three_hosts_with(ON);
    imitate_network_cards(&swarm);
    let mut all = vec!["--publish", "8080:80"];
    all.extend(options);
    let service = web(&swarm, &all, &[1, 2]);
    for address in addresses(&swarm, 0) {
        let to = SocketAddr::new(address, 8080);
        let target = Target::http(swarm[OUTSIDE].namespace(), to);
        await_service(&target).expect("an answer");

        let counted = Counters::during([&swarm[0]], || {
            let record = target.request_many(REQUESTS)?;
            record.assert_answered();
            assert_eq!(record.answers().len(), 2, "both tasks answer");
            Ok(())
        });

        let [counters] = counted.expect("counters");
        assert_eq!(counters.losses(), [], "{counters:?}");
        // SYN, its acknowledgement, the request, and the end.
        let sent = counters.walk("mesh-sent-early");
        assert!(sent >= u64::from(REQUESTS) * 4, "{counters:?}");
        assert_eq!(counters.walk("mesh-sent"), 0, "{counters:?}");
    }
    let own = addresses(&swarm, OUTSIDE);
    for task in service.tasks() {
        let requests = task.requests().expect("a log");
        assert!(requests.iter().all(|request| own.contains(&request.client)));
    }
}

#[test]
fn a_client_outside_reaches_tasks_of_other_nodes() {
    request_through_the_driver(&[]);
}

#[test]
fn a_client_outside_is_answered_directly() {
    request_through_the_driver(&["--opt", "dsr"]);
}
