//! DNS while names are created and removed under load: a client never gets a name of a network that it is not on.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::Ipv4Addr,
    process::{Command, Stdio},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use overlay_tests::{
    Container, Host, Namespace, Swarm, eventually, names,
    process::Daemon,
    swarm::AGREED,
    traffic::{DnsAnswer, DnsLoad, DnsResults},
    words,
};
use serde_json::json;

const SERVER: &str = "169.254.53.53:53";

/// The two networks, each with the second octet of its addresses.
const NETWORKS: [(&str, u8); 2] = [("red", 71), ("blue", 72)];

/// A name on both networks, names on one of them, and a service on one.
const NAMES: [&str; 6] = ["db", "red-only", "blue-only", "web", "tasks.web", "nobody"];

/// How often everything is created and removed.
const ROUNDS: usize = 15;

fn attach(
    host: &Host,
    namespace: &Namespace,
    (network, name): (&str, &str),
    service: Option<&str>,
) {
    let request =
        json!({ "netns": namespace.path(), "network": network, "name": name, "service": service });
    host.api()
        .post("/endpoints", &request)
        .expect("an endpoint");
}

fn detach(host: &Host, network: &str, name: &str) {
    let path = format!("/endpoints/{name}?network={network}");
    host.api().delete(&path).expect("no endpoint any more");
}

/// Creates containers and a service with these names, and removes them, again and again.
fn create_and_remove(swarm: &Swarm, namespaces: &BTreeMap<(&str, &str), Namespace>) {
    for round in 0..ROUNDS {
        // Alternate between the clients' own host and the other one.
        let host = &swarm[round % 2];
        let service = json!({ "name": "web", "networks": ["blue"] });
        let created = swarm[0].api().post("/services", &service);
        created.expect("a service");
        for ((network, name), namespace) in namespaces {
            let is_task = *network == "blue" && *name == "db";
            attach(host, namespace, (network, name), is_task.then_some("web"));
        }
        thread::sleep(Duration::from_millis(150));
        for (network, name) in namespaces.keys() {
            detach(host, network, name);
        }
        let removed = swarm[0].api().delete("/services/web");
        removed.expect("no service any more");
        thread::sleep(Duration::from_millis(50));
    }
}

fn is_of(address: Ipv4Addr, network: u8) -> bool {
    address.octets()[..2] == [10, network]
}

/// All addresses in the answers for a name.
fn addresses(result: &DnsResults, name: &str) -> BTreeSet<Ipv4Addr> {
    let answers = result.by_name.get(name).into_iter().flatten();
    let addresses = answers.filter_map(|answer| match answer {
        DnsAnswer::Addresses(addresses) => Some(addresses),
        DnsAnswer::NxDomain | DnsAnswer::Code(_) => None,
    });
    addresses.flatten().copied().collect()
}

#[test]
fn names_of_another_network_are_never_answered_while_names_change() {
    let swarm = Swarm::start(&["a", "b"], 1).expect("a swarm");
    let mut clients = Vec::new();
    let mut namespaces = BTreeMap::new();
    for (network, number) in NETWORKS {
        let subnet = format!("10.{number}.0.0/16");
        // Internal networks do not forward queries, so other names are refused here.
        let options = ["--internal", "--subnet", &subnet];
        swarm.network(network, &options).expect("a network");
        let client = format!("{network}-asker");
        clients.push(swarm.guest(0, network, &client).expect("an asker").0);
        let only = ["red-only", "blue-only"][usize::from(network == "blue")];
        for name in ["db", only] {
            let label = format!("{network}-{name}");
            let namespace = swarm.session().namespace(&label).expect("a namespace");
            namespaces.insert((network, name), namespace);
        }
    }
    let is_done = AtomicBool::new(false);

    let results: Vec<DnsResults> = thread::scope(|scope| {
        let queries: Vec<_> = clients
            .iter()
            .map(|client| {
                let is_done = &is_done;
                scope.spawn(move || {
                    let load = DnsLoad {
                        from: client.namespace(),
                        server: SERVER.parse().expect("an address"),
                        names: &NAMES,
                        per_second: 1000,
                        window: Some(32),
                        processor: None,
                    };
                    load.run_while(|| !is_done.load(Ordering::Relaxed))
                })
            })
            .collect();
        let changed = scope
            .spawn(|| create_and_remove(&swarm, &namespaces))
            .join();
        is_done.store(true, Ordering::Relaxed);
        changed.expect("changes");
        let finished = queries.into_iter().map(thread::ScopedJoinHandle::join);
        finished
            .map(|finished| finished.expect("an asker").expect("answers"))
            .collect()
    });

    let [red, blue] = results.as_slice() else {
        panic!("two askers")
    };
    for (result, (network, number)) in results.iter().zip(NETWORKS) {
        for name in NAMES {
            let answers = addresses(result, name);
            assert!(
                answers.iter().all(|address| is_of(*address, number)),
                "{name} in {network}: {answers:?}"
            );
            assert!(
                result.by_name.contains_key(name),
                "nobody answered for {name} in {network}"
            );
        }
        assert_eq!(result.lost(), 0, "of {} queries", result.sent);
    }
    // The clients got the addresses of their own network, but not after the names were removed.
    for (result, known, unknown) in [
        (
            red,
            &["db", "red-only"][..],
            &["blue-only", "web", "tasks.web", "nobody"][..],
        ),
        (
            blue,
            &["db", "blue-only", "web", "tasks.web"][..],
            &["red-only", "nobody"][..],
        ),
    ] {
        for name in known {
            assert!(
                !addresses(result, name).is_empty(),
                "{name}: {:?}",
                result.by_name
            );
            assert!(
                result.by_name[*name].len() > 1,
                "{name} never went: {:?}",
                result.by_name
            );
        }
        for name in unknown {
            assert_eq!(addresses(result, name), BTreeSet::new(), "{name}");
        }
    }
}

#[test]
fn all_aliases_resolve_on_another_node_also_after_its_restart_while_the_first_has_no_agent() {
    let mut swarm = Swarm::start(&["a", "b"], 1).expect("a swarm");
    swarm.network("blue", &[]).expect("a network");
    let aliases: Vec<String> = (0..200).map(|number| format!("{number:x>30}")).collect();
    let proxy = Container::new(swarm.session(), "proxy").expect("a container");
    let netns = proxy.namespace().path();
    let request = json!({ "netns": netns, "network": "blue", "name": "proxy", "aliases": aliases });
    let (client, _) = swarm.guest(1, "blue", "client").expect("a client");
    let are_all_found = || {
        aliases.iter().all(|alias| {
            let (reply, _) = names::query(client.namespace(), alias, false).expect("a reply");
            reply[7] == 1
        })
    };

    let made = swarm[0].api().post("/endpoints", &request);

    made.expect("an endpoint");
    eventually(AGREED, "aliases are missing", are_all_found);
    swarm.host_mut(0).stop_agent().expect("no agent");
    swarm.host_mut(1).restart_agent().expect("another agent");
    eventually(AGREED, "no new DNS server", || {
        swarm[1].status().expect("a status")["names"]["pid"].is_u64()
    });
    assert!(are_all_found());
}

/// Lets the agent's calls of `fsync` hang until this is dropped, and waits until `write` has caused one.
fn hang_in_fsync(host: &Host, write: impl FnOnce()) -> Daemon {
    let log = host.run_dir().join("strace.log");
    fs::write(&log, "").expect("a log");
    let has = |text| fs::read_to_string(&log).is_ok_and(|it| it.contains(text));
    let mut strace = Command::new("strace");
    strace.args(words(
        "--follow-forks --trace=fsync,fdatasync --inject=fsync,fdatasync:delay_enter=600s --attach",
    ));
    strace.arg(host.agent_pid().expect("an agent").to_string());
    let strace = Daemon::start("strace", &mut strace, &log).expect("strace");
    eventually(AGREED, "strace does not attach", || has("attached"));
    write();
    eventually(AGREED, "the agent writes nothing", || has("sync("));
    strace
}

#[test]
fn no_answer_waits_for_the_disk() {
    let swarm = Swarm::start(&["a", "b"], 1).expect("a swarm");
    swarm.network("blue", &[]).expect("a network");
    let clients = [0, 1].map(|place| {
        swarm
            .guest(place, "blue", &format!("on-{place}"))
            .expect("a client")
            .0
    });

    // The worker writes its view, and the manager its log. Which thread does that varies.
    for (round, place) in [1, 1, 1, 1, 0].into_iter().enumerate() {
        let mut create = swarm[0].cli(&[
            "service",
            "create",
            "--network=blue",
            &format!("--name=web{round}"),
        ]);
        let mut creating = None;
        let mut strace = hang_in_fsync(&swarm[place], || {
            creating = create.stdout(Stdio::null()).spawn().ok();
        });

        let load = DnsLoad {
            from: clients[place].namespace(),
            server: SERVER.parse().expect("an address"),
            names: &[&format!("on-{place}")],
            per_second: 20,
            window: None,
            processor: None,
        };
        let results = load.run_for(Duration::from_secs(1)).expect("queries");

        strace.stop().expect("a disk again");
        assert_eq!(results.lost(), 0, "round {round}");
        creating.expect("a command").wait().expect("its end");
    }
}
