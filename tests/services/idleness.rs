//! Idle flows.

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use aya::maps::{HashMap, Map, MapData};
use overlay_common::flow::{Flow, FlowKey, progress::OPEN};
use overlay_tests::{
    Container, Host, Namespace, interrupt,
    service::{BY_PACKETS, await_service},
    traffic::Target,
};

use crate::scene::{BLUE, client, three_hosts_with, vip_target, web};

/// Load balancers with a usual timeout cut connections that are idle for so long.
const IDLE: Duration = Duration::from_mins(31);

fn pause(time: Duration) {
    interrupt::pause(time).expect("no interruption");
}

/// Sends one request over the connection, which stays open.
pub(crate) fn request(stream: &mut TcpStream) -> std::io::Result<String> {
    stream.write_all(b"GET / HTTP/1.1\r\nHost: service\r\n\r\n")?;
    let mut answer = [0; 2048];
    let length = stream.read(&mut answer)?;
    Ok(String::from_utf8_lossy(&answer[..length]).into_owned())
}

pub(crate) fn connect(from: &Container, to: SocketAddr) -> TcpStream {
    connect_in(from.namespace(), to)
}

/// Connects from a host in the same way.
pub(crate) fn connect_in(from: &Namespace, to: SocketAddr) -> TcpStream {
    let timeout = Duration::from_secs(5);
    let connected = from.run(|| TcpStream::connect_timeout(&to, timeout));
    let mut stream = connected.expect("a namespace").expect("a connection");
    stream
        .set_read_timeout(Some(timeout))
        .expect("a time limit");
    let answer = request(&mut stream).expect("an answer");
    assert!(answer.contains(" 200 "), "{answer}");
    stream
}

type Flows = HashMap<MapData, FlowKey, Flow>;

fn flows(host: &Host) -> Flows {
    let root = host.run_dir().join("bpf");
    let entries = std::fs::read_dir(&root).expect("pins");
    let mut paths = entries.map(|entry| entry.expect("an entry").path());
    let is_generation = |path: &std::path::PathBuf| {
        let name = path.file_name().expect("a name").to_string_lossy();
        name.starts_with('v')
    };
    let generation = paths.find(is_generation).expect("maps");
    let data = MapData::from_pin(generation.join("maps/FLOW")).expect("FLOW");
    Flows::try_from(Map::from_map_data(data).expect("a map")).expect("a table of flows")
}

/// The number of established flows, and of all.
fn count(flows: &Flows) -> (usize, usize) {
    let all: Vec<Flow> = flows
        .iter()
        .filter_map(|entry| Some(entry.ok()?.1))
        .collect();
    let open = all.iter().filter(|flow| flow.state == OPEN);
    (open.count(), all.len())
}

/// Sets back the times of all flows of a host.
fn age(host: &Host, by: Duration) -> usize {
    let mut flows = flows(host);
    let entries: Vec<(FlowKey, Flow)> =
        flows.iter().map(|entry| entry.expect("an entry")).collect();
    for (key, flow) in &entries {
        let by = u32::try_from(by.as_secs()).expect("less than an age");
        let older = Flow {
            last_seen: flow
                .last_seen
                .checked_sub(by)
                .expect("a host that is up for longer"),
            ..*flow
        };
        flows.insert(key, older, 0).expect("an entry");
    }
    entries.len()
}

#[test]
fn an_idle_connection_outlives_half_an_hour_with_default_settings() {
    let swarm = three_hosts_with(BY_PACKETS);
    let service = web(&swarm, &[], &[1]);
    let (client, _) = client(&swarm, 0);
    vip_target(&service, &client, 0);
    let vip = service.vip(0, BLUE).expect("a VIP");
    let mut idle = connect(&client, vip);
    // An expired flow must go, which shows that the agent removes flows.
    let ended = connect(&client, vip);
    drop(ended);
    pause(Duration::from_secs(1));
    let (_, before) = count(&flows(&swarm[0]));

    assert!(
        age(&swarm[0], IDLE) >= 4,
        "two connections, each in both directions"
    );
    let swept = interrupt::wait_until(Duration::from_secs(40), || {
        count(&flows(&swarm[0])).1 < before
    });

    assert!(swept.expect("no interruption"), "nothing is swept");
    pause(Duration::from_secs(11));
    assert_eq!(
        count(&flows(&swarm[0])).0,
        2,
        "both directions of what is idle"
    );
    let answer = request(&mut idle).expect("an answer after half an hour");
    assert!(answer.contains(" 200 "), "{answer}");
}

#[test]
fn one_service_that_fills_the_table_leaves_another_its_connection() {
    let swarm = three_hosts_with(BY_PACKETS);
    let service = web(&swarm, &[], &[1]);
    let (client, _) = client(&swarm, 0);
    let target = vip_target(&service, &client, 0);
    let vip = service.vip(0, BLUE).expect("a VIP");
    let mut idle = connect(&client, vip);

    let flood = Target {
        timeout: Duration::from_millis(200),
        ..target
    };
    let record = flood.request_concurrently(4000, 4).expect("requests");

    record.assert_answered();
    assert!(request(&mut idle).expect("an answer").contains(" 200 "));
    await_service(&flood).expect("an answer");
}

/// After a service leaves a network, its connections there continue for the drain time.
#[test]
fn a_network_that_a_service_leaves_ends_what_was_begun_first() {
    let swarm = three_hosts_with(BY_PACKETS);
    swarm.network("green", &[]).expect("a network");
    let service = web(&swarm, &["--drain", "8s"], &[1]);
    let (client, _) = client(&swarm, 0);
    let target = vip_target(&service, &client, 0);
    let vip = service.vip(0, BLUE).expect("a VIP");
    let mut begun = connect(&client, vip);

    service
        .update(&["--network-add", "green", "--network-rm", BLUE])
        .expect("an update");
    let is_reported = interrupt::wait_until(Duration::from_secs(5), || {
        target.request().is_ok_and(|attempt| !attempt.is_answered())
    });
    assert!(
        is_reported.expect("no interruption"),
        "new connections are taken"
    );
    let answer = request(&mut begun).expect("an answer to what was begun");
    assert!(answer.contains(" 200 "), "{answer}");
    drop(begun);

    let has_left = interrupt::wait_until(Duration::from_secs(15), || {
        let endpoints = swarm[1].overlay(&["endpoint", "ls"]);
        endpoints.is_ok_and(|list| list.contains("green") && !list.contains(BLUE))
    });
    assert!(has_left.expect("no interruption"), "the task stays");
}
