//! With `socket_lb`, sockets connect directly to tasks. After an upgrade that turns it off, the client's kernel may give the same source port to a
//! connection to the virtual IP, which then reaches the task from another port.

use std::{net::SocketAddr, time::Duration};

use overlay_tests::{
    Binaries, Service, Session, Swarm, Wiring, eventually, service::PORT, swarm::AGREED,
};

use crate::{
    connections::{Way, exchange},
    load::{NETWORK, server},
};

#[test]
#[ignore = "`cargo xtask test upgrade` has the programs of the earlier release"]
fn a_connection_with_a_changed_source_port_ends_no_other() {
    let former = Binaries::former().expect("the earlier release");
    let session = Session::for_test().expect("a session");
    let by_sockets = "services: {socket_lb: true}\n";
    let mut swarm = Swarm::configured(session, Wiring::default(), &["a"], 1, &former, by_sockets)
        .expect("a swarm of the earlier release");
    swarm.network(NETWORK, &[]).expect("a network");
    let service = Service::create(&swarm, "web", &["--network", NETWORK]).expect("a service");
    let (client, _) = swarm.guest(0, NETWORK, "client").expect("a client");
    let way = Way {
        name: "virtual address",
        client: client.namespace().clone(),
        servers: vec![server(&swarm, 0, "task", &["--service", "web"]).1],
        to: SocketAddr::new(service.vip(0, NETWORK).expect("a VIP").ip(), PORT),
        timeout: Duration::from_secs(8),
    };
    let connect = |port| way.complete(way.client.connect_from(port, way.to, way.timeout)?);
    eventually(AGREED, "is served", || connect(0).is_ok());
    let old = connect(20_000).expect("a connection");

    swarm[0].write_swarm_config("").expect("the defaults");
    swarm
        .host_mut(0)
        .restart_with(&Binaries::find().expect("this release"))
        .expect("it starts");
    let same_port = connect(20_000).expect("a connection from the same port");
    let other_port = connect(20_001).expect("a connection from another port");
    exchange(&old).expect("the old one after the upgrade");
    exchange(&other_port).expect("the one from another port");
    exchange(&same_port).expect("the one from the same port");
}
