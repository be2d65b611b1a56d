//! The XDP program in the driver of the underlay device: attached according to the configuration, restored after its
//! loss, and removed. `tests/cluster/services` tests what it does.

use std::{fs, time::Duration};

use overlay_tests::{Host, Pair, cluster, eventually, static_config::Attach, traffic::Exchange};

use crate::pinned::{self, Pinned};

/// Far below the audit interval.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Whether the driver of a host's underlay device runs a program.
fn is_attached(host: &Host) -> bool {
    let shown = host.namespace().exec("ip", &["link", "show", "eth0"]);
    shown.expect("a device").contains("xdp")
}

fn status(host: &Host) -> bool {
    let status = host.status().expect("a status");
    let is_on = status["balancing"]["driver"].as_bool();
    is_on.unwrap_or_else(|| panic!("{status}"))
}

fn follows_the_configuration(attach: Attach) {
    // `auto` never chooses a veth, although its driver supports XDP.
    let mut pair = Pair::with(|config| config.attach(attach).xdp("auto")).expect("a pair");
    let report = pair.a.overlay(&["doctor"]).expect("a diagnosis");
    assert!(
        report.contains("the underlay device is not a network card"),
        "{report}"
    );
    assert!(!is_attached(&pair.a) && !status(&pair.a));

    let config = cluster::config(pair.machines()).attach(attach);
    for (mode, is_on) in [("on", true), ("off", false), ("on", true)] {
        let config = config.clone().xdp(mode);
        pair.a.write_config(&config).expect("written");
        pair.a.restart_agent().expect("restarted");

        assert_eq!(is_attached(&pair.a), is_on, "{mode}");
        assert_eq!(status(&pair.a), is_on, "{mode}");
        pair.check_reach().expect("it reaches");
        for address in pair.targets() {
            let exchange = Exchange::new(pair.one.namespace(), pair.two.namespace(), address);
            exchange.tcp(&[1, 300_000]).expect("TCP");
        }
    }
    pair.a.kill_agent().expect("killed");
    assert!(is_attached(&pair.a), "it goes on without the agent");
    pair.a.uninstall().expect("uninstalled");
    assert!(!is_attached(&pair.a));
}

#[test]
fn it_follows_the_configuration() {
    follows_the_configuration(Attach::Tcx);
}

#[test]
fn it_follows_the_configuration_beside_filters() {
    follows_the_configuration(Attach::Clsact);
}

#[test]
fn an_audit_attaches_it_again() {
    let pair = Pair::with(|config| config.xdp("on")).expect("a pair");
    let links = Pinned::of(&pair.a).links("xdp_underlay").expect("links");
    let detach = || pinned::detach_link(&links[0]).expect("detached");
    let unpin = || fs::remove_file(&links[0]).expect("removed");
    let faults: [&dyn Fn(); 2] = [&detach, &unpin];

    for injure in faults {
        injure();
        // The kernel releases a link in the background when its pin is removed.
        eventually(TIMEOUT, "is detached", || !is_attached(&pair.a));
        let report = pair.a.overlay_json(&["audit"]).expect("audited");

        let repaired = report["repaired"].as_array().map(Vec::len);
        assert_eq!(repaired, Some(1), "{report}");
        assert!(is_attached(&pair.a));
    }
}
