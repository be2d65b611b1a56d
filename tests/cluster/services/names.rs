//! DNS in containers: the addresses of names, and which containers get them.

use std::net::IpAddr;

use overlay_tests::{
    Container, Swarm, interrupt, link, process, service::resolve, swarm::AGREED, words,
};

use crate::services::scene::{BLUE, three_hosts, web};

/// Runs a shell command with `overlay run` in a network.
fn shell(swarm: &Swarm, place: usize, network: &str, line: &str) -> process::Finished {
    let arguments = ["run", "--network", network, "--", "sh", "-c", line];
    process::capture(&mut swarm[place].cli(&arguments)).expect("an end")
}

/// Waits until a name has exactly these addresses.
fn await_name(swarm: &Swarm, place: usize, network: &str, name: &str, addresses: &[IpAddr]) {
    let mut wanted = addresses.to_vec();
    wanted.sort();
    let mut found = Vec::new();
    let agreed = interrupt::wait_until(AGREED, || {
        found = resolve(&swarm[place], network, name).expect("getent");
        found.sort();
        found == wanted
    });
    assert!(
        agreed.expect("no interruption"),
        "{name} in {network} on {}: {found:?} instead of {wanted:?}",
        swarm[place].name()
    );
}

#[test]
fn names_are_known_on_every_host_and_only_in_their_network() {
    let swarm = three_hosts();
    swarm.network("red", &[]).expect("a network");
    let service = web(&swarm, &[], &[0, 1]);
    let (db, eth0) = swarm
        .guest_with(1, BLUE, "db", &["--alias=database"])
        .expect("attach");
    let name_of = |place, network, address| {
        shell(&swarm, place, network, &format!("getent hosts {address}")).stdout
    };

    for place in 0..3 {
        for name in ["db", "database"] {
            await_name(&swarm, place, BLUE, name, &eth0.addresses());
        }
        for name in ["db", "web", "web.1", "tasks.web", "nobody.invalid"] {
            let found = resolve(&swarm[place], "red", name).expect("getent");
            assert!(found.is_empty(), "{name} on host {place}: {found:?}");
        }
        for address in eth0.addresses() {
            assert!(name_of(place, BLUE, address).contains("db"), "{address}");
            assert!(!name_of(place, "red", address).contains("db"), "{address}");
        }
    }
    let vips = service.vips(2, BLUE).expect("a VIP");
    let tasks = resolve(&swarm[2], BLUE, "tasks.web").expect("getent");
    assert_eq!((vips.len(), tasks.len()), (2, 4), "{vips:?}, {tasks:?}");
    assert!(tasks.iter().all(|task| !vips.contains(task)), "{tasks:?}");
    let resolver = shell(&swarm, 0, BLUE, "cat /etc/resolv.conf").stdout;
    assert!(resolver.contains("nameserver 169.254.53.53"), "{resolver}");

    // Another network has its own endpoint of this name.
    let other = Container::new(swarm.session(), "db2").expect("a container");
    let attach = format!("{} --network red", other.attach_as("db"));
    swarm[0].overlay(&words(&attach)).expect("attach");
    let links = link::list(other.namespace()).expect("links");
    await_name(&swarm, 2, "red", "db", &links[1].addresses());
    await_name(&swarm, 2, BLUE, "db", &eth0.addresses());

    db.detach(&swarm[1], BLUE).expect("detach");
    for place in 0..3 {
        await_name(&swarm, place, BLUE, "db", &[]);
    }
}
