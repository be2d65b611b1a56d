//! Next hops, and addresses that containers give themselves.

use std::net::{IpAddr, SocketAddr};

use overlay_tests::{
    Container, Service,
    traffic::{Forgery, UdpServer},
};

use super::{
    BLUE, FLOATING, Member, PORT, QUIET_PERIOD, address, answerer, counted, eventually, finding,
    senders, socket, swarm,
};

/// Addresses outside of the network.
const DISTANT: [&str; 2] = ["198.51.100.7", "2001:db8:9::7"];

const UNCHECKED: [&str; 2] = ["--source-check", "off"];

#[test]
fn a_route_through_a_container_leads_there_and_nowhere_else() {
    let swarm = swarm(&["a", "b"], &[]);
    let client = Member::new(&swarm, 0, "client", &[]);

    for (place, name) in [(0, "near"), (1, "far")] {
        let router = Member::new(&swarm, place, name, &UNCHECKED);
        let _server = UdpServer::start(router.namespace(), PORT, name).expect("a server");
        for (hop, distant) in router.eth0.addresses().into_iter().zip(DISTANT) {
            router.ip(&format!("address add {distant} dev lo"));
            client.await_reply(hop);
            client.ip(&format!("route replace {distant} via {hop}"));
            client.await_reply(address(distant));
            assert_eq!(
                answerer(client.namespace(), address(distant)).as_deref(),
                Some(name)
            );
        }

        router
            .container
            .detach(&swarm[place], BLUE)
            .expect("detached");

        let [here, there] = counted(&swarm, || {
            assert_eq!(
                DISTANT.map(|to| answerer(client.namespace(), address(to))),
                [None, None]
            );
        });
        assert_eq!(here.walk("outside") + there.walk("outside"), 0);
        let lost = here.losses().into_iter().chain(there.losses());
        assert!(
            lost.map(|(_, packets)| packets).sum::<u64>() >= 2,
            "{here:?} {there:?}"
        );
    }
}

#[test]
fn a_floating_address_leads_to_its_holder_from_every_node() {
    let swarm = swarm(&["a", "b"], &["source-check=off"]);
    let clients = [(0, "client-a"), (1, "client-b")]
        .map(|(place, name)| Member::new(&swarm, place, name, &[]));

    for (place, name) in [(0, "first"), (1, "second")] {
        let holder = Member::new(&swarm, place, name, &[]);
        // The second one also has an Ethernet address of its own.
        if place == 1 {
            holder.ip("link set eth0 address 02:00:00:00:00:99");
        }
        let _server = UdpServer::start(holder.namespace(), PORT, name).expect("a server");
        for floating in FLOATING {
            holder.ip(&format!("address add {floating} dev eth0"));
            for client in &clients {
                client.ip("neighbour flush dev eth0");
                eventually(&format!("{name} at {floating}"), || {
                    answerer(client.namespace(), address(floating)).as_deref() == Some(name)
                });
            }
            holder.ip(&format!("address delete {floating} dev eth0"));
        }
    }
}

#[test]
fn floating_addresses_and_routers_are_reached_on_a_second_network() {
    let swarm = swarm(&["a"], &["source-check=off"]);
    swarm.network("red", &["--ipv6"]).expect("a network");
    let client = Container::new(swarm.session(), "client").expect("a container");
    for network in ["red", BLUE] {
        client.attach(&swarm[0], network, &[]).expect("an endpoint");
    }
    let holder = Member::new(&swarm, 0, "holder", &[]);
    let _server = holder.namespace().listen(("::", PORT)).expect("a listener");
    let connects = |to| {
        client
            .namespace()
            .connect((address(to), PORT), QUIET_PERIOD)
            .is_ok()
    };

    for (floating, distant) in FLOATING.into_iter().zip(DISTANT) {
        holder.ip(&format!(
            "address add {floating} dev eth0\naddress add {distant} dev lo"
        ));
        let route = format!("route add {distant} via {floating}");
        client.namespace().ip(&[route]).expect("a route");

        for to in [floating, distant] {
            eventually(to, || connects(to));
        }
        let routes = [
            format!("route delete {distant}"),
            format!("route add default via {floating} metric 1"),
        ];
        client.namespace().ip(&routes).expect("a default route");
        eventually("by default", || connects(distant));
    }
}

#[test]
fn without_a_source_check_nobody_elses_address_can_be_used() {
    let swarm = swarm(&["a", "b"], &[]);
    let forger = Member::new(&swarm, 0, "forger", &UNCHECKED);
    let [near, far] =
        [(0, "near"), (1, "far")].map(|(place, name)| Member::new(&swarm, place, name, &[]));
    let service = Service::create(&swarm, "web", &["--network", BLUE]).expect("a service");
    let vip = service.vip(0, BLUE).expect("a VIP").ip();
    forger.await_reply(near.v4());
    forger.await_reply(far.v4());
    let inbox = socket(near.namespace(), PORT);
    let send = |source: IpAddr| {
        let forgery = Forgery {
            source: SocketAddr::new(source, PORT),
            destination: SocketAddr::new(near.v4(), PORT),
            payload: b"?",
        };
        forgery.send(forger.namespace()).expect("a datagram");
    };
    let free = address(FLOATING[0]);

    let [host] = counted(&swarm, || {
        for source in [near.v4(), far.v4(), vip, address("10.1.0.1"), free] {
            send(source);
        }
        assert_eq!(senders(&inbox), [free]);
    });
    assert_eq!(host.losses(), [("address-taken", 4)]);

    for mac in [&near.eth0.link.mac, &far.eth0.link.mac] {
        forger.ip(&format!("link set eth0 address {mac}"));
        let [host] = counted(&swarm, || {
            send(free);
            assert_eq!(senders(&inbox), [] as [IpAddr; 0]);
        });
        assert!(host.drop("address-taken") > 0, "{mac}: {host:?}");
    }
    near.await_reply(far.v4());
}

#[test]
fn doctor_and_explain_name_the_option_when_the_check_has_dropped_packets() {
    let swarm = swarm(&["a"], &[]);
    let [holder, client] = ["holder", "client"].map(|name| Member::new(&swarm, 0, name, &[]));
    assert_eq!(finding(&swarm, "source check"), "");

    holder.ip(&format!("address add {} dev eth0", FLOATING[0]));
    holder.ip(&format!(
        "route add {} dev eth0 src {}",
        client.v4(),
        FLOATING[0]
    ));
    assert_eq!(answerer(holder.namespace(), client.v4()), None);

    let warning = finding(&swarm, "source check");
    assert!(warning.contains("source-check=off"), "{warning}");
    let explained = swarm[0]
        .overlay(&["explain", "holder", "client"])
        .expect("a way");
    assert!(explained.contains("source-check=off"), "{explained}");

    // The datagram still waits for its neighbour, and would be dropped later.
    holder.ip("neighbour flush dev eth0");
    holder.ip(&format!("address del {} dev eth0", FLOATING[0]));
    // The minute begins when the agent has seen the last packet in its counters.
    assert_ne!(finding(&swarm, "source check"), "");
    overlay_tests::interrupt::pause(std::time::Duration::from_secs(62)).expect("a minute");
    assert_eq!(finding(&swarm, "source check"), "");
}
