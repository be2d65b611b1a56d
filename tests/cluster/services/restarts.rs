//! Agents that are killed and come back soon, late or never, and a partitioned network: packets still arrive.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use overlay_tests::{
    Host, Service, Swarm, eventually, interrupt,
    process::{self, Daemon},
    service::{BY_PACKETS, await_service, bring_back, cut_off, published, resolve},
    traffic::{Load, Target},
};

use crate::services::{
    idleness::{connect, request},
    scene::{
        BLUE, OUTSIDE, assert_answered, client, from_outside, pause, targets_with_short_timeout,
        three_hosts, three_hosts_with, vip_target, web,
    },
};

/// How long an agent may take to answer again.
const BACK: Duration = Duration::from_secs(20);

/// A host's agent, started a second time. Dropping it stops it.
fn start_again(host: &Host) -> Daemon {
    let mut command = host.agent_command();
    let name = format!("second agent of host {}", host.name());
    let agent = Daemon::start(&name, &mut command, &host.log_file()).expect("an agent");
    let api = host.api();
    let answers = interrupt::wait_until(BACK, || api.get("/status").is_ok());
    assert!(answers.expect("no interruption"), "{}", host.log_tail());
    agent
}

/// Kills the agent and waits for its end. Its parent does not notice the end yet.
fn kill(agent: u32) {
    process::signal(agent, Signal::SIGKILL).expect("a kill");
    eventually(BACK, format!("{agent} does not die"), || {
        let stat = std::fs::read_to_string(format!("/proc/{agent}/stat"));
        let state = stat.unwrap_or_default();
        let state = state.rsplit_once(") ").map_or("", |(_name, rest)| rest);
        let threads = std::fs::read_dir(format!("/proc/{agent}/task"));
        let threads = threads.map_or(0, Iterator::count);
        threads == 0 || threads == 1 && state.starts_with('Z')
    });
}

fn loads(swarm: &Swarm, service: &Service<'_>) -> Vec<(&'static str, Load)> {
    let (client, _) = client(swarm, 0);
    let inside = vip_target(service, &client, 0);
    let outside = from_outside(swarm, 0, 8080);
    let load = |target: &Target| target.load(3, Duration::from_millis(2));
    vec![("VIP", load(&inside)), ("published port", load(&outside))]
}

fn assert_faultless(loads: Vec<(&'static str, Load)>, begun: Instant) {
    for (what, load) in loads {
        let record = load.stop().expect("a record");
        let failures: Vec<_> = record.failures().collect();
        let first = failures.iter().take(8);
        let first: Vec<_> = first
            .map(|one| (one.begun - begun, one.took, &one.outcome))
            .collect();
        assert!(
            failures.is_empty(),
            "{what}: {} of {} failed, the first {first:?}",
            failures.len(),
            record.attempts().len()
        );
        assert!(record.attempts().len() > 100, "{what}: hardly any load");
    }
}

/// Restarts the agent on the node that clients use, then the one on a node with a task only.
fn comes_back(lines: &str) {
    let swarm = three_hosts_with(lines);
    let service = web(&swarm, &["--publish", "8080:80"], &[0, 1, 2]);
    let loads = loads(&swarm, &service);
    let begun = Instant::now();
    pause(Duration::from_secs(1));

    let mut second = Vec::new();
    for place in [0, 1] {
        let killed = Instant::now();
        kill(swarm[place].agent_pid().expect("an agent"));
        second.push(start_again(&swarm[place]));
        let line = format!("agent of {place} was away for {:?}\n", killed.elapsed());
        std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes()).expect("stderr");
        // Until its old state has expired everywhere.
        pause(Duration::from_secs(12));
    }
    kill(second[1].pid());
    second[1] = start_again(&swarm[1]);
    pause(Duration::from_secs(5));

    assert_faultless(loads, begun);
    service.await_running(3).expect("three tasks");
}

#[test]
fn an_agent_that_is_killed_and_comes_back_fails_nothing() {
    comes_back("");
}

#[test]
fn an_agent_that_is_killed_and_comes_back_fails_nothing_packet_by_packet() {
    comes_back(BY_PACKETS);
}

/// The agent is away for so long that all other nodes declare it dead.
fn stays_away(lines: &str) {
    let swarm = three_hosts_with(lines);
    let service = web(&swarm, &["--publish", "8080:80"], &[0, 1, 2]);
    let (client, _) = client(&swarm, 0);
    let inside = vip_target(&service, &client, 0);
    let task = resolve(&swarm[0], BLUE, service.tasks()[1].name()).expect("an address");
    // One client cannot use the same port for the service and for its task at once: it could not tell the replies
    // apart.
    let (second, _) = swarm.guest(0, BLUE, "second").expect("a client");
    let direct = Target::http(second.namespace(), (task[0], 80).into());
    let asked = [0, 1].map(|place| published(&swarm[place], 8080));
    let asked = asked.map(|to| Target::http(swarm[OUTSIDE].namespace(), to));
    let [first, silent] = &asked;
    for target in [&direct, first, silent] {
        await_service(target).expect("an answer");
    }
    let vip = service.vip(0, BLUE).expect("a VIP");
    let mut lasting: Vec<_> = (0..12).map(|_| connect(client.namespace(), vip)).collect();
    let loads = [
        ("VIP", &inside),
        ("the task's address", &direct),
        ("published port", first),
        ("published port of the silent agent's host", silent),
    ];
    let loads = loads.map(|(what, target)| (what, target.load(2, Duration::from_millis(5))));
    let begun = Instant::now();
    pause(Duration::from_secs(1));

    kill(swarm[1].agent_pid().expect("an agent"));
    pause(Duration::from_secs(30));
    lasting.iter_mut().for_each(request);
    let _second = start_again(&swarm[1]);
    pause(Duration::from_secs(12));

    lasting.iter_mut().for_each(request);
    assert_faultless(loads.into(), begun);
    service.await_running(3).expect("three tasks");
}

#[test]
fn an_agent_that_stays_away_fails_nothing() {
    stays_away("");
}

#[test]
fn an_agent_that_stays_away_fails_nothing_packet_by_packet() {
    stays_away(BY_PACKETS);
}

#[test]
fn timed_a_host_that_dies_after_its_agent_is_missed_as_soon_as_any() {
    let swarm = three_hosts();
    let service = web(&swarm, &["--publish", "8080:80"], &[1, 2]);
    let (client, _) = client(&swarm, 0);
    let [inside, _] = targets_with_short_timeout(&swarm, &service, &client);
    for place in [1, 2] {
        kill(swarm[place].agent_pid().expect("an agent"));
    }
    // If no other host is left, new connections go to hosts whose agents are silent.
    pause(Duration::from_secs(15));
    assert_answered(&inside, 2);

    let load = inside.load(4, Duration::from_millis(10));
    pause(Duration::from_secs(1));
    let cut = Instant::now();
    cut_off(&swarm, 2).expect("a cut");
    pause(Duration::from_secs(8));
    let outage = load.stop().expect("a record").outage(cut);

    assert!(outage <= Duration::from_secs(3), "{outage:?}");
}

/// Stops and starts the three agents in every order: afterwards all tasks answer again.
#[test]
fn agents_may_be_stopped_and_started_in_any_order() {
    let mut swarm = three_hosts();
    let tasks = web(&swarm, &["--publish", "8080:80"], &[0, 1, 2]).into_tasks();
    let mut order = Vec::new();
    for one in 0..3 {
        for other in (0..3).filter(|other| *other != one) {
            order.push([one, other, 3 - one - other]);
        }
    }
    for (stops, starts) in order.iter().zip(order.iter().rev()) {
        for place in stops {
            swarm.host_mut(*place).stop_agent().expect("a stop");
        }
        for place in starts {
            swarm.host_mut(*place).start_agent().expect("a start");
        }
        for place in 0..3 {
            let target = Target::http(swarm[OUTSIDE].namespace(), published(&swarm[place], 8080));
            eventually(
                BACK,
                format!("stopped {stops:?}, started {starts:?}, asked {place}"),
                || {
                    let record = target.request_many(30);
                    record.is_ok_and(|record| {
                        record.failures().count() == 0 && record.answers().len() == tasks.len()
                    })
                },
            );
        }
    }
}

#[test]
fn timed_a_network_that_falls_apart_goes_on_in_parts_and_grows_together() {
    let swarm = three_hosts();
    let service = web(&swarm, &["--publish", "8080:80"], &[0, 1, 2]);
    let (client, _) = client(&swarm, 0);
    let [inside, outside] = targets_with_short_timeout(&swarm, &service, &client);

    cut_off(&swarm, 2).expect("a cut");
    pause(Duration::from_secs(5));
    for target in [&inside, &outside] {
        assert_answered(target, 2);
    }
    // The other part of the network works too.
    let (lonely, _) = swarm.guest(2, BLUE, "lonely").expect("a client");
    let isolated = Target {
        from: lonely.namespace().clone(),
        ..inside.clone()
    };
    await_service(&isolated).expect("an answer");
    bring_back(&swarm, 2).expect("a way back");
    for target in [&inside, &outside, &isolated] {
        let whole = interrupt::wait_until(BACK, || {
            let record = target.request_many(60);
            record.is_ok_and(|record| record.failures().count() == 0 && record.answers().len() == 3)
        });
        assert!(
            whole.expect("no interruption"),
            "{} does not reach all",
            target.from.name()
        );
    }
}

/// The agent is killed while a task drains: the command continues with the next agent, and no request fails.
#[test]
fn a_drain_that_loses_its_agent_is_begun_anew() {
    let swarm = three_hosts();
    let mut service = web(
        &swarm,
        &["--publish", "8080:80", "--drain", "2s"],
        &[0, 1, 2],
    );
    let loads = loads(&swarm, &service);
    let begun = Instant::now();
    pause(Duration::from_secs(1));

    process::signal(service.tasks()[1].command(), Signal::SIGTERM).expect("a signal");
    pause(Duration::from_millis(300));
    kill(swarm[1].agent_pid().expect("an agent"));
    let _second = start_again(&swarm[1]);
    service.task_mut(1).await_end().expect("the task's end");
    pause(Duration::from_secs(2));

    assert_faultless(loads, begun);
    service.await_running(2).expect("two tasks");
}
