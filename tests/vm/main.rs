//! Tests for every kernel that overlay supports, run on Debian's kernels in virtual machines. They measure no speed,
//! as the machines are emulated.

mod bridge;
mod clock;
mod disturbance;
mod driver;
mod encryption;
mod external_keys;
mod hardened;
mod host_ipsec;
mod kernel;
mod netkit;
mod reach;
mod record;
mod sctp;

use std::{fs, time::Duration};

use overlay_common::abi;
use overlay_tests::{
    Binaries, Counters, Host, Pair, Underlay, Wiring, cluster, eventually, link, names,
    static_config::{Attach, Encap, Interfaces},
    traffic::{Exchange, Flood, segments::packets_for_a_write},
};
use serde_json::Value;

use crate::kernel::{has_mixed_decapsulation, has_tcx};

/// Longer than any step here takes on an emulated machine.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Between two requests of a flood.
const INTERVAL: Duration = Duration::from_millis(20);

/// Exchanges ICMP and TCP in both families.
fn exchange_messages(pair: &Pair) {
    pair.check_reach().expect("it reaches");
    for address in pair.targets() {
        let exchange = Exchange::new(pair.one.namespace(), pair.two.namespace(), address);
        exchange.tcp(&[1, 1000, 300_000]).expect("TCP");
        exchange.udp(&[1, 1000]).expect("UDP");
    }
}

fn check<'a>(checks: &'a Value, name: &str) -> Vec<&'a Value> {
    let all = checks.as_array().expect("a list").iter();
    all.filter(|check| check["name"] == name).collect()
}

fn programs_are_attached_as_the_kernel_supports(pair: &Pair) {
    let status = pair.a.status().expect("a status");
    let checks = pair.a.overlay_json(&["doctor"]).expect("no failure");

    let expected = if has_tcx() { "tcx" } else { "clsact" };
    assert_eq!(status["attach"], expected, "{status}");
    // External access needs features that some kernels lack.
    let links = pair.a.namespace().exec("ip", &["link"]).expect("links");
    let of_devices = if links.contains("ovgw") { 7 } else { 3 };
    let programs = of_devices + abi::program::SOCKET.len();
    assert_eq!(
        check(&checks, "programs")[0]["detail"],
        format!("{programs} attached"),
        "{checks}"
    );
    let filters = ["filter", "show", "dev", "eth0", "ingress"];
    let filters = pair.a.namespace().exec("tc", &filters).expect("filters");
    assert_eq!(filters.contains("from_underlay"), !has_tcx(), "{filters}");
}

fn containers_of_two_hosts_talk(pair: &Pair) {
    let counted = Counters::during([&pair.a, &pair.b], || {
        exchange_messages(pair);
        Ok(())
    });

    for counters in counted.expect("counters") {
        assert_eq!(counters.losses(), [], "{counters:?}");
        assert!(counters.walk("encapsulated") > 0, "{counters:?}");
        assert!(counters.walk("decapsulated") > 0, "{counters:?}");
        let is_tunnelled = counters.walk("tunnelled") > 0;
        assert_eq!(is_tunnelled, !has_mixed_decapsulation(), "{counters:?}");
    }
}

fn names_resolve_behind_a_containers_firewall(pair: &Pair) {
    let container = pair.one.namespace();
    names::shut_in(container).expect("rules");

    names::await_address(container, "one", pair.one.v4()).expect("its address");

    container
        .exec("nft", &["flush", "ruleset"])
        .expect("no rules");
}

/// One after the other on the same two hosts, as an emulated machine takes long for an agent's first start.
#[test]
fn two_hosts_work_from_the_first_start_to_the_uninstallation() {
    what_the_kernel_lacks_is_refused_where_it_was_asked_for();
    let mut pair = Pair::start().expect("a pair");
    programs_are_attached_as_the_kernel_supports(&pair);
    the_doctor_names_what_the_kernel_lacks(&pair);
    containers_of_two_hosts_talk(&pair);
    names_resolve_behind_a_containers_firewall(&pair);
    a_removed_program_comes_back_with_an_audit(&pair);
    traffic_goes_on_while_agents_are_killed_stopped_and_started(&mut pair);
    host_ipsec::the_hosts_own_ipsec_carries_a_plain_network(&pair);
    nothing_is_left_of_an_uninstalled_agent(&mut pair);
}

#[test]
fn a_write_of_128_kib_takes_three_packets() {
    let pair = Pair::start().expect("a pair");
    for to in pair.targets() {
        let packets = packets_for_a_write(pair.one.namespace(), pair.two.namespace(), to);
        assert_eq!(packets.expect("a count"), 3, "to {to}");
    }
}

#[test]
fn containers_of_two_hosts_talk_through_the_kernels_device() {
    let pair = Pair::with(|config| config.encap(Encap::Device).interfaces(Interfaces::Auto));
    let pair = pair.expect("a pair");
    let links = pair
        .one
        .namespace()
        .exec("ip", &["-d", "link"])
        .expect("links");
    assert_eq!(links.contains("netkit"), kernel::has_netkit(), "{links}");

    exchange_messages(&pair);

    let counters = Counters::of(&pair.a).expect("counters");
    assert!(counters.walk("device") > 0, "{counters:?}");
    assert!(counters.walk("tunnelled") > 0, "{counters:?}");
}

fn traffic_goes_on_while_agents_are_killed_stopped_and_started(pair: &mut Pair) {
    let floods = pair
        .targets()
        .map(|target| Flood::start(pair.one.namespace(), target, INTERVAL).expect("a flood"));

    for host in [&mut pair.a, &mut pair.b] {
        host.kill_agent().expect("killed");
        host.start_agent().expect("started");
        host.restart_agent().expect("restarted");
    }

    let counts = floods.map(|flood| flood.stop().expect("counts"));
    assert!(counts.iter().all(|count| count.is_complete()), "{counts:?}");
    let endpoints = pair.a.overlay(&["--format", "{{.Name}}", "endpoint", "ls"]);
    assert_eq!(endpoints.expect("a list"), "one\n");
}

/// Detaches the program from the underlay device, as another tool might.
fn remove_from_underlay(host: &Host) {
    if has_tcx() {
        let links = host.run_dir().join("bpf/links");
        for entry in fs::read_dir(links).expect("links") {
            let path = entry.expect("a link").path();
            if path.ends_with("from_underlay-2") {
                fs::remove_file(path).expect("removed");
            }
        }
    } else {
        let delete = ["filter", "del", "dev", "eth0", "ingress"];
        host.namespace().exec("tc", &delete).expect("deleted");
    }
}

fn a_removed_program_comes_back_with_an_audit(pair: &Pair) {
    remove_from_underlay(&pair.a);
    // The doctor fails if it finds a problem.
    let is_found = || pair.a.overlay(&["doctor"]).is_err();
    eventually(TIMEOUT, "is found", is_found);

    let report = pair.a.overlay_json(&["audit"]).expect("an audit");

    assert_eq!(report["repaired"][0]["kind"], "link", "{report}");
    assert_eq!(
        report["repaired"].as_array().map(Vec::len),
        Some(1),
        "{report}"
    );
    pair.a.overlay(&["doctor"]).expect("no fault");
    pair.check_reach().expect("it reaches");
}

fn the_doctor_names_what_the_kernel_lacks(pair: &Pair) {
    let checks = pair.a.overlay_json(&["doctor"]).expect("no fault");
    let status = pair.a.status().expect("a status");

    let lacks = |feature: &str| {
        let mut kernel = check(&checks, "kernel").into_iter();
        kernel.any(|check| {
            check["detail"]
                .as_str()
                .is_some_and(|detail| detail.contains(feature))
        })
    };
    assert_eq!(lacks("does not support TCX links"), !has_tcx(), "{checks}");
    assert_eq!(
        lacks("does not support decapsulation"),
        !has_mixed_decapsulation(),
        "{checks}"
    );
    let missing = status["missing_features"].as_array().map(Vec::len);
    let expected = usize::from(!has_tcx()) + usize::from(!has_mixed_decapsulation());
    assert_eq!(missing, Some(expected), "{status}");
}

fn what_the_kernel_lacks_is_refused_where_it_was_asked_for() {
    overlay_tests::require(!has_tcx(), "a kernel without TCX");
    let (session, underlay) =
        Underlay::for_test(&["a", "b"], Wiring::direct()).expect("an underlay");
    let config = cluster::config(underlay.machines()).attach(Attach::Tcx);
    let binaries = Binaries::find().expect("binaries");
    let machine = &underlay.machines()[0];

    let started = Host::start(&session, "host", machine, &config, &binaries);

    let error = format!("{:#}", started.expect_err("refused"));
    assert!(
        error.contains("does not support TCX links; upgrade to Linux 6.6"),
        "{error}"
    );
    let links = link::list(&machine.namespace).expect("links");
    assert_eq!(links.len(), 2, "nothing is left: {links:?}");
}

fn nothing_is_left_of_an_uninstalled_agent(pair: &mut Pair) {
    pair.a.stop_agent().expect("stopped");

    pair.a.uninstall().expect("uninstalled");

    let links = link::list(pair.a.namespace()).expect("links");
    let names: Vec<&str> = links.iter().map(|link| link.name.as_str()).collect();
    assert_eq!(names, ["lo", "eth0"]);
    let disciplines = pair.a.namespace().exec("tc", &["qdisc", "show"]);
    assert!(!disciplines.expect("disciplines").contains("clsact"));
    assert!(!pair.a.run_dir().exists() && !pair.a.data_dir().exists());
}
