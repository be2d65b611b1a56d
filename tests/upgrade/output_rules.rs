//! Before 0.4.0, containers' packets for the outside passed the host's output rules.

use overlay_tests::{Binaries, Session, Swarm, Wiring, process, traffic::ping};

#[test]
#[ignore = "`cargo xtask test upgrade` has the programs of the earlier release"]
fn the_upgrade_waits_until_output_rules_for_containers_have_their_counterparts() {
    let former = Binaries::former().expect("the earlier release");
    let is_old = former.precede(4).expect("a version");
    overlay_tests::require(is_old, "an earlier release than 0.4.0");
    let present = Binaries::find().expect("this release");
    let session = Session::for_test().expect("a session");
    let pool = "outside: {transit_pools: [198.19.0.0/16]}\n";
    let mut swarm = Swarm::besides(
        session,
        Wiring::default(),
        &["a", "x", "y", "z"],
        1,
        &former,
        pool,
    )
    .expect("a swarm");
    swarm.network("blue", &[]).expect("a network");
    let (guest, _) = swarm.guest(0, "blue", "one").expect("a container");
    let servers = [1, 2, 3].map(|place| swarm[place].machine().address());
    let replies = || servers.map(|to| ping(guest.namespace(), to, 1).expect("a ping").received);
    let host = swarm[0].namespace().clone();
    let sh = |script: &str| host.exec("sh", &["-ec", script]).expect(script);
    sh(&format!(
        "iptables -N OWN; iptables -A OUTPUT -j OWN; iptables -A OWN -s 198.19.0.0/16 -d {} -j REJECT
        nft 'table inet own {{ set pool {{ type ipv4_addr; flags interval; elements = {{ 198.19.0.0/16 }}; }};
            chain out {{ type filter hook output priority 0; ip saddr @pool ip daddr {} counter drop; }}; }}'",
        servers[0], servers[1]
    ));
    assert_eq!(replies(), [0, 0, 1]);
    let before = sh("nft --stateless list ruleset");

    swarm
        .host_mut(0)
        .restart_with(&present)
        .expect_err("a refusal");

    assert_eq!(sh("nft --stateless list ruleset"), before);
    assert_eq!(replies(), [0, 0, 1]);
    let log = process::tail(&swarm[0].log_file(), 9);
    sh(log.split_once("try again:").expect(&log).1);
    swarm.host_mut(0).start_agent().expect("the upgrade");
    assert_eq!(replies(), [0, 0, 1]);
}
