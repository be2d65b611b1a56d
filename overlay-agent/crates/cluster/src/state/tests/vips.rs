//! The options `vip` and `balance` of services.

use std::{collections::BTreeMap, net::IpAddr};

use overlay_model::{Balance, ClusterService, EndpointMode};

use super::{
    super::{Change, Command, CreateNetwork, CreateService, Family, ServiceEdit},
    world::{World, address, id, net, network_spec, service_spec},
};

/// Network 1, which leases only from its last quarter, and network 2 with both families.
fn world() -> World {
    let mut world = World::with_ingress(1);
    world.create(CreateNetwork {
        subnets: vec![net("10.1.0.0/24")],
        ranges: vec![net("10.1.0.192/26")],
        ..network_spec(1, "blue")
    });
    world.network(2, &["10.2.0.0/24", "fd00:2::/64"]);
    world
}

fn pair(name: &str, value: &str) -> BTreeMap<String, String> {
    [(name.to_owned(), value.to_owned())].into()
}

/// A service on both networks.
fn spec(number: u128, option: &str, value: &str) -> CreateService {
    CreateService {
        options: pair(option, value),
        ..service_spec(number, &format!("s{number}"), &[1, 2])
    }
}

fn setting(option: &str, value: &str) -> ServiceEdit {
    ServiceEdit {
        options: pair(option, value),
        ..ServiceEdit::default()
    }
}

fn vips(service: &ClusterService) -> Vec<IpAddr> {
    service.networks.values().flatten().copied().collect()
}

fn refusal(world: &mut World, spec: CreateService) -> String {
    let answer = world.apply(Change::CreateService(Box::new(spec)));
    answer.unwrap_err().to_string()
}

fn free(world: &World) -> u128 {
    let networks = world.state.cluster.as_ref().unwrap().networks.iter();
    let families = [Family::Ipv4, Family::Ipv6];
    networks
        .flat_map(|(_, record)| families.map(|family| record.leases.free_count(family)))
        .sum()
}

#[test]
fn fixed_addresses_are_reserved_inside_and_outside_the_ranges_until_the_service_is_removed() {
    let mut world = world();
    let before = free(&world);

    let web = world.serve(spec(1, "vip", "fd00:2::80, 10.1.0.80"));

    let [outside, automatic, inside] = vips(&web)[..] else {
        panic!("{web:?}");
    };
    assert_eq!([outside, inside], ["10.1.0.80", "fd00:2::80"].map(address));
    assert!(net("10.2.0.0/24").contains(&automatic));
    assert_eq!(free(&world), before - 2);
    for (network, fixed) in [(1, "10.1.0.80"), (2, "fd00:2::80")] {
        let refused = world
            .lease_address(1, network, fixed)
            .unwrap_err()
            .to_string();
        assert!(
            refused.contains("is the virtual IP of service s1"),
            "{refused}"
        );
    }
    world.make(Change::RemoveService { service: web.id });
    assert_eq!(free(&world), before);
    world.lease_address(1, 1, "10.1.0.80").unwrap();
}

#[test]
fn an_update_moves_fixes_and_releases_an_address_and_leaves_the_others() {
    let mut world = world();
    let first = vips(&world.serve(spec(1, "vip", "10.2.0.80")));
    let before = free(&world);

    let moved = world.edit(1, setting("vip", "10.2.0.81")).unwrap();
    assert_eq!(free(&world), before);
    world.serve(spec(3, "vip", "10.2.0.80"));
    let before = free(&world);
    let unrelated = world.edit(1, setting("dsr", "")).unwrap();
    let both = format!("10.2.0.81,{}", first[2]);
    let pinned = world.edit(1, setting("vip", &both)).unwrap();
    let released = world.edit(1, setting("vip", "")).unwrap();

    assert_eq!(vips(&moved), [first[0], address("10.2.0.81"), first[2]]);
    assert_eq!(
        [vips(&unrelated), vips(&pinned)],
        [vips(&moved), vips(&moved)]
    );
    assert_eq!(released.options, pair("dsr", ""));
    assert_eq!((vips(&released).len(), vips(&released)[0]), (3, first[0]));
    assert_eq!(free(&world), before);
    world.serve(spec(2, "vip", &both));
}

#[test]
fn an_address_that_is_not_free_or_not_in_the_networks_is_refused() {
    let mut world = world();
    world.serve(spec(1, "vip", "10.1.0.80"));
    let leased = world.lease(1, 1).unwrap().block.addr().to_string();

    for (value, words) in [
        ("10.1.0.80", "is the virtual IP of service s1"),
        ("10.1.0.1", "is the gateway"),
        ("10.1.0.255", "is the broadcast address"),
        (&leased, "is leased to node"),
        (
            "10.2.0.9,10.3.0.9",
            "vip=10.3.0.9: not in a subnet of the service's networks (10.1.0.0/24, ",
        ),
        (
            "10.1.0.8,10.1.0.9",
            "a second address of its family in network blue",
        ),
        ("10.1.0.8/24", "`10.1.0.8/24` is not an IP address"),
        ("10.1.0.8,", "`` is not an IP address"),
    ] {
        let refused = refusal(&mut world, spec(2, "vip", value));

        assert!(refused.contains(words), "{value}: {refused}");
    }
}

#[test]
fn a_service_leaves_a_network_or_its_mode_only_together_with_the_fixed_address() {
    let leaving = ServiceEdit {
        remove_networks: vec![id(1)],
        ..ServiceEdit::default()
    };
    let dnsrr = ServiceEdit {
        mode: Some(EndpointMode::Dnsrr),
        ..ServiceEdit::default()
    };
    for (edit, words) in [(leaving, "not in a subnet"), (dnsrr, "endpoint mode dnsrr")] {
        let mut world = world();
        world.serve(spec(1, "vip", "10.1.0.80"));

        let refused = world.edit(1, edit.clone()).unwrap_err().to_string();
        let options = pair("vip", "");
        world.edit(1, ServiceEdit { options, ..edit }).unwrap();

        assert!(refused.contains(words), "{refused}");
        world.lease_address(1, 1, "10.1.0.80").unwrap();
    }
}

#[test]
fn a_service_of_dockers_swarm_has_its_fixed_address_beside_dockers() {
    let mut world = world();
    let of_docker = |number, chosen: &str, fixed: &str| CreateService {
        labels: pair(ClusterService::ADDRESSES, chosen),
        networks: vec![id(1)],
        ..spec(number, "vip", fixed)
    };

    let web = world.serve(of_docker(1, "10.1.0.2", "10.1.0.150"));

    let on_nodes = web.with_chosen_addresses(|_| vec![net("10.1.0.0/24")]);
    assert_eq!(
        vips(&on_nodes.unwrap()),
        ["10.1.0.2", "10.1.0.150"].map(address)
    );
    for taken in ["10.1.0.2", "10.1.0.3"] {
        let refused = refusal(&mut world, of_docker(2, "10.1.0.3", taken));
        assert!(refused.contains("Docker has assigned"), "{refused}");
    }
}

#[test]
fn the_balance_is_set_checked_and_reset() {
    let mut world = world();

    let local = world.serve(spec(1, "balance", "local"));
    let client = world.edit(1, setting("balance", "client")).unwrap();
    let reset = world.edit(1, setting("balance", "")).unwrap();

    assert_eq!(
        [&local, &client, &reset].map(ClusterService::balance),
        [Balance::Local, Balance::Client, Balance::Even]
    );
    assert!(reset.options.is_empty());
    assert_eq!(
        refusal(&mut world, spec(2, "balance", "near")),
        "invalid option balance=near: expected `local`, `client` or no value"
    );
    let dnsrr = CreateService {
        mode: EndpointMode::Dnsrr,
        ..spec(2, "balance", "local")
    };
    assert!(refusal(&mut world, dnsrr).contains("endpoint mode dnsrr"));
}

#[test]
fn what_an_earlier_release_refused_is_refused_again_when_its_log_is_replayed() {
    for (option, value) in [("vip", "10.1.0.80"), ("balance", "local"), ("balance", "")] {
        let mut world = world();
        let change = Change::CreateService(Box::new(spec(1, option, value)));
        let mut entry = serde_json::to_value(Command::new(1, 2, change)).unwrap();
        let request = entry["V1"].as_object_mut().unwrap();
        request.remove("has_new_rules").unwrap();

        let index = world.state.applied() + 1;
        let answer = world
            .state
            .apply(index, serde_json::from_value(entry).unwrap());

        assert_eq!(
            answer.unwrap_err().to_string(),
            format!("invalid option {option}={value}: not supported for services")
        );
    }
}

#[test]
fn a_service_of_dockers_swarm_gives_up_the_managers_addresses() {
    let mut world = world();
    assert_eq!(vips(&world.serve(spec(1, "vip", "10.1.0.150"))).len(), 3);

    let edit = ServiceEdit {
        add_labels: pair(ClusterService::ONLY_CHOSEN, "true"),
        ..ServiceEdit::default()
    };

    assert_eq!(vips(&world.edit(1, edit).unwrap()), [address("10.1.0.150")]);
}

#[test]
fn a_high_port_is_only_refused_in_the_log_of_an_earlier_release() {
    let mut world = world();
    let ports = overlay_model::publish::parse("61616:80", overlay_model::PublishMode::Ingress);
    let broker = CreateService {
        ports: ports.unwrap(),
        ..service_spec(1, "broker", &[1])
    };
    let change = Change::CreateService(Box::new(broker.clone()));
    let Command::V1(mut former) = Command::new(u128::MAX, 2, change);
    former.has_new_rules = false;

    let index = world.state.applied() + 1;
    let refused = world.state.apply(index, Command::V1(former)).unwrap_err();

    assert!(
        refused
            .to_string()
            .starts_with("port 61616 cannot be published")
    );
    assert_eq!(world.serve(broker).ports.len(), 1);
}
