//! Nodes whose names and addresses change while containers talk.

use std::{fs, net::IpAddr};

use overlay_tests::{
    Container, Host, Swarm, interrupt,
    swarm::{AGREED, await_reply, text},
};

const NAMES: [&str; 4] = ["a", "b", "c", "w"];
const MANAGER: usize = 2;
const WORKER: usize = 3;

fn ip(host: &Host, arguments: &[&str]) {
    host.namespace().exec("ip", arguments).expect("ip");
}

/// Adds an unused address to the host, which outlives the removal of the old one.
fn add_address(host: &Host, last: u8) -> String {
    let address = format!("192.0.2.{last}");
    let promote = "echo 1 > /proc/sys/net/ipv4/conf/eth0/promote_secondaries";
    let done = host.namespace().exec("sh", &["-c", promote]);
    done.expect("the second address outlives the first one");
    ip(
        host,
        &["address", "add", &format!("{address}/24"), "dev", "eth0"],
    );
    address
}

fn take_address(host: &Host) {
    let net = format!("{}/24", host.machine().address());
    ip(host, &["address", "del", &net, "dev", "eth0"]);
}

/// Waits until a host lists all nodes as ready, and this one with this name and address.
fn await_node(observer: &Host, name: &str, address: &str) {
    let is_there = || {
        let Ok(nodes) = observer.overlay_json(&["node", "ls"]) else {
            return false;
        };
        let nodes = nodes.as_array().cloned().unwrap_or_default();
        let all_ready = nodes.iter().all(|node| node["status"]["state"] == "ready");
        all_ready
            && nodes.iter().any(|node| {
                text(node, &["description", "hostname"]).is_ok_and(|found| found == name)
                    && text(node, &["status", "addr"]).is_ok_and(|found| found == address)
            })
    };
    let came = interrupt::wait_until(AGREED * 2, is_there).expect("no interruption");
    assert!(
        came,
        "{name} at {address}, as {} knows it: {}",
        observer.name(),
        observer.overlay(&["node", "ls"]).unwrap_or_default()
    );
}

fn guests(swarm: &Swarm) -> Vec<(Container, IpAddr)> {
    let guest = |place| {
        let name = format!("on-{}", NAMES[place]);
        let (guest, eth0) = swarm.guest(place, "blue", &name).expect("a container");
        (guest, eth0.need_v4().expect("an address").into())
    };
    (0..NAMES.len()).map(guest).collect()
}

fn all_talk(guests: &[(Container, IpAddr)]) {
    for (from, _) in guests {
        for (to, address) in guests.iter().filter(|(to, _)| to.name() != from.name()) {
            let replied = await_reply(from, *address, AGREED);
            assert!(replied.is_ok(), "from {} to {}", from.name(), to.name());
        }
    }
}

#[test]
fn nodes_go_on_when_their_hosts_get_other_addresses_and_names() {
    let mut swarm = Swarm::start(&NAMES, 3).expect("a swarm");
    swarm.network("blue", &[]).expect("a network");
    let guests = guests(&swarm);
    all_talk(&guests);

    // The agents detect the change themselves.
    for (place, last) in [(WORKER, 104), (MANAGER, 103)] {
        let address = add_address(&swarm[place], last);
        take_address(&swarm[place]);
        for observer in [0, 1] {
            await_node(&swarm[observer], NAMES[place], &address);
        }
        all_talk(&guests);
    }

    // By a command, to an additional address of the host.
    let address = add_address(&swarm[0], 101);
    let moved = swarm[0].overlay(&["swarm", "relocate", "--advertise-addr", &address]);
    let moved = moved.expect("another place");
    assert!(
        moved.contains(&format!("now advertises {address}:2377")),
        "{moved}"
    );
    await_node(&swarm[1], "a", &address);
    take_address(&swarm[0]);
    all_talk(&guests);

    // By the configuration.
    let address = add_address(&swarm[WORKER], 114);
    let config = format!("node: renamed\ncluster:\n  mode: swarm\n  advertise: {address}\n");
    fs::write(swarm[WORKER].config_file(), config).expect("a configuration");
    swarm.host_mut(WORKER).restart_agent().expect("a restart");
    await_node(&swarm[1], "renamed", &address);
    all_talk(&guests);
    let (late, _) = swarm.guest(WORKER, "blue", "late").expect("a container");
    await_reply(&late, guests[1].1, AGREED).expect("a reply");

    // A name needs no restart.
    let config = format!("node: again\ncluster:\n  mode: swarm\n  advertise: {address}\n");
    fs::write(swarm[WORKER].config_file(), config).expect("a configuration");
    await_node(&swarm[1], "again", &address);
    assert_eq!(swarm[WORKER].status().expect("a status")["node"], "again");

    let answer = swarm[1].overlay(&["network", "create", "red"]);
    answer.expect("the managers decide as before");
}

#[test]
fn nodes_go_on_when_their_hosts_get_each_others_addresses() {
    let mut swarm = Swarm::start(&NAMES, 3).expect("a swarm");
    swarm.network("blue", &[]).expect("a network");
    let guests = guests(&swarm);
    let places = [MANAGER, WORKER];
    for place in places {
        swarm.host_mut(place).stop_agent().expect("a stop");
        take_address(&swarm[place]);
    }

    let addresses = [WORKER, MANAGER].map(|other| swarm[other].machine().address().to_string());
    for (place, address) in places.into_iter().zip(&addresses) {
        ip(
            &swarm[place],
            &["address", "add", &format!("{address}/24"), "dev", "eth0"],
        );
        swarm.host_mut(place).start_agent().expect("a start");
    }

    for (place, address) in places.into_iter().zip(&addresses) {
        await_node(&swarm[0], NAMES[place], address);
    }
    all_talk(&guests);
}
