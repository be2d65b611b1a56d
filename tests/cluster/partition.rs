//! A host that is cut off and comes back.

use std::{
    io::{ErrorKind, Read as _, Write as _},
    time::{Duration, Instant},
};

use overlay_tests::{
    Service, Swarm, eventually, interrupt,
    service::{PORT, bring_back, cut_off},
    swarm::{AGREED, await_reply},
    traffic::{Flood, PingCount, ping},
};

/// Long enough for the other nodes to declare it dead.
const CUT: Duration = Duration::from_mins(1);

fn await_missed(swarm: &Swarm) {
    eventually(CUT, "the first node misses another", || {
        let status = swarm[0].status();
        status.is_ok_and(|status| status["cluster"]["gossip"]["failed"] == 1)
    });
}

#[test]
fn timed_a_node_cut_off_for_a_minute_answers_two_seconds_after_its_return() {
    let swarm = Swarm::start(&["a", "b", "c"], 1).expect("a swarm");
    swarm
        .network("blue", &["--subnet", "10.9.0.0/24"])
        .expect("a network");
    let (one, first) = swarm.guest(0, "blue", "one").expect("a container");
    let (two, second) = swarm.guest(1, "blue", "two").expect("a container");
    let (_three, third) = swarm.guest(2, "blue", "three").expect("a container");
    let [to_one, to_two, to_three] = [first, second, third].map(|eth0| eth0.addresses()[0]);
    await_reply(&one, to_two, AGREED).expect("a reply");
    await_reply(&one, to_three, AGREED).expect("a reply");
    let undisturbed =
        Flood::start(two.namespace(), to_one, Duration::from_millis(5)).expect("a flood");

    let cut = &swarm[2];
    cut.namespace().ip(&["link set eth0 down"]).expect("a cut");
    await_missed(&swarm);
    interrupt::pause(CUT).expect("no interruption");
    cut.namespace().ip(&["link set eth0 up"]).expect("a return");
    let returned = Instant::now();
    await_reply(&one, to_three, AGREED).expect("a reply");
    let took = returned.elapsed();
    let count = undisturbed.stop().expect("the flood's end");

    assert!(took < Duration::from_secs(2), "answered after {took:?}");
    assert!(count.is_complete(), "the others were disturbed: {count:?}");
    swarm.await_members(3).expect("all know each other again");
}

#[test]
fn a_connection_to_a_service_with_rules_survives_a_pause_and_ends_with_its_host() {
    let swarm = Swarm::start(&["a", "b"], 1).expect("a swarm");
    swarm.network("blue", &[]).expect("a network");
    let options = ["--network", "blue", "--allow-from", "client"];
    let service = Service::create(&swarm, "db", &options).expect("a service");
    let (task, _) = swarm
        .guest_with(1, "blue", "task", &["--service=db"])
        .expect("a task");
    let listener = task
        .namespace()
        .listen(("0.0.0.0", PORT))
        .expect("a socket");
    let (guest, _) = swarm.guest(0, "blue", "client").expect("a container");
    let vip = service.vip(0, "blue").expect("a virtual IP");
    let mut connected = None;
    eventually(AGREED, "a connection", || {
        connected = guest.namespace().connect(vip, AGREED).ok();
        connected.is_some()
    });
    let (mut client, (mut server, _)) = (connected.unwrap(), listener.accept().expect("a client"));
    for stream in [&client, &server] {
        stream.set_read_timeout(Some(CUT)).expect("a timeout");
    }

    cut_off(&swarm, 1).expect("a cut");
    await_missed(&swarm);
    client.write_all(b"?").expect("a question");
    server.write_all(b"!").expect("an answer");
    interrupt::pause(Duration::from_secs(3)).expect("no interruption");
    bring_back(&swarm, 1).expect("a link");

    server.read_exact(&mut [0]).expect("the question");
    client.read_exact(&mut [0]).expect("the answer");
    swarm.await_members(2).expect("both nodes");
    cut_off(&swarm, 1).expect("a cut");
    let error = client.read(&mut [0]).expect_err("an end");
    assert_eq!(error.kind(), ErrorKind::ConnectionAborted);
}

#[test]
fn without_icmp_a_stopped_agents_host_stays_until_only_a_firewall_answers() {
    let mut swarm = Swarm::start(&["a", "b"], 1).expect("a swarm");
    swarm.network("blue", &[]).expect("a network");
    Service::create(&swarm, "web", &["--network", "blue"]).expect("a service");
    let (_task, eth0) = swarm
        .guest_with(1, "blue", "task", &["--service=web"])
        .expect("a task");
    let (client, _) = swarm.guest(0, "blue", "client").expect("a container");
    let task = eth0.addresses()[0];
    await_reply(&client, task, AGREED).expect("a reply");
    let filter = |swarm: &Swarm, rule: &str| {
        let rules =
            format!("table ip cut {{ chain c {{ type filter hook input priority 0; {rule}; }}; }}");
        swarm[1].namespace().exec("nft", &[&rules]).expect("a rule");
    };

    filter(&swarm, "icmp type echo-request drop");
    let flood = Flood::start(client.namespace(), task, Duration::from_millis(20)).expect("a flood");
    swarm.host_mut(1).stop_agent().expect("stopped");
    await_missed(&swarm);
    // Longer than a host may miss its probes.
    interrupt::pause(Duration::from_secs(3)).expect("no interruption");
    let count = flood.stop().expect("the flood's end");
    assert!(count.is_complete(), "{count:?}");

    let unlimited = swarm[1].namespace().sysctl("net.ipv4.icmp_ratemask", "0");
    unlimited.expect("an error for each probe");
    filter(&swarm, "tcp dport 7946 reject");
    eventually(AGREED, "the task's route is gone", || {
        !ping(client.namespace(), task, 1).is_ok_and(PingCount::is_complete)
    });
}
