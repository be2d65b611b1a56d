//! An upgraded host keeps the addresses that its rules and lists name, until it is told to take Docker's.

use std::{
    net::{IpAddr, SocketAddr},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use overlay_tests::{
    Binaries, Session, Swarm, Wiring,
    traffic::{Connection, ping},
};

#[test]
#[ignore = "`cargo xtask test upgrade` has the programs of the earlier release"]
fn a_host_keeps_its_addresses_until_it_changes_over() {
    let former = Binaries::former().expect("the earlier release");
    let session = Session::for_test().expect("a session");
    // The agent records this setting, so the host is like one that began before 0.5.0.
    let setting = "outside: {legacy_addresses: true}\n";
    let mut swarm = Swarm::besides(session, Wiring::default(), &["a", "x"], 1, &former, setting)
        .expect("a swarm");
    swarm[0].write_swarm_config("").expect("the defaults");
    let [host, outside] = [0, 1].map(|place| swarm[place].namespace().clone());
    let [own, other] = [0, 1].map(|place| swarm[place].machine().address());
    host.ip(&[
        "link add docker_gwbridge up type bridge",
        "address add 172.18.0.1/16 dev docker_gwbridge",
    ])
    .expect("a bridge");
    swarm.network("blue", &[]).expect("a network");
    let (guest, _) = swarm
        .guest_with(0, "blue", "one", &["--publish=8080:80"])
        .expect("a container");
    let inside = guest.namespace();
    let connect = || {
        let ways: [(_, _, SocketAddr); 4] = [
            (inside, &host, (own, 80).into()),
            (&host, inside, ([127, 0, 0, 1], 8080).into()),
            (inside, &outside, (other, 80).into()),
            (&outside, inside, (own, 8080).into()),
        ];
        ways.map(|(client, server, to)| {
            Connection::open(
                client,
                to,
                &server.listen("0.0.0.0:80").expect("a listener"),
            )
            .expect("a connection")
        })
    };
    let sources = |all: &[Connection; 4]| all.each_ref().map(|it| it.source.ip());
    let before = connect();

    swarm
        .host_mut(0)
        .restart_with(&Binaries::find().expect("this release"))
        .expect("the upgrade");

    before
        .iter()
        .try_for_each(Connection::exchange)
        .expect("open connections");
    assert_eq!(sources(&connect()), sources(&before));
    let ban = "table ip own { chain ban { type filter hook forward priority 0; ip saddr 172.30.255.254 drop; }; }";
    host.exec("nft", &[ban]).expect("a ban");
    assert!(!ping(inside, other, 1).expect("a ping").is_complete());
    let report = swarm[0]
        .output(&["doctor", "--format=json"])
        .expect("a report");
    assert!(
        report.contains("outside.legacy_addresses: false"),
        "{report}"
    );

    swarm[0]
        .write_swarm_config("outside: {legacy_addresses: false}\n")
        .expect("the setting");
    swarm.host_mut(0).restart_agent().expect("a restart");

    let [transit, bridge] = [[172, 18, 128, 1], [172, 18, 0, 1]].map(IpAddr::from);
    assert_eq!(sources(&connect()), [transit, bridge, own, other]);
}

#[test]
#[ignore = "`cargo xtask test upgrade` has the programs of the earlier release"]
fn a_port_with_a_policy_takes_all_clients_during_the_upgrade() {
    let former = Binaries::former().expect("the earlier release");
    let session = Session::for_test().expect("a session");
    let mut swarm =
        Swarm::besides(session, Wiring::default(), &["a", "x"], 1, &former, "").expect("a swarm");
    swarm.network("blue", &[]).expect("a network");
    let options = ["--publish=8080:80", "--allow-from=none"];
    let (guest, _) = swarm
        .guest_with(0, "blue", "one", &options)
        .expect("a container");
    let listener = guest.namespace().listen("0.0.0.0:80").expect("a listener");
    let (client, port) = (
        swarm[1].namespace().clone(),
        SocketAddr::new(swarm[0].machine().address(), 8080),
    );
    let (stop, stopped) = mpsc::channel::<()>();

    thread::scope(|scope| {
        scope.spawn(move || {
            while stopped.recv_timeout(Duration::from_millis(1)) == Err(RecvTimeoutError::Timeout) {
                let connection = Connection::open(&client, port, &listener).expect("a connection");
                connection.exchange().expect("an answer");
            }
        });
        let upgrade = swarm
            .host_mut(0)
            .restart_with(&Binaries::find().expect("this release"));
        drop(stop);
        upgrade.expect("the upgrade");
    });
}
