//! A swarm that loses its only manager, and a host that goes on with it.

use std::{collections::BTreeSet, net::IpAddr, thread::sleep, time::Duration};

use overlay_tests::{
    Host, Swarm, Wiring, interrupt, process,
    swarm::{AGREED, await_reply, text},
    traffic::{Flood, ping},
};

const MANAGER: usize = 0;
const NEW: usize = 4;

/// Workers keep a copy of the cluster's state that is a few seconds old at most.
const KEPT: Duration = Duration::from_secs(10);

/// Moves the address of host `from` to host `to`.
fn move_address(swarm: &Swarm, from: usize, to: usize) -> IpAddr {
    let address = swarm[from].machine().address();
    let on = |place: usize, arguments: &[&str]| {
        let done = swarm[place].namespace().exec("ip", arguments);
        done.expect("ip");
    };
    on(from, &["link", "set", "eth0", "down"]);
    let net = format!("{address}/24");
    on(to, &["address", "add", &net, "dev", "eth0"]);
    address
}

fn nodes(host: &Host) -> BTreeSet<(String, String)> {
    let listed = host.overlay_json(&["node", "ls"]).expect("node ls");
    let nodes = listed.as_array().expect("a list").iter();
    nodes
        .map(|node| {
            let state = text(node, &["status", "state"]).expect("a state");
            let name = text(node, &["description", "hostname"]).expect("a name");
            (name.to_owned(), state.to_owned())
        })
        .collect()
}

#[test]
fn containers_go_on_and_the_removed_node_stays_out_when_a_new_host_restores_the_swarm() {
    let mut swarm =
        Swarm::with(Wiring::default(), &["a", "v", "w", "x", "n"], 4, "").expect("a swarm");
    swarm.host_mut(4).start_agent().expect("a host beside it");
    swarm.network("blue", &[]).expect("a network");
    let (one, eth0) = swarm.guest(1, "blue", "one").expect("a container");
    let mut addresses = eth0.addresses();
    let (_two, eth0) = swarm.guest(2, "blue", "two").expect("a container");
    addresses.extend(eth0.addresses());
    let to = eth0.need_v4().expect("an address").into();
    await_reply(&one, to, AGREED).expect("a reply");
    let file = swarm.session().directory().join("swarm.backup");
    let file = file.to_str().expect("a path");
    let backed_up = swarm[MANAGER].overlay(&["swarm", "backup", file]);
    backed_up.expect("a backup");

    // The new manager cannot know this network.
    swarm.network("red", &[]).expect("a later network");
    let (late, _) = swarm.guest(1, "red", "late").expect("a container");
    let (_later, eth0) = swarm.guest(2, "red", "later").expect("a container");
    let to_later = eth0.need_v4().expect("an address").into();
    let (_more, eth0) = swarm.guest(2, "blue", "more").expect("a container");
    addresses.extend(eth0.addresses());
    let manager = &swarm[MANAGER];
    manager
        .overlay(&["swarm", "keys", "--rotate"])
        .expect("another key");
    manager
        .overlay(&["node", "rm", "--force", "x"])
        .expect("one node less");
    await_reply(&late, to_later, AGREED).expect("a reply");
    sleep(KEPT);

    let flood = Flood::start(one.namespace(), to, Duration::from_millis(5)).expect("a flood");
    swarm.host_mut(MANAGER).kill_agent().expect("a kill");
    let address = move_address(&swarm, MANAGER, NEW).to_string();
    let restore = [
        "swarm",
        "init",
        "--restore",
        file,
        "--advertise-addr",
        &address,
    ];
    let output = swarm[NEW].overlay(&restore).expect("a restored swarm");
    assert!(output.contains("a newer copy than the backup"), "{output}");

    let new = &swarm[NEW];
    let advice = output.lines().find(|line| line.contains("node rm"));
    let advice: Vec<&str> = advice.expect("advice").split_whitespace().collect();
    new.overlay(&advice[1..])
        .expect("the lost manager is removed");
    let ready = ["n", "v", "w"].map(|name| (name.to_owned(), "ready".to_owned()));
    let came_back = interrupt::wait_until(AGREED * 2, || {
        ready.iter().all(|node| nodes(new).contains(node))
    });
    assert!(came_back.expect("no interruption"), "{:?}", nodes(new));
    assert!(
        nodes(new)
            .iter()
            .all(|(name, _)| name != "x" && name != "a")
    );
    for place in [1, 2, NEW] {
        let name = format!("new{place}");
        let (guest, eth0) = swarm.guest(place, "blue", &name).expect("a new container");
        await_reply(&guest, to, AGREED).expect("it reaches the old ones");
        addresses.extend(eth0.addresses());
    }
    let count = flood.stop().expect("the flood's end");
    assert!(count.is_complete(), "{count:?}");
    let count = ping(late.namespace(), to_later, 3).expect("pings");
    assert!(count.is_complete(), "in the later network: {count:?}");
    let different: BTreeSet<IpAddr> = addresses.iter().copied().collect();
    assert_eq!(
        different.len(),
        addresses.len(),
        "given twice: {addresses:?}"
    );
}

fn uninstall(host: &Host, option: &str) -> anyhow::Result<String> {
    process::run(host.agent_command().args(["uninstall", option]))
}

#[test]
fn the_last_manager_is_uninstalled_only_by_force_and_may_keep_its_data() {
    let mut swarm = Swarm::start(&["a", "w"], 1).expect("a swarm");
    swarm.network("blue", &[]).expect("a network");
    swarm.host_mut(MANAGER).stop_agent().expect("a stop");

    let refused = swarm[MANAGER].uninstall().expect_err("refused");
    let refused = format!("{refused:#}");
    assert!(
        refused.contains("last manager") && refused.contains("nodes: 2"),
        "{refused}"
    );
    uninstall(&swarm[MANAGER], "--keep-data").expect("out of the kernel");
    swarm.host_mut(MANAGER).start_agent().expect("a start");
    swarm.await_members(2).expect("it takes part again");
    let networks = swarm[MANAGER].overlay(&["network", "ls"]);
    assert!(networks.expect("network ls").contains("blue"));

    swarm.host_mut(MANAGER).stop_agent().expect("a stop");
    uninstall(&swarm[MANAGER], "--force").expect("uninstalled");
    assert!(!swarm[MANAGER].data_dir().join("swarm").exists());
}

#[test]
fn a_log_whose_node_is_unknown_is_moved_aside_by_uninstall() {
    let mut swarm = Swarm::start(&["a"], 1).expect("a swarm");
    swarm.host_mut(MANAGER).stop_agent().expect("a stop");
    let host = &swarm[MANAGER];
    std::fs::remove_file(host.data_dir().join("swarm/node.json")).expect("a file");

    let output = host.uninstall().expect("uninstalled");

    let kept = output.lines().find_map(|line| line.strip_prefix("kept "));
    let (kept, _) = kept.and_then(|rest| rest.split_once(':')).expect(&output);
    assert!(std::path::Path::new(kept).join("managers.redb").is_file());
    uninstall(host, "--force").expect("uninstalled");
    assert!(!host.data_dir().exists());
}
