//! The agent repairs and counts changes that other programs made in the kernel: those of its devices at once, the others
//! at the next audit.

use std::{fs, time::Duration};

use overlay_tests::{
    Host, Pair, StaticConfig, Underlay, Wiring,
    cluster::{self, BLUE, BLUE_NOBODY},
    eventually, link,
    static_config::{Attach, Encap, Node},
};
use serde_json::Value;

use crate::{
    pinned::{self, Entry, PROGRAMS, Pinned, TABLES},
    traces::Traces,
};

const VXLAN: &str = "ovl-vxlan";

/// Far below the audit interval. A repair may load all programs again, beside other tests.
const TIMEOUT: Duration = Duration::from_secs(30);

/// For each map, the index of a key's byte that may have any value.
const FREE_BYTE: [(&str, usize); 8] = [
    ("ENDPOINT", 15),
    ("INTERFACE", 2),
    ("ROUTE", 15),
    ("BLOCK", 7),
    ("PEER", 2),
    ("PEER_BY_ADDR", 15),
    ("ARRIVAL", 15),
    ("NETWORK", 1),
];

/// Two hosts with an entry in every table: the node `k` has a single address.
fn pair(change: impl FnOnce(StaticConfig) -> StaticConfig) -> Pair {
    let (session, underlay) =
        Underlay::for_test(&["a", "b"], Wiring::direct()).expect("an underlay");
    let mut nodes = cluster::nodes(underlay.machines());
    let k = Node::new("k", [192, 0, 2, 77].into());
    nodes.push(k.endpoint(BLUE, BLUE_NOBODY.into(), None));
    let config = StaticConfig::new(nodes, cluster::networks()).audit_interval("1h");
    Pair::on(session, underlay, &change(config)).expect("a pair")
}

/// Runs an audit and returns the kind and the action of each repair. A second audit has nothing to repair.
fn audit(host: &Host) -> Vec<(String, String)> {
    let ask = || host.overlay_json(&["audit"]).expect("an audit");
    let first = repairs(&ask());
    assert_eq!(repairs(&ask()), [], "after {first:?}");
    first
}

fn repairs(report: &Value) -> Vec<(String, String)> {
    let text = |repair: &Value, key: &str| repair[key].as_str().expect("text").to_owned();
    let list = report["repaired"].as_array().expect("a list");
    list.iter()
        .map(|repair| (text(repair, "kind"), text(repair, "action")))
        .collect()
}

fn repair(kind: &str, action: &str) -> (String, String) {
    (kind.to_owned(), action.to_owned())
}

fn repaired_total(host: &Host) -> u64 {
    let status = host.status().expect("a status");
    status["audit"]["repaired_total"]
        .as_u64()
        .expect("a number")
}

/// Waits for repairs that no audit has asked for, and checks that they are complete.
fn await_repairs(host: &Host, total: u64) {
    let is_repaired = || repaired_total(host) >= total;
    eventually(TIMEOUT, "is repaired", is_repaired);
    assert_eq!(audit(host), []);
    assert_eq!(repaired_total(host), total);
}

/// Each step ends with the state that it began with.
#[test]
fn an_audit_repairs_maps_and_links() {
    let pair = pair(|config| config);
    a_deleted_entry_of_any_map_comes_back(&pair);
    a_changed_entry_of_any_map_is_put_right(&pair);
    a_foreign_entry_of_any_map_goes(&pair);
    a_block_that_catches_every_address_of_every_network_goes(&pair);
    a_detached_link_is_attached_again(&pair);
    a_link_whose_pin_was_removed_is_attached_and_pinned_again(&pair);
}

fn a_deleted_entry_of_any_map_comes_back(pair: &Pair) {
    let pinned = Pinned::of(&pair.a);
    for map in TABLES {
        let before = pinned.entries(map).expect("entries");
        let first = before.first().unwrap_or_else(|| panic!("{map} is empty"));
        pinned.delete(map, &first.key).expect("deleted");

        let repaired = audit(&pair.a);

        assert_eq!(repaired, [repair(map, "added")]);
        assert_eq!(pinned.entries(map).expect("entries"), before, "{map}");
    }
    assert_eq!(repaired_total(&pair.a), TABLES.len() as u64);
    pair.check_reach().expect("it reaches");
}

fn a_changed_entry_of_any_map_is_put_right(pair: &Pair) {
    let pinned = Pinned::of(&pair.a);
    for map in TABLES {
        let before = pinned.entries(map).expect("entries");
        let mut changed = before.first().cloned().expect(map);
        changed.value[0] ^= 0x55;
        pinned.put(map, &changed).expect("changed");

        let repaired = audit(&pair.a);

        assert_eq!(repaired, [repair(map, "changed")]);
        assert_eq!(pinned.entries(map).expect("entries"), before, "{map}");
    }
    pair.check_reach().expect("it reaches");
}

fn a_foreign_entry_of_any_map_goes(pair: &Pair) {
    let pinned = Pinned::of(&pair.a);
    for (map, byte) in FREE_BYTE {
        let before = pinned.entries(map).expect("entries");
        let mut foreign = before.first().cloned().expect(map);
        foreign.key[byte] ^= 0x40;
        pinned.put(map, &foreign).expect("added");

        let repaired = audit(&pair.a);

        assert_eq!(repaired, [repair(map, "removed")]);
        assert_eq!(pinned.entries(map).expect("entries"), before, "{map}");
    }
    pair.check_reach().expect("it reaches");
}

fn a_block_that_catches_every_address_of_every_network_goes(pair: &Pair) {
    let pinned = Pinned::of(&pair.a);
    let before = pinned.entries("BLOCK").expect("entries");
    let value = before[0].value.clone();
    let key = vec![0; before[0].key.len()];
    pinned.put("BLOCK", &Entry { key, value }).expect("added");

    let repaired = audit(&pair.a);

    assert_eq!(repaired, [repair("BLOCK", "removed")]);
    assert_eq!(pinned.entries("BLOCK").expect("entries"), before);
}

fn a_detached_link_is_attached_again(pair: &Pair) {
    let pinned = Pinned::of(&pair.a);
    let before = Traces::of(&pair.a).expect("traces");
    for program in PROGRAMS {
        let links = pinned.links(program).expect("links");
        pinned::detach_link(&links[0]).expect("detached");
        assert_ne!(Traces::of(&pair.a).expect("traces"), before, "{program}");

        let repaired = audit(&pair.a);

        assert_eq!(repaired, [repair("link", "added")], "{program}");
        assert_eq!(Traces::of(&pair.a).expect("traces"), before, "{program}");
    }
    pair.check_reach().expect("it reaches");
}

fn a_link_whose_pin_was_removed_is_attached_and_pinned_again(pair: &Pair) {
    let pinned = Pinned::of(&pair.a);
    let before = Traces::of(&pair.a).expect("traces");
    for program in PROGRAMS {
        let links = pinned.links(program).expect("links");
        fs::remove_file(&links[0]).expect("a pin");
        // The kernel detaches it in the background.
        let is_detached = || Traces::of(&pair.a).expect("traces").programs != before.programs;
        eventually(TIMEOUT, "is detached", is_detached);

        let repaired = audit(&pair.a);

        assert_eq!(repaired, [repair("link", "added")], "{program}");
        assert_eq!(Traces::of(&pair.a).expect("traces"), before, "{program}");
    }
    pair.check_reach().expect("it reaches");
}

#[test]
fn a_removed_filter_or_discipline_comes_back() {
    let pair = pair(|config| config.attach(Attach::Clsact));
    let before = Traces::of(&pair.a).expect("traces");
    let container = pair.a.host_end().expect("a host end");
    for interface in [&container, "eth0", VXLAN] {
        for removal in [
            ["filter", "del", "dev", interface, "ingress"],
            ["qdisc", "del", "dev", interface, "clsact"],
        ] {
            pair.a.namespace().exec("tc", &removal).expect("removed");

            let repaired = audit(&pair.a);

            assert_eq!(repaired, [repair("link", "added")], "{removal:?}");
            assert_eq!(Traces::of(&pair.a).expect("traces"), before, "{removal:?}");
        }
    }
    pair.check_reach().expect("it reaches");
}

#[test]
fn devices_that_were_set_down_or_deleted_are_back_at_once() {
    let pair = pair(|config| config.encap(Encap::Device));
    let (host, container) = (pair.a.namespace(), pair.a.host_end().expect("a host end"));
    let index = || link::find(host, VXLAN).expect("a device").index;
    let before = index();
    for (device, total) in [(VXLAN, 1), (&container, 2)] {
        host.ip(&[format!("link set {device} down")]).expect("down");
        await_repairs(&pair.a, total);
        // The flag, because the operational state of a vxlan device is always unknown.
        let shown = host.exec("ip", &["-o", "link", "show", device]);
        assert!(shown.expect("a device").contains(",UP"), "{device}");
    }
    pair.check_reach().expect("it reaches");

    host.ip(&[format!("link delete {VXLAN}")]).expect("deleted");
    await_repairs(&pair.a, 4);
    assert_eq!(index(), before);
    pair.check_reach().expect("it reaches");

    // Now another device takes its index.
    let taken = [
        format!("link delete {VXLAN}"),
        format!("link add squatter index {before} type bridge"),
    ];
    // Otherwise the agent may be back at the index first.
    let agent = pair.a.agent_pid().expect("an agent").to_string();
    let signal = |name| pair.a.namespace().exec("kill", &[name, &agent]);
    signal("-STOP").expect("stopped");
    pair.a.namespace().ip(&taken).expect("taken");
    signal("-CONT").expect("continued");

    await_repairs(&pair.a, 5);

    pair.check_reach().expect("it reaches");
}

#[test]
fn the_timer_repairs_what_nobody_asked_about() {
    let pair = pair(|config| config.encap(Encap::Device).audit_interval("1s"));
    let pinned = Pinned::of(&pair.a);
    let container = pair.a.host_end().expect("a host end");
    let peer = pinned.entries("PEER").expect("entries").remove(0);
    let links = pinned.links("from_container").expect("links");

    pinned.delete("PEER", &peer.key).expect("deleted");
    pinned::detach_link(&links[0]).expect("detached");
    let removals = [
        format!("link set {container} down"),
        format!("link delete {VXLAN}"),
    ];
    pair.a.namespace().ip(&removals).expect("gone");

    // An audit that runs during the damage leaves a part of it to the next.
    let is_repaired = || repaired_total(&pair.a) >= 4 && pair.check_reach().is_ok();
    eventually(TIMEOUT, "is repaired", is_repaired);
    let status = pair.a.status().expect("a status");
    assert!(status["audit"]["runs"].as_u64() >= Some(1), "{status}");
}
