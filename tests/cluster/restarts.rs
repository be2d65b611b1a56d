//! Agents that are killed, nodes that leave, and what is left of them.

use std::{fs, thread, time::Duration};

use overlay_cluster::node::Disk;
use overlay_tests::{
    Container, Service, Swarm, interrupt,
    service::{PORT, await_service},
    swarm::{AGREED, Role, await_reply},
    traffic::{Flood, Outcome, ping},
};
use serde_json::Value;

use crate::advice::{eventually, overlay};

#[test]
fn a_killed_agent_comes_back_by_itself_and_no_packet_is_lost() {
    let mut swarm = Swarm::start(&["a", "b"], 1).expect("a swarm");
    swarm.network("blue", &[]).expect("a network");
    let (one, first) = swarm.guest(0, "blue", "one").expect("a container");
    let (two, second) = swarm.guest(1, "blue", "two").expect("a container");
    let to = second.need_v4().expect("an address").into();
    await_reply(&one, to, AGREED).expect("a reply");
    let back = first.need_v4().expect("an address").into();
    await_reply(&two, back, AGREED).expect("a reply");
    let flood = Flood::start(one.namespace(), to, Duration::from_millis(2)).expect("a flood");

    for place in [1, 0, 1, 0] {
        swarm.host_mut(place).kill_agent().expect("a kill");
        interrupt::pause(Duration::from_millis(300)).expect("no interruption");
        swarm.host_mut(place).start_agent().expect("a start");
        swarm.await_members(2).expect("members");
    }

    let count = flood.stop().expect("the flood's end");
    assert!(count.is_complete(), "{count:?}");
    let (three, _) = swarm.guest(1, "blue", "three").expect("a new container");
    await_reply(&three, back, AGREED).expect("a reply");
}

#[test]
fn a_node_that_leaves_is_forgotten() {
    let swarm = Swarm::start(&["a", "b"], 1).expect("a swarm");
    swarm.network("blue", &[]).expect("a network");
    let (one, _) = swarm.guest(0, "blue", "one").expect("a container");
    let (two, eth0) = swarm.guest(1, "blue", "two").expect("a container");
    let to = eth0.need_v4().expect("an address").into();
    await_reply(&one, to, AGREED).expect("a reply");
    two.detach(&swarm[1], "blue").expect("detach");

    let left = swarm[1].overlay(&["swarm", "leave"]).expect("swarm leave");
    assert_eq!(left.trim(), "Node left the swarm.");
    interrupt::eventually(AGREED, "it is listed as down", || {
        swarm[0]
            .overlay(&["node", "ls"])
            .is_ok_and(|listing| listing.contains("Down"))
    });
    swarm[0].overlay(&["node", "rm", "b"]).expect("node rm");
    let listing = swarm[0].overlay(&["node", "ls"]).expect("node ls");
    assert_eq!(listing.lines().count(), 2, "{listing}");
    assert!(!ping(one.namespace(), to, 1).expect("a ping").is_complete());

    swarm.join(1, Role::Worker).expect("it may come again");
    swarm.await_members(2).expect("members");
    let again = two.attach(&swarm[1], "blue", &[]).expect("attach");
    let to = again.need_v4().expect("an address").into();
    await_reply(&one, to, AGREED).expect("a reply");
}

#[test]
fn a_node_leaves_although_its_containers_end_meanwhile() {
    let swarm = Swarm::start(&["a", "b"], 1).expect("a swarm");
    swarm.network("blue", &[]).expect("a network");
    let names: Vec<String> = (0..24).map(|number| format!("c{number}")).collect();
    let guests = names.iter().map(|name| swarm.guest(1, "blue", name));
    let _guests = guests.collect::<Result<Vec<_>, _>>().expect("containers");
    let interfaces = || {
        let read = || fs::read_to_string("/proc/thread-self/net/dev");
        let listed = swarm[1].namespace().run(read).expect("a namespace");
        listed.expect("interfaces").lines().count()
    };
    let before = interfaces();

    let left = thread::scope(|scope| {
        let leaving = scope.spawn(|| swarm[1].overlay(&["swarm", "leave"]));
        while interfaces() == before && !leaving.is_finished() {}
        let mut detach = vec!["detach", "--force"];
        detach.extend(names.iter().map(String::as_str));
        // Some are gone already.
        drop(swarm[1].overlay(&detach));
        leaving.join().expect("no panic")
    });

    left.expect("swarm leave");
    assert!(swarm[1].namespace().ip(&["link show ovl-vxlan"]).is_err());
}

#[test]
fn a_node_that_has_not_heard_that_it_is_out_leaves_without_force() {
    let mut swarm = Swarm::start(&["a", "b", "c", "w"], 3).expect("a swarm");
    for (place, name) in [(3, "w"), (2, "c")] {
        swarm.host_mut(place).kill_agent().expect("a kill");
        eventually(|| overlay(&swarm[0], &["node", "demote", name]));
        eventually(|| overlay(&swarm[0], &["node", "rm", "--force", name]));
        swarm.host_mut(place).start_agent().expect("a start");

        overlay(&swarm[place], &["swarm", "leave"]).expect(name);

        swarm.join(place, Role::Worker).expect("a new node");
    }
}

#[test]
fn a_node_that_cannot_resume_keeps_its_data_until_it_leaves_by_force_with_its_endpoints() {
    let mut swarm = Swarm::start(&["a", "b"], 1).expect("a swarm");
    swarm.network("blue", &[]).expect("a network");
    let (guest, _) = swarm.guest(1, "blue", "one").expect("a container");
    let has_interface = || guest.namespace().ip(&["link show eth0"]).is_ok();
    let certificate = swarm[1].data_dir().join("swarm/certificates/node.pem");
    swarm.host_mut(1).stop_agent().expect("a stop");
    fs::write(&certificate, "damaged").expect("a file");
    swarm.host_mut(1).start_agent().expect("a start");

    let made = swarm[1].overlay(&["swarm", "init"]);
    for refused in [made, swarm.join(1, Role::Worker)] {
        let refusal = format!("{:#}", refused.expect_err("a refusal"));
        assert!(refusal.contains("already part of a swarm"), "{refusal}");
    }
    assert_eq!(fs::read(&certificate).expect("a file"), b"damaged");
    assert!(has_interface());

    let left = swarm[1].overlay(&["swarm", "leave", "--force"]);

    left.expect("swarm leave");
    assert!(!has_interface());
    assert!(swarm[1].namespace().ip(&["link show ovl-vxlan"]).is_err());
    let forgotten = swarm[0].overlay(&["node", "rm", "--force", "b"]);
    forgotten.expect("node rm");
    swarm.join(1, Role::Worker).expect("it may come again");
    let listed = swarm[1].overlay_json(&["endpoint", "ls"]);
    assert_eq!(listed.expect("endpoints"), Value::Array(Vec::new()));
}

#[test]
fn a_removed_node_is_shut_out() {
    let swarm = Swarm::start(&["a", "b"], 1).expect("a swarm");

    let busy = swarm[0]
        .overlay(&["node", "rm", "b"])
        .expect_err("it is up");
    assert!(format!("{busy:#}").contains("--force"), "{busy:#}");
    swarm[0]
        .overlay(&["node", "rm", "--force", "b"])
        .expect("node rm");
    interrupt::eventually(AGREED, "its gossip is not heard", || {
        let status = swarm[0].status();
        status.is_ok_and(|status| status["cluster"]["gossip"]["alive"] == 0)
    });
}

#[test]
fn a_lease_is_on_disk_before_its_first_endpoint_is_attached() {
    let swarm = Swarm::start(&["a", "b"], 1).expect("a swarm");
    let disk = Disk::new(&swarm[1].data_dir());
    for number in 0..8 {
        let name = format!("n{number}");
        swarm.network(&name, &[]).expect("a network");

        let _guest = swarm.guest(1, &name, &name).expect("a container");

        let view = disk.view().expect("a view");
        let mut networks = view.leases.iter().map(|lease| u32::from(lease.vni));
        assert!(networks.any(|vni| vni == 4097 + number), "{name}");
    }
}

#[test]
fn a_service_is_on_disk_before_its_first_task_is_attached() {
    let swarm = Swarm::start(&["a"], 1).expect("a swarm");
    swarm.network("blue", &[]).expect("a network");
    // With it the node has a lease, whose arrival would save the services, too.
    let _guest = swarm.guest(0, "blue", "client").expect("a container");
    let disk = Disk::new(&swarm[0].data_dir());
    for number in 0..8 {
        let name = format!("web-{number}");
        let task = Container::new(swarm.session(), &name).expect("a container");
        for name in [&format!("other-{number}"), &name] {
            let create = ["service", "create", "--network", "blue", "--name", name];
            swarm[0].overlay(&create).expect("a service");
        }

        task.attach(&swarm[0], "blue", &["--service", &name])
            .expect("a task");

        let view = disk.view().expect("a view");
        assert!(view.services.values().any(|it| it.name == name), "{name}");
    }
}

#[test]
fn every_manager_lists_the_version_of_every_node() {
    let mut swarm = Swarm::start(&["a", "b", "c", "v", "w"], 3).expect("a swarm");
    for place in 0..3 {
        // It forgets who has called it, and its nodes turn to the other managers.
        swarm.host_mut(place).restart_agent().expect("a restart");

        for manager in &swarm.hosts()[..3] {
            eventually(|| {
                let listed = overlay(manager, &["node", "ls"])?;
                let versions = listed.matches(env!("CARGO_PKG_VERSION")).count();
                (versions == 5).then_some(()).ok_or(listed)
            });
        }
    }
}

/// The agent keeps its predecessor's tasks for ten seconds if it hears nothing of them. So this would see them, unless the machine is
/// very slow.
#[test]
fn a_restarted_agent_uses_no_task_that_has_ended() {
    let mut swarm = Swarm::start(&["a", "b"], 1).expect("a swarm");
    swarm.network("blue", &[]).expect("a network");
    let (client, _) = swarm.guest(1, "blue", "client").expect("a container");
    let [(replaced, old), (emptied, last)] = ["replaced", "emptied"].map(|name| {
        let mut service = Service::create(&swarm, name, &["--network=blue"]).expect("a service");
        service.start_task(0).expect("a task");
        let target = service.asked_by(&client, 1, "blue").expect("a virtual IP");
        await_service(&target).expect("an answer");
        (target, service.into_tasks())
    });

    swarm.host_mut(1).stop_agent().expect("a stop");
    for task in old.iter().chain(&last) {
        swarm[0].overlay(&["detach", task.name()]).expect("detach");
    }
    let (new, _) = swarm
        .guest_with(0, "blue", "new", &["--service=replaced"])
        .expect("a task");
    let _server = new.namespace().listen(("0.0.0.0", PORT)).expect("a server");
    swarm.host_mut(1).start_agent().expect("a start");

    let connect = |to| client.namespace().connect(to, Duration::from_secs(3));
    interrupt::eventually(AGREED, "the new task is unknown", || {
        connect(replaced.to).is_ok()
    });
    for _ in 0..20 {
        connect(replaced.to).expect("the new task");
    }
    assert_eq!(
        emptied.request().expect("a request").outcome,
        Outcome::Refused
    );
}
