//! Hosts with xfrm policies of their own. There are no states, so the kernel sends and accepts nothing that a policy
//! wants to be protected; `tests/vm` has the same with ESP.

use std::time::Duration;

use overlay_tests::{
    Counters, Host, Pair, interrupt, static_config::Encap, traffic::Ping, underlay::Families,
};
use serde_json::Value;

use crate::scene::{Inbox, answers, expect_only, pair, wire};

const TIMEOUT: Duration = Duration::from_secs(20);

const STEP: &str = "host's IPsec";

/// The output of a command that may fail.
fn json(host: &Host, arguments: &[&str]) -> Value {
    let printed = host.output(&[&["--format", "json"], arguments].concat());
    serde_json::from_str(&printed.expect("it runs")).expect("JSON")
}

/// The verdict of `explain` on host `a` about the host's policies, for a packet to `two` and for one from it.
fn verdicts(pair: &Pair) -> [Option<String>; 2] {
    let two = pair.two.v4().to_string();
    [["one", &two], [&two, "one"]].map(|[from, to]| {
        let explained = json(&pair.a, &["explain", from, to]);
        let mut steps = explained["steps"].as_array().expect("steps").iter();
        let step = steps.find(|step| step["step"] == STEP)?;
        step["verdict"].as_str().map(str::to_owned)
    })
}

/// Changes the policies of host `a`, and waits until its agent has noticed it without an audit.
fn change(pair: &Pair, lines: &[&str], expected: [Option<&str>; 2]) {
    let lines: Vec<String> = lines
        .iter()
        .map(|line| format!("xfrm policy {line}"))
        .collect();
    pair.a.namespace().ip(&lines).expect("policies");
    let is_noticed = || verdicts(pair).each_ref().map(Option::as_deref) == expected;
    let noticed = interrupt::wait_until(TIMEOUT, is_noticed).expect("not interrupted");
    assert!(noticed, "{lines:?}: {:?}", verdicts(pair));
}

/// Whether a datagram of `one` arrives at `two`, and one of `two` at `one`.
fn passing(pair: &Pair) -> [bool; 2] {
    let ways = [(&pair.one, &pair.two), (&pair.two, &pair.one)];
    ways.map(|(from, to)| {
        let inbox = Inbox::of(to.namespace());
        let socket = from
            .namespace()
            .udp("0.0.0.0:0", TIMEOUT)
            .expect("a socket");
        socket.send_to(b"?", (to.v4(), Inbox::PORT)).expect("sent");
        inbox.count() == 1
    })
}

fn policies_are_obeyed_as_they_come_and_go(families: Families, everybody: &str) {
    const NONE: [Option<&str>; 2] = [None, None];
    const PASS: Option<&str> = Some("ok");
    const STOP: Option<&str> = Some("stop");
    let pair = pair(wire(families), Encap::Native);
    let [a, b] = [0, 1].map(|place| pair.machines()[place].address());
    pair.check_reach().expect("it reaches");
    let vxlan = "proto udp dport 4789";
    let all = format!("src {everybody} dst {everybody}");

    for (policy, verdicts, passes) in [
        (
            format!("add src {a} dst {b} {vxlan} dir out tmpl proto esp"),
            [PASS, PASS],
            [false, true],
        ),
        (
            format!("add src {b} dst {a} {vxlan} dir in tmpl proto esp"),
            [PASS, PASS],
            [true, false],
        ),
        (
            format!("add {all} proto udp dir out tmpl src {a} dst {b} proto esp mode tunnel"),
            [PASS, PASS],
            [false, true],
        ),
        (
            format!("add {all} proto udp dir in action block"),
            [PASS, STOP],
            [true, false],
        ),
        (
            format!("add {all} dir in tmpl proto esp level use"),
            [PASS, PASS],
            [true, true],
        ),
        (
            "setdefault out block".to_owned(),
            [STOP, PASS],
            [false, true],
        ),
    ] {
        change(&pair, &[&policy], verdicts);
        assert_eq!(passing(&pair), passes, "{policy}");
        let checks = json(&pair.a, &["doctor"]);
        let mut checks = checks.as_array().expect("a list").iter();
        let check = checks.find(|check| check["name"] == STEP).expect("a check");
        assert_eq!(
            check["verdict"] == "fail",
            verdicts.contains(&STOP),
            "{check}"
        );

        change(&pair, &["flush", "setdefault out accept"], NONE);
    }

    let ping = || answers(Ping::new(pair.one.namespace(), pair.two.v4().into())).map(drop);
    let [counted] = Counters::during([&pair.a], ping).expect("it reaches");
    assert!(counted.walk("encapsulated") > 0, "{counted:?}");
    assert_eq!(counted.walk("device"), 0, "{counted:?}");
}

#[test]
fn the_hosts_policies_apply_to_vxlan_on_an_ipv4_underlay() {
    policies_are_obeyed_as_they_come_and_go(Families::V4, "0.0.0.0/0");
}

#[test]
fn the_hosts_policies_apply_to_vxlan_on_an_ipv6_underlay() {
    policies_are_obeyed_as_they_come_and_go(Families::V6, "::/0");
}

#[test]
fn policies_for_other_traffic_leave_the_fast_path_alone() {
    let mut pair = Pair::start().expect("a pair");
    let policies = [
        "xfrm policy add dst 192.0.2.2 proto tcp dir out tmpl proto esp",
        "xfrm policy add dst 198.51.100.0/24 dir out action block",
    ];
    pair.a.namespace().ip(&policies).expect("policies");
    pair.a.restart_agent().expect("restarted");

    let ping = || answers(Ping::new(pair.one.namespace(), pair.two.v4().into())).map(drop);
    let [counted] = Counters::during([&pair.a], ping).expect("it reaches");

    expect_only(&counted, &["decapsulated", "encapsulated"]);
}
