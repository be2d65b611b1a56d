//! Tasks of a service in every host's maps, while tasks start and are killed, and hosts fail.

use std::{
    collections::BTreeSet,
    fs,
    net::IpAddr,
    time::{Duration, Instant},
};

use nix::sys::signal::Signal;
use overlay_tests::{
    Container, Host, Service, Swarm, interrupt,
    process::{self, Daemon},
    service,
    swarm::AGREED,
    words,
};

use crate::maps::{Maps, VipBackends};

/// A task: a command in its own network namespace.
struct Task {
    run: Daemon,
    address: IpAddr,
}

impl Task {
    fn start(swarm: &Swarm, place: usize, name: &str) -> Self {
        let host = &swarm[place];
        let mut command = host.cli(&words("run --network blue --service web --name"));
        command.args([name, "--", "sleep", "1000"]);
        let log = swarm.session().directory().join(format!("{name}.log"));
        let run = Daemon::start(name, &mut command, &log).expect("a task");
        let mut address = None;
        let is_there = interrupt::wait_until(AGREED, || {
            address = address_of(host, name);
            address.is_some() && command_of(&run).is_some()
        });
        assert!(is_there.expect("no interruption"), "{}", run.log_tail(20));
        let address = address.expect("an address");
        Self { run, address }
    }

    /// Kills the command, as the kernel does when memory is short.
    fn kill(&self) {
        let command = command_of(&self.run).expect("a command");
        process::signal(command, Signal::SIGKILL).expect("a kill");
    }
}

/// The process of a task's command. `overlay run` has another child, which guards it.
fn command_of(run: &Daemon) -> Option<u32> {
    process::children(run.pid()).into_iter().find(|child| {
        fs::read_to_string(format!("/proc/{child}/comm")).is_ok_and(|name| name.trim() == "sleep")
    })
}

fn address_of(host: &Host, name: &str) -> Option<IpAddr> {
    let endpoints = host.overlay_json(&["endpoint", "ls"]).ok()?;
    let mut all = endpoints.as_array()?.iter();
    let found = all.find(|endpoint| endpoint["name"] == name)?;
    let address = found["ipv4"].as_str()?;
    address.split('/').next()?.parse().ok()
}

/// Three hosts with a service `web` on the network `blue`, which is on all of them.
fn world() -> (Swarm, Vec<Container>, IpAddr, Vec<Maps>) {
    let swarm = Swarm::start(&["a", "b", "c"], 1).expect("a swarm");
    swarm
        .network("blue", &["--subnet", "10.9.0.0/24"])
        .expect("a network");
    let client = |place| swarm.guest(place, "blue", &format!("client{place}"));
    let clients = (0..3)
        .map(|place| client(place).expect("a container").0)
        .collect();
    let web = Service::create(&swarm, "web", &["--network=blue", "--drain=3s"]).expect("a service");
    let vip = web.vip(0, "blue").expect("a virtual IP").ip();
    let maps: Vec<Maps> = swarm
        .hosts()
        .iter()
        .map(|host| Maps::of(host).expect("maps"))
        .collect();
    (swarm, clients, vip, maps)
}

/// Waits until a condition holds on every host; returns how long that took.
fn await_all(
    maps: &[Maps],
    vip: IpAddr,
    limit: Duration,
    is_so: impl Fn(&VipBackends) -> bool,
) -> Duration {
    let begun = Instant::now();
    let mut latest = Vec::new();
    while begun.elapsed() < limit {
        latest = maps
            .iter()
            .map(|maps| maps.backends_of(vip).expect("readable maps"))
            .collect();
        if latest
            .iter()
            .all(|backends| backends.as_ref().is_some_and(&is_so))
        {
            return begun.elapsed();
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    panic!("not within {limit:?}: {latest:?}");
}

fn open_at(addresses: &[IpAddr]) -> impl Fn(&VipBackends) -> bool {
    let wanted: BTreeSet<IpAddr> = addresses.iter().copied().collect();
    move |backends| {
        backends.open == wanted
            && backends.backends.keys().copied().collect::<BTreeSet<_>>() == wanted
    }
}

fn say(what: &str, took: Duration) {
    let line = format!("{what}: {took:?}\n");
    std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes()).expect("stderr");
}

#[test]
fn timed_a_killed_task_is_out_of_all_maps_at_once() {
    let (swarm, _clients, vip, maps) = world();
    let one = Task::start(&swarm, 0, "one");
    let two = Task::start(&swarm, 1, "two");
    await_all(&maps, vip, AGREED, open_at(&[one.address, two.address]));

    for (number, (survivor, place)) in [(&two, 0), (&two, 2)].into_iter().enumerate() {
        let victim = if number == 0 {
            one.kill();
            one.address
        } else {
            let three = Task::start(&swarm, place, "three");
            await_all(&maps, vip, AGREED, open_at(&[three.address, two.address]));
            three.kill();
            three.address
        };
        let took = await_all(&maps, vip, AGREED, |backends| {
            !backends.open.contains(&victim) && !backends.backends.contains_key(&victim)
        });
        say("a killed task is gone everywhere", took);
        assert!(took < Duration::from_millis(200), "{took:?}");
        await_all(&maps, vip, AGREED, open_at(&[survivor.address]));
    }
}

#[test]
fn timed_the_tasks_of_a_killed_node_get_no_new_flows_within_two_seconds() {
    let (mut swarm, _clients, vip, maps) = world();
    let one = Task::start(&swarm, 0, "one");
    let two = Task::start(&swarm, 2, "two");
    await_all(&maps, vip, AGREED, open_at(&[one.address, two.address]));
    interrupt::pause(Duration::from_secs(2)).expect("no interruption");

    service::cut_off(&swarm, 2).expect("a switch");
    swarm.host_mut(2).kill_agent().expect("a kill");

    let begun = Instant::now();
    await_all(&maps[..2], vip, AGREED, |backends| {
        !backends.open.contains(&two.address)
    });
    let closed = begun.elapsed();
    await_all(&maps[..2], vip, AGREED, |backends| {
        !backends.backends.contains_key(&two.address)
    });
    let gone = begun.elapsed();
    say("a killed node gets no new flows", closed);
    say("its task is gone", gone);
    assert!(closed < Duration::from_secs(2), "{closed:?}");
    // Open connections wait 15 s for a node that may only be pausing.
    assert!((15..18).contains(&gone.as_secs()), "{gone:?}");

    service::bring_back(&swarm, 2).expect("a switch");
    swarm.host_mut(2).start_agent().expect("a start");
    await_all(
        &maps[..2],
        vip,
        AGREED,
        open_at(&[one.address, two.address]),
    );
}

#[test]
fn a_restarted_agent_forgets_no_task_and_renumbers_none() {
    let (mut swarm, _clients, vip, maps) = world();
    let one = Task::start(&swarm, 0, "one");
    let two = Task::start(&swarm, 1, "two");
    await_all(&maps, vip, AGREED, open_at(&[one.address, two.address]));
    let before = maps[0].backends_of(vip).expect("maps");

    swarm.host_mut(0).kill_agent().expect("a kill");
    swarm.host_mut(0).start_agent().expect("a start");
    let until = Instant::now() + Duration::from_secs(12);
    while Instant::now() < until {
        assert_eq!(maps[0].backends_of(vip).expect("maps"), before);
        std::thread::sleep(Duration::from_millis(5));
    }

    drop((one, two));
}

#[test]
fn a_detached_task_drains_first() {
    drain();
}

#[test]
fn timed_a_detached_task_is_closed_within_two_seconds() {
    let closed = drain();
    assert!(closed < Duration::from_secs(2), "{closed:?}");
}

/// Returns after what time no node gave the task new flows.
fn drain() -> Duration {
    let (swarm, _clients, vip, maps) = world();
    let one = Task::start(&swarm, 0, "one");
    let (served, eth0) = swarm
        .guest_with(1, "blue", "two", &["--service=web"])
        .expect("a task");
    let two: IpAddr = eth0.need_v4().expect("an address").into();
    await_all(&maps, vip, AGREED, open_at(&[one.address, two]));
    // A UDP socket may have flows, so the task must drain.
    let _socket = served
        .namespace()
        .udp("0.0.0.0:53", AGREED)
        .expect("a socket");

    let begun = Instant::now();
    let closed = std::thread::scope(|scope| {
        let detaching = scope.spawn(|| served.detach(&swarm[1], "blue"));
        await_all(&maps, vip, AGREED, |backends| {
            !backends.open.contains(&two) && backends.backends.contains_key(&two)
        });
        let closed = begun.elapsed();
        detaching.join().expect("a thread").expect("detach");
        closed
    });

    assert!(
        begun.elapsed() >= Duration::from_secs(3),
        "{:?}",
        begun.elapsed()
    );
    await_all(&maps, vip, AGREED, open_at(&[one.address]));
    closed
}

#[test]
fn a_task_that_ends_drains_no_task_of_the_same_name() {
    let swarm = Swarm::start(&["a"], 1).expect("a swarm");
    let host = &swarm[0];
    let [mut shop, _blog] = [("shop", "front"), ("blog", "back")].map(|(service, network)| {
        swarm.network(network, &[]).expect("a network");
        let created = host.overlay(&["service", "create", "--name", service, "--network", network]);
        created.expect("a service");
        let mut run = host.cli(&words(&format!(
            "run --service {service} --name web -- sleep 1000"
        )));
        let log = swarm.session().directory().join(format!("{service}.log"));
        let run = Daemon::start(service, &mut run, &log).expect("a task");
        let runs = interrupt::wait_until(AGREED, || command_of(&run).is_some());
        assert!(runs.expect("no interruption"), "{}", run.log_tail(20));
        run
    });

    shop.stop().expect("an end");

    let tasks = host.overlay(&["service", "ps", "blog"]).expect("its tasks");
    assert!(tasks.contains("Running"), "{tasks}");
}
