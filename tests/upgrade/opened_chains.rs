//! 0.4.0 added rules to every forward chain that drops what it does not know, and earlier releases went round such chains.

use overlay_tests::{Binaries, Session, Swarm, Wiring, process, traffic::ping};

#[test]
#[ignore = "`cargo xtask test upgrade` has the programs of the earlier release"]
fn the_upgrade_waits_until_the_administrator_has_opened_the_chains() {
    let former = Binaries::former().expect("the earlier release");
    let is_old = former.precede(5).expect("a version");
    overlay_tests::require(is_old, "an earlier release than 0.5.0");
    let session = Session::for_test().expect("a session");
    let mut swarm =
        Swarm::besides(session, Wiring::default(), &["a", "x"], 1, &former, "").expect("a swarm");
    swarm.network("blue", &[]).expect("a network");
    let (guest, _) = swarm.guest(0, "blue", "one").expect("a container");
    let (host, server) = (swarm[0].namespace().clone(), swarm[1].machine().address());
    let is_open = || {
        ping(guest.namespace(), server, 1)
            .expect("a ping")
            .is_complete()
    };
    let sh = |script: &str| host.exec("sh", &["-ec", script]).expect(script);
    sh("ip link add docker0 type bridge; iptables -P FORWARD DROP
        nft 'table inet own { chain f { type filter hook forward priority 0; reject; }; }'");
    swarm[0].overlay(&["audit"]).expect("an audit");
    // These replace none of the agent's.
    sh(
        "iptables -I FORWARD -o ovgw -p tcp -j ACCEPT; nft insert rule inet own f oifname ovgw tcp dport 80 accept",
    );
    let before = sh("nft --stateless list ruleset");

    let present = Binaries::find().expect("this release");
    swarm
        .host_mut(0)
        .restart_with(&present)
        .expect_err("a refusal");

    assert_eq!(sh("nft --stateless list ruleset"), before);
    assert!(is_open());
    let log = process::tail(&swarm[0].log_file(), 9);
    sh(log.split_once("try again:").expect(&log).1);
    swarm.host_mut(0).start_agent().expect("the upgrade");
    assert!(is_open());
    let left = sh("nft list table inet own; iptables -S");
    assert!(!left.to_lowercase().contains("overlay"), "{left}");
}
