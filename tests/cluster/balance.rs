//! Fixed virtual IPs, and the tasks that clients get with `--balance`.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use overlay_tests::{
    Container, Namespace, Service, Swarm, Wiring, interrupt,
    service::{PORT, UdpTask, published, refusal},
    swarm::AGREED,
    traffic::{RequestKind, Target},
    words,
};

/// The host outside of the swarm.
const OUTSIDE: usize = 3;

/// Three nodes and a host beside them, with these lines of configuration.
fn swarm(lines: &str) -> Swarm {
    let swarm =
        Swarm::with(Wiring::default(), &["a", "b", "c", "x"], OUTSIDE, lines).expect("a swarm");
    let addresses = ["--subnet=10.9.0.0/24", "--ip-range=10.9.0.128/25"];
    swarm.network("blue", &addresses).expect("a network");
    swarm
}

/// The service `web` at 10.9.0.80 and port 8080.
fn web<'s>(swarm: &'s Swarm, option: &str) -> Service<'s> {
    let options = [
        "--network=blue",
        "--vip=10.9.0.80",
        "--publish=8080:80/udp",
        option,
    ];
    Service::create(swarm, "web", &options).expect("a service")
}

fn vip(last: u8) -> SocketAddr {
    (Ipv4Addr::new(10, 9, 0, last), PORT).into()
}

fn task(swarm: &Swarm, place: usize, name: &str) -> UdpTask {
    UdpTask::start(swarm, place, "blue", "web", name).expect("a task")
}

fn client(swarm: &Swarm, place: usize, name: &str) -> Container {
    swarm.guest(place, "blue", name).expect("a client").0
}

/// The tasks that answer many flows; none if a flow is not answered.
fn answering(from: &Namespace, to: SocketAddr) -> BTreeSet<String> {
    let target = Target {
        timeout: overlay_tests::traffic::sockets::TIMEOUT,
        ..Target::udp(from, to, RequestKind::Udp)
    };
    if !target.request().expect("a request").is_answered() {
        return BTreeSet::new();
    }
    let record = target.request_many(60).expect("requests");
    let is_complete = record.failures().next().is_none();
    let names = record.answers().into_keys().filter(|_| is_complete);
    names.map(str::to_owned).collect()
}

#[track_caller]
fn await_tasks(from: &Namespace, to: SocketAddr, expected: &[&str]) {
    let mut names = BTreeSet::new();
    let is_so = interrupt::wait_until(AGREED, || {
        names = answering(from, to);
        names.iter().eq(expected)
    });
    assert!(
        is_so.expect("no interruption"),
        "{to}: {names:?}, not {expected:?}"
    );
}

#[track_caller]
fn only_task(from: &Namespace, to: SocketAddr) -> String {
    let mut names = answering(from, to);
    assert_eq!(names.len(), 1, "{to}: {names:?}");
    names.pop_first().expect("a task")
}

/// Waits until every node explains its published port with these words.
fn await_explained(swarm: &Swarm, words: &str) {
    let client = swarm[OUTSIDE].machine().address().to_string();
    for host in &swarm.hosts()[..OUTSIDE] {
        let port = format!("{}/udp", published(host, 8080));
        let mut text = String::new();
        let is_so = interrupt::wait_until(AGREED, || {
            text = host
                .overlay(&["explain", &client, &port])
                .unwrap_or_default();
            text.contains(words)
        });
        assert!(is_so.expect("no interruption"), "{text}");
    }
}

#[test]
fn a_service_answers_at_its_fixed_vip_and_moves_to_another() {
    let swarm = swarm("");
    let service = web(&swarm, "--drain=0s");
    let _task = task(&swarm, 1, "one");
    let client = client(&swarm, 2, "client");
    let from = client.namespace();

    await_tasks(from, vip(80), &["one"]);
    assert_eq!(service.vips(2, "blue").expect("its name"), [vip(80).ip()]);
    let second = words("service create --name=db --network=blue --vip=10.9.0.80");
    let refused = refusal(&swarm[0], &second).expect("refused");
    assert!(
        refused.contains("is the virtual IP of service web"),
        "{refused}"
    );

    service.update(&["--vip=10.9.0.81"]).expect("an update");
    await_tasks(from, vip(81), &["one"]);
    await_tasks(from, vip(80), &[]);
    swarm[0].overlay(&second).expect("the address is free");
    let inspected = swarm[0].overlay_json(&["service", "inspect", "web"]);
    assert_eq!(
        inspected.expect("inspect")[0]["spec"]["options"]["vip"],
        "10.9.0.81"
    );

    let of_docker = "--label-add=overlay.docker.addresses=10.9.0.5";
    service.update(&[of_docker]).expect("an update");
    await_tasks(from, vip(5), &["one"]);
    await_tasks(from, vip(81), &["one"]);
}

#[test]
fn with_balance_local_a_node_uses_its_own_tasks_while_it_has_any() {
    let swarm = swarm("");
    let service = web(&swarm, "--balance=local");
    let tasks = [(0, "a1"), (1, "b1"), (1, "b2")].map(|(place, name)| task(&swarm, place, name));
    let clients = [0, 1, 2].map(|place| client(&swarm, place, &format!("client{place}")));
    let expect = |place: usize, names: &[&str]| {
        await_tasks(clients[place].namespace(), vip(80), names);
        await_tasks(
            swarm[OUTSIDE].namespace(),
            published(&swarm[place], 8080),
            names,
        );
    };

    expect(2, &["a1", "b1", "b2"]);
    expect(0, &["a1"]);
    expect(1, &["b1", "b2"]);
    let explained = swarm[1]
        .overlay(&["explain", "client1", "web"])
        .expect("explain");
    let mut lines = explained.lines();
    assert!(
        lines.any(|line| line.contains("load balanced to") && line.contains("on this node")),
        "{explained}"
    );

    service.update(&["--balance=default"]).expect("an update");
    expect(0, &["a1", "b1", "b2"]);
    service.update(&["--balance=local"]).expect("an update");
    expect(0, &["a1"]);
    tasks[0]
        .container
        .detach_at_once(&swarm[0], "blue")
        .expect("detached");
    expect(0, &["b1", "b2"]);
}

/// Tasks on every node, which all nodes know before they begin to keep clients with them.
fn keep_clients(swarm: &Swarm) -> [UdpTask; 3] {
    let service = web(swarm, "--drain=0s");
    let tasks = [(0, "a1"), (1, "b1"), (2, "c1")].map(|(place, name)| task(swarm, place, name));
    for host in &swarm.hosts()[..OUTSIDE] {
        await_tasks(
            swarm[OUTSIDE].namespace(),
            published(host, 8080),
            &["a1", "b1", "c1"],
        );
    }
    service.update(&["--balance=client"]).expect("an update");
    await_explained(swarm, "each client address stays with one task");
    tasks
}

#[test]
fn with_balance_client_an_address_has_one_task_at_every_node() {
    let swarm = swarm("");
    let _tasks = keep_clients(&swarm);

    for (place, host) in swarm.hosts().iter().enumerate() {
        let nodes = swarm.hosts()[..OUTSIDE].iter();
        let loopback = (place != OUTSIDE).then_some((Ipv4Addr::LOCALHOST, 8080).into());
        let entries = nodes.map(|node| published(node, 8080)).chain(loopback);
        let names: BTreeSet<String> = entries.map(|to| only_task(host.namespace(), to)).collect();
        assert_eq!(names.len(), 1, "from {}: {names:?}", host.name());
    }

    let mut chosen = BTreeSet::new();
    for last in 10..18 {
        let address = IpAddr::from([10, 9, 0, last]).to_string();
        let container = Container::new(swarm.session(), &format!("client{last}"));
        let container = container.expect("a container");
        let names = [0, 1].map(|place| {
            let host = &swarm[place];
            container
                .attach(host, "blue", &["--ip", &address])
                .expect("attached");
            // The task's node must have heard where the address is now.
            let target = Target::udp(container.namespace(), vip(80), RequestKind::Udp);
            target.await_answer(AGREED).expect("an answer");
            let name = only_task(container.namespace(), vip(80));
            container.detach(host, "blue").expect("detached");
            name
        });
        assert_eq!(names[0], names[1], "{address}");
        chosen.extend(names);
    }
    assert!(chosen.len() > 1, "{chosen:?}");
}

#[test]
fn with_balance_client_and_only_sockets_balanced_a_container_has_one_task() {
    let swarm = swarm("services:\n  packet_lb: false\n");
    let _tasks = keep_clients(&swarm);
    let client = client(&swarm, 0, "client");

    let target = Target::udp(client.namespace(), vip(80), RequestKind::Udp);
    target.await_answer(AGREED).expect("an answer");

    only_task(client.namespace(), vip(80));
}
