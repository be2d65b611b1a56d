//! Release 0.7.0 sends the TCP of a network with `direct-routing` to containers' addresses, which this release does not accept.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use overlay_tests::{
    Binaries, Counters, Session, Swarm, Wiring, eventually,
    lanes::{BUSY, carry, count},
    swarm::AGREED,
    traffic::Connection,
};

#[test]
#[ignore = "`cargo xtask test upgrade` has the programs of the earlier release"]
fn a_directly_routed_connection_passes_the_tunnel_into_a_lane_and_never_waits() {
    let former = Binaries::former().expect("the earlier release");
    let session = Session::for_test().expect("a session");
    let mut swarm = Swarm::configured(session, Wiring::default(), &["a", "b"], 1, &former, "")
        .expect("a swarm of the earlier release");
    swarm
        .network("blue", &["--opt", "direct-routing"])
        .expect("a network");
    let (client, _) = swarm.guest(0, "blue", "client").expect("a client");
    let (server, eth0) = swarm.guest(1, "blue", "server").expect("a server");
    let to = (eth0.need_v4().expect("an address"), 80);
    let listener = server.namespace().listen(to).expect("a listener");
    let stream = client
        .namespace()
        .connect(to, Duration::from_secs(30))
        .expect("a connection");
    let Connection {
        client: near,
        server: far,
        ..
    } = &Connection::of(stream, listener.accept().expect("a client")).expect("options");
    let both_ways = |length| carry(near, far, length, || ()).and(carry(far, near, length, || ()));
    eventually(AGREED, "is routed directly", || {
        let counted = Counters::during([&swarm[0], &swarm[1]], || both_ways(BUSY));
        counted
            .expect("counters")
            .iter()
            .all(|it| it.walk("direct-sent") > 0)
    });
    let timeouts = || {
        [&client, &server].map(|it| {
            it.namespace()
                .exec("nstat", &["-asz", "TcpExtTCPTimeouts"])
                .expect("counters")
        })
    };
    let before = timeouts();

    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let talking = scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                both_ways(1 << 20).expect("all data");
                thread::sleep(Duration::from_millis(20));
            }
        });
        let this = Binaries::find().expect("this release");
        let upgraded = (0..2).try_for_each(|place| swarm.host_mut(place).restart_with(&this));
        is_over.store(true, Ordering::Relaxed);
        talking.join().expect("no failure");
        upgraded.expect("both start");
    });

    assert_eq!(timeouts(), before);
    eventually(AGREED, "has a lane", || {
        both_ways(BUSY).expect("all data");
        count(&swarm[0], "open").expect("a status") == 1
    });
}
