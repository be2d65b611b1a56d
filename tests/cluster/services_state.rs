//! Services in the managers' state, and tasks that follow them. Packets are tested elsewhere.

use std::time::Duration;

use overlay_tests::{
    Container, Swarm, eventually, interrupt, link,
    swarm::{AGREED, text},
    words,
};
use serde_json::Value;

use crate::refusals::refused;

/// Runs a command line on the first host.
#[track_caller]
fn manage(swarm: &Swarm, line: &str) -> String {
    swarm[0].overlay(&words(line)).expect(line)
}

fn inspect(swarm: &Swarm, place: usize, service: &str) -> Value {
    let inspected = swarm[place].overlay_json(&["service", "inspect", service]);
    inspected.expect("service inspect")[0].clone()
}

/// Attaches a container to every network of a service.
fn task(swarm: &Swarm, place: usize, service: &str, name: &str) -> Container {
    let container = Container::new(swarm.session(), name).expect("a container");
    let line = format!("{} --service {service}", container.attach_as(name));
    swarm[place].overlay(&words(&line)).expect("attach");
    container
}

/// How many interfaces a container has, without its loopback.
fn interfaces(container: &Container) -> usize {
    let links = link::list(container.namespace()).expect("links");
    links.iter().filter(|link| link.name != "lo").count()
}

fn await_interfaces(container: &Container, count: usize) {
    let agreed = interrupt::wait_until(AGREED, || interfaces(container) == count);
    assert!(
        agreed.expect("no interruption"),
        "{} has {} interfaces, not {count}",
        container.name(),
        interfaces(container)
    );
}

#[test]
fn a_port_of_mode_host_belongs_to_one_service_on_each_node() {
    let swarm = Swarm::start(&["a", "b"], 1).expect("a swarm");
    swarm.network("blue", &[]).expect("a network");
    for name in ["old", "new"] {
        let port = "published=8080,target=80,mode=host";
        manage(
            &swarm,
            &format!("service create --name {name} --network blue -p {port}"),
        );
    }
    let first = task(&swarm, 0, "old", "first");

    let run = "run --service new -- true";
    let message = "port 8080/tcp of this node is in use by task first of service old";
    refused(&swarm[0], &[(run, message)]);

    swarm[1]
        .overlay(&words(run))
        .expect("a task on another node");
    first.detach_at_once(&swarm[0], "blue").expect("detached");
    manage(&swarm, run);
}

#[test]
fn the_ingress_network_is_there_and_nobody_s_to_join() {
    let swarm = Swarm::start(&["a", "b"], 1).expect("a swarm");

    for place in [0, 1] {
        let listed = swarm[place].overlay_json(&["network", "ls"]);
        let listed = listed.expect("network ls");
        assert_eq!(listed[0]["name"], "ingress");
        assert_eq!(listed[0]["vni"], 4096);
        assert_eq!(listed[0]["subnets"][0], "10.0.0.0/24");
    }
    let container = Container::new(swarm.session(), "x").expect("a container");
    let attach = format!("{} --network ingress", container.attach_as("x"));
    refused(
        &swarm[0],
        &[(&attach, "network ingress not manually attachable")],
    );
    swarm.network("mine", &[]).expect("a network");
    let mine = swarm[0].overlay_json(&["network", "inspect", "mine"]);
    assert_eq!(mine.expect("inspect")[0]["subnets"][0], "10.0.1.0/24");

    let publish = "service create --name web --publish 8080:80";
    manage(&swarm, publish);
    let message = "ingress network cannot be removed because service web depends on it";
    refused(&swarm[0], &[("network rm --force ingress", message)]);
    refused(&swarm[0], &[("network rm ingress", "--force")]);
    manage(&swarm, "service rm web");
    manage(&swarm, "network rm --force ingress");
    refused(&swarm[0], &[(publish, "no ingress network is present")]);
    manage(&swarm, "network create --ingress --subnet 10.7.0.0/24 mesh");
    manage(&swarm, publish);
}

#[test]
fn services_are_made_changed_and_removed() {
    let swarm = Swarm::start(&["a", "b"], 1).expect("a swarm");
    manage(&swarm, "network create --subnet 10.9.0.0/24 front");
    manage(&swarm, "network create --subnet 10.8.0.0/24 back");
    let create = "service create --name web --network front --publish 8080:80 --publish 81 \
                  --label tier=front --drain 5s --health-tcp 80";
    let id = manage(&swarm, create);

    let web = inspect(&swarm, 0, "web");
    assert_eq!(text(&web, &["id"]).expect("an id"), id.trim());
    let vip = web["endpoint"]["virtual_ips"][0]["addr"].clone();
    assert!(
        vip.as_str().is_some_and(|vip| vip.starts_with("10.9.0.")),
        "{web}"
    );
    let ports = web["endpoint"]["ports"].as_array().expect("ports");
    assert_eq!(ports.len(), 2);
    assert!(
        ports.iter().any(|port| port["published_port"] == 30_000),
        "{web}"
    );
    let listing = swarm[0].overlay(&["service", "ls"]).expect("service ls");
    assert!(listing.contains("*:8080->80/tcp"), "{listing}");

    let (address, _) = vip
        .as_str()
        .and_then(|vip| vip.split_once('/'))
        .expect("a VIP");
    let in_use = format!("{address} is the virtual IP of service web");
    let container = Container::new(swarm.session(), "x").expect("a container");
    let attach = container.attach_as("x");
    let attach = format!("{attach} --network front --service web --ip {address}");
    refused(&swarm[0], &[(&attach, &in_use)]);
    let other = "service create --name other --network";
    for (options, message) in [
        (
            "front --publish 8080:80",
            "port '8080/tcp' is already in use by service 'web'",
        ),
        ("nothing", "nothing"),
    ] {
        refused(&swarm[0], &[(&format!("{other} {options}"), message)]);
    }
    let dotted = "service create --name a.b --network front";
    refused(
        &swarm[0],
        &[(dotted, "name must be valid as a DNS name component")],
    );
    refused(&swarm[0], &[("network rm front", "in use by service web")]);
    for line in [&format!("{other} front"), "service ls"] {
        refused(&swarm[1], &[(line, "not a swarm manager")]);
    }

    let update = "service update --network-add back --network-rm front --publish-rm 81 \
                  --publish-add 9090:90 --label-rm tier --no-healthcheck web";
    manage(&swarm, update);
    let web = inspect(&swarm, 0, "web");
    assert_eq!(web["spec"]["networks"][0]["name"], "back", "{web}");
    assert_eq!(web["spec"]["networks"].as_array().map(Vec::len), Some(1));
    assert_eq!(web["spec"]["labels"], serde_json::json!({}));
    assert_eq!(web["spec"]["health"], Value::Null);
    assert_eq!(web["version"]["index"], 2);
    manage(&swarm, "network rm front");
    manage(&swarm, "service rm web");
    refused(
        &swarm[0],
        &[("service inspect web", "service web not found")],
    );
}

#[test]
fn tasks_go_where_their_service_goes_and_end_with_it() {
    let swarm = Swarm::start(&["a", "b"], 1).expect("a swarm");
    manage(&swarm, "network create front");
    manage(&swarm, "network create back");
    manage(&swarm, "service create --name web --network front");
    let index = |place: usize| swarm[place].status().expect("a status")["cluster"]["index"].clone();
    eventually(AGREED, "the worker hears of it", || index(0) == index(1));

    let tasks = [
        task(&swarm, 0, "web", "web-1"),
        task(&swarm, 1, "web", "web-2"),
    ];
    let attached = tasks.iter().map(interfaces);
    assert_eq!(attached.collect::<Vec<_>>(), [1, 1]);
    eventually(AGREED, "two tasks are counted", || {
        let listing = swarm[0].overlay(&["service", "ls"]);
        listing.is_ok_and(|listing| listing.contains("2/2"))
    });
    let listing = manage(&swarm, "service ps web");
    assert!(
        listing.contains("web-1") && listing.contains("web-2"),
        "{listing}"
    );
    let verbose = ["network", "inspect", "--verbose", "front"];
    let inspected = swarm[0].overlay_json(&verbose).expect("network inspect");
    let web = &inspected[0]["services"]["web"];
    assert_eq!(
        web["tasks"].as_array().map(Vec::len),
        Some(2),
        "{inspected}"
    );

    // The manager asks the worker why its task is unhealthy.
    manage(
        &swarm,
        "service update --health-tcp 81 --health-interval 200ms web",
    );
    eventually(AGREED, "both tasks have a reason", || {
        manage(&swarm, "--format json service ps web")
            .matches("health check")
            .count()
            == 2
    });
    manage(&swarm, "service update --no-healthcheck web");

    // A new task may not have joined all of its networks yet.
    interrupt::pause(Duration::from_secs(5)).expect("no interruption");
    manage(&swarm, "service update --network-add back web");
    for task in &tasks {
        await_interfaces(task, 2);
    }
    manage(&swarm, "service update --network-rm front web");
    for task in &tasks {
        await_interfaces(task, 1);
    }
    // The interface goes before its endpoint does.
    eventually(AGREED, "it left the network", || {
        let listing = swarm[1].overlay(&["endpoint", "ls"]);
        listing.is_ok_and(|listing| listing.contains("back") && !listing.contains("front"))
    });
    manage(&swarm, "service rm web");
    for task in &tasks {
        await_interfaces(task, 0);
    }
}

#[test]
fn services_outlive_all_managers() {
    let mut swarm = Swarm::start(&["a", "b", "c"], 3).expect("a swarm");
    manage(&swarm, "service create --name web --publish 8080:80");
    let before = inspect(&swarm, 0, "web");

    for place in 0..3 {
        swarm.host_mut(place).kill_agent().expect("a kill");
    }
    for place in 0..3 {
        swarm.host_mut(place).start_agent().expect("a start");
    }

    let back = interrupt::wait_until(AGREED, || {
        let inspected = swarm[1].overlay_json(&["service", "inspect", "web"]);
        inspected.is_ok_and(|inspected| inspected[0] == before)
    });
    assert!(
        back.expect("no interruption"),
        "{:#}",
        inspect(&swarm, 1, "web")
    );
    eventually(AGREED, "the managers decide again", || {
        let create = ["service", "create", "--name", "next", "--publish", "80"];
        swarm[2].overlay(&create).is_ok()
    });
    let more = "service create --name more --publish 8080:80";
    refused(&swarm[2], &[(more, "already in use by service 'web'")]);
}
