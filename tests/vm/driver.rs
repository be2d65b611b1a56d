//! Published ports on a host with a network card: by default, XDP in the card's driver forwards clients' packets.

use std::net::SocketAddr;

use overlay_tests::{
    Counters, Swarm, Wiring,
    service::{Service, UdpTask, await_service},
    traffic::{RequestKind, Target},
};

use crate::{check, kernel};

const REQUESTS: u32 = 20;

#[test]
fn the_cards_driver_sends_clients_packets_to_other_nodes() {
    kernel::load("virtio_net");
    let wiring = Wiring {
        cards: true,
        ..Wiring::default()
    };
    let swarm =
        Swarm::with(wiring, &["a", "b", "x"], 2, "services: {xdp: auto}\n").expect("a swarm");
    swarm.network("blue", &[]).expect("a network");
    let options = ["--network", "blue", "--publish", "5353:80/udp"];
    let service = Service::create(&swarm, "echo", &options).expect("a service");
    let _task = UdpTask::start(&swarm, 1, "blue", service.name(), "echo.1").expect("a task");

    let checks = swarm[0].overlay_json(&["doctor"]).expect("no fault");
    let detail = &check(&checks, "published ports")[0]["detail"];
    let detail = detail.as_str().expect("text");
    assert!(
        detail.starts_with("load balanced in the driver"),
        "{checks}"
    );

    let to = SocketAddr::new(swarm[0].machine().address(), 5353);
    let target = Target::udp(swarm[2].namespace(), to, RequestKind::Udp);
    await_service(&target).expect("an answer");
    let counted = Counters::during([&swarm[0]], || {
        let record = target.request_many(REQUESTS)?;
        record.assert_answered();
        Ok(())
    });

    let [counters] = counted.expect("counters");
    assert_eq!(counters.losses(), [], "{counters:?}");
    assert!(
        counters.walk("mesh-sent-early") >= u64::from(REQUESTS),
        "{counters:?}"
    );
    assert_eq!(counters.walk("mesh-sent"), 0, "{counters:?}");
}
