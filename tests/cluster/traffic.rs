//! The traffic of services, as each node counts it.

use std::{net::TcpListener, thread, time::Duration};

use overlay_tests::{
    Container, Host, Service, Swarm, container::Attached, interrupt, swarm::AGREED,
    traffic::Connection,
};
use serde_json::Value;

const PORT: u16 = 80;
const CONNECTIONS: u64 = 12;

fn service(host: &Host) -> Value {
    let traffic = host.api().get("/traffic").expect("the traffic");
    traffic["services"][0].clone()
}

fn task(swarm: &Swarm, place: usize, name: &str) -> (Container, Attached, TcpListener) {
    let (container, attached) = swarm
        .guest_with(place, "mine", name, &["--service=web"])
        .expect("a task");
    let listener = container.namespace().listen(("0.0.0.0", PORT));
    (container, attached, listener.expect("a listener"))
}

#[test]
fn connections_of_a_service_are_counted_by_task() {
    let swarm = Swarm::start(&["a", "b"], 1).expect("a swarm");
    swarm.network("mine", &[]).expect("a network");
    let web = Service::create(&swarm, "web", &["--network=mine"]).expect("a service");
    let vip = web.vip(0, "mine").expect("a virtual IP");
    let (client, _) = swarm.guest(0, "mine", "client").expect("a client");
    let connect = || client.namespace().connect(vip, AGREED);

    connect().expect_err("no task takes it");
    assert_eq!(service(&swarm[0])["refused"], 1);

    let _tasks = [task(&swarm, 0, "near"), task(&swarm, 1, "far")];
    let has_both =
        || connect().is_ok() && service(&swarm[0])["tasks"].as_array().map(Vec::len) == Some(2);
    let agreed = interrupt::wait_until(AGREED, has_both);
    assert!(agreed.expect("no interruption"), "{}", service(&swarm[0]));
    let before = service(&swarm[0]);
    for _ in 0..CONNECTIONS {
        connect().expect("connected");
    }

    let after = service(&swarm[0]);
    let opened = |value: &Value| value["opened"].as_u64().expect("a number");
    assert_eq!(opened(&after), opened(&before) + CONNECTIONS, "{after}");
    let tasks = after["tasks"].as_array().expect("tasks");
    assert_eq!(tasks.iter().map(opened).sum::<u64>(), opened(&after));
    let described = tasks.iter().map(|task| (&task["name"], &task["node"]));
    let described: Vec<_> = described.collect();
    assert_eq!(
        described,
        [(&"far".into(), &"b".into()), (&"near".into(), &"a".into())]
    );
    assert_eq!(tasks[0]["received"], Value::Null, "another node counts it");
    // SYN, ACK and FIN of each connection at least.
    let received = tasks[1]["received"]["packets"].as_u64();
    assert!(received >= Some(3 * opened(&tasks[1])), "{after}");
}

#[test]
fn connections_of_a_draining_task_have_ended_or_were_cut() {
    let swarm = Swarm::start(&["a"], 1).expect("a swarm");
    swarm.network("mine", &[]).expect("a network");
    Service::create(&swarm, "web", &["--network=mine", "--drain=3s"]).expect("a service");
    let (container, attached, listener) = task(&swarm, 0, "web-1");
    let (client, _) = swarm.guest(0, "mine", "client").expect("a client");
    let to = (attached.need_v4().expect("an address"), PORT);
    let connect = || Connection::open(client.namespace(), to, &listener).expect("connected");
    let (short, _long) = (connect(), connect());

    thread::scope(|scope| {
        let detaching = scope.spawn(|| container.detach(&swarm[0], "mine"));
        thread::sleep(Duration::from_secs(1));
        drop(short);
        detaching.join().expect("a thread").expect("detached");
    });

    let counted = service(&swarm[0]);
    assert_eq!(
        (&counted["drained"], &counted["cut"]),
        (&1.into(), &1.into())
    );
}
