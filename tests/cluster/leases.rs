//! Address leases: thirty hosts on one small network.

use std::{collections::BTreeSet, net::IpAddr};

use overlay_tests::{
    Container, Swarm, interrupt,
    swarm::{AGREED, await_reply},
};

const HOSTS: usize = 30;

#[test]
fn thirty_nodes_attach_to_one_default_network() {
    let names: Vec<String> = (0..HOSTS).map(|number| format!("h{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let swarm = Swarm::start(&names, 1).expect("a swarm");
    swarm.network("small", &[]).expect("a network");

    let mut guests = Vec::new();
    for place in 0..HOSTS {
        let name = format!("c{place}");
        guests.push(swarm.guest(place, "small", &name).expect("a container"));
    }

    let addresses: BTreeSet<IpAddr> = guests
        .iter()
        .flat_map(|(_, eth0)| eth0.addresses())
        .collect();
    assert_eq!(addresses.len(), HOSTS, "no address is given twice");
    let (first, _) = &guests[0];
    for address in &addresses {
        await_reply(first, *address, AGREED).expect("every one of them answers");
    }
}

#[test]
fn the_doctor_fails_when_endpoints_and_virtual_ips_fill_a_network() {
    let swarm = Swarm::start(&["a"], 1).expect("a swarm");
    swarm
        .network("small", &["--subnet", "10.9.0.0/29"])
        .expect("a network");
    let guest = |number| {
        swarm
            .guest(0, "small", &format!("c{number}"))
            .expect("a container")
    };
    let diagnosis = || swarm[0].overlay(&["doctor"]).expect("no fault");

    let _most = [1, 2, 3, 4].map(guest);
    assert!(!diagnosis().contains("in use in network small"));
    swarm[0]
        .overlay(&["service", "create", "--name", "web", "--network", "small"])
        .expect("a service");

    overlay_tests::eventually(AGREED, "the network is full", || {
        swarm[0]
            .doctor_fails_with("5 of 5 in use in network small")
            .expect("a report")
    });
}

#[test]
fn a_node_gets_the_addresses_that_another_has_leased_and_does_not_use() {
    /// 10.9.0.0/26 without network, broadcast and gateway address.
    const USABLE: usize = 61;
    let swarm = Swarm::start(&["a", "b"], 1).expect("a swarm");
    let subnet = ["--subnet", "10.9.0.0/26"];
    swarm.network("small", &subnet).expect("a network");
    let guest = |number| swarm.guest(0, "small", &format!("a{number}"));
    let mut guests: Vec<_> = (0..24)
        .map(|number| guest(number).expect("a container"))
        .collect();
    // One address of each pair stays in use, so that no block is free.
    guests.retain(|(guest, eth0)| {
        let stays = eth0.need_v4().expect("an address").octets()[3] % 2 == 0;
        stays || guest.detach(&swarm[0], "small").is_err()
    });
    let old = guests.len();

    for number in old..USABLE {
        let guest = Container::new(swarm.session(), &format!("b{number}")).expect("a container");
        let mut eth0 = guest.attach(&swarm[1], "small", &[]);
        let attached = interrupt::wait_until(AGREED, || {
            if eth0.is_err() {
                eth0 = guest.attach(&swarm[1], "small", &[]);
            }
            eth0.is_ok()
        });
        attached.expect("no interruption");
        guests.push((guest, eth0.expect("an address")));
    }

    let addresses = guests.iter().flat_map(|(_, eth0)| eth0.addresses());
    let addresses: BTreeSet<IpAddr> = addresses.collect();
    assert_eq!(addresses.len(), USABLE, "no address is given twice");
    for address in addresses {
        await_reply(&guests[0].0, address, AGREED).expect("every one of them answers");
    }
}

#[test]
fn a_network_is_found_by_its_identifier() {
    let swarm = Swarm::start(&["a"], 1).expect("a swarm");
    let overlay = |arguments: &[&str]| swarm[0].overlay(arguments).expect("success");
    let [blue, red] =
        ["blue", "red"].map(|name| overlay(&["network", "create", "--attachable", name]));
    let (blue, red) = (blue.trim(), &red[..12]);
    let guest = Container::new(swarm.session(), "box").expect("a container");

    guest.attach(&swarm[0], blue, &[]).expect("attached");
    let too_short = swarm[0].overlay(&["network", "connect", &red[..2], "box"]);
    assert!(too_short.is_err(), "{too_short:?}");
    overlay(&["network", "connect", red, "box"]);
    overlay(&["network", "disconnect", blue, "box"]);

    let left = overlay(&["endpoint", "ls"]);
    assert!(left.contains("red") && !left.contains("blue"), "{left}");
}
