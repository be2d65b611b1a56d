use std::collections::BTreeMap;

use overlay_api::ErrorKind;

use super::*;
use crate::testing::{attachment, blue, desired};

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn choose(
    desired: &Desired,
    directory: &Directory,
    requested: &[&str],
) -> Result<Chosen, ApiError> {
    choose_with_listed(&BTreeMap::new(), desired, directory, requested)
}

/// `listed` are single addresses, each with the position of its node.
fn choose_with_listed(
    listed: &BTreeMap<IpAddr, usize>,
    desired: &Desired,
    directory: &Directory,
    requested: &[&str],
) -> Result<Chosen, ApiError> {
    let chosen = choose_from(Origin::File, listed, desired, directory, requested);
    chosen.map_err(|error| match error {
        NoAddress::Refused(error) => error,
        NoAddress::NeedsLease(request) | NoAddress::WantsLease(request) => {
            panic!("a file gives no more: {request:?}")
        }
    })
}

fn choose_from(
    origin: Origin,
    listed: &BTreeMap<IpAddr, usize>,
    desired: &Desired,
    directory: &Directory,
    requested: &[&str],
) -> Result<Chosen, NoAddress> {
    let cooldown = Cooldown::default();
    choose_with_cooldown(origin, listed, desired, (directory, &cooldown), requested)
}

fn choose_with_cooldown(
    origin: Origin,
    listed: &BTreeMap<IpAddr, usize>,
    desired: &Desired,
    (directory, cooldown): (&Directory, &Cooldown),
    requested: &[&str],
) -> Result<Chosen, NoAddress> {
    let listed_at = |place: OverlayAddress| Some(&desired.nodes[*listed.get(&place.address)?]);
    let addresses = Addresses {
        desired,
        network: &desired.networks[0].network,
        directory,
        listed_at: &listed_at,
        origin,
        cooldown,
        now: now(),
    };
    let requested: Vec<IpAddr> = requested.iter().map(|address| ip(address)).collect();
    addresses.choose(&requested)
}

fn v4(chosen: Result<Chosen, ApiError>) -> String {
    chosen.unwrap().ipv4.unwrap().0.to_string()
}

#[test]
fn the_lowest_free_address_that_is_not_reserved_is_chosen() {
    let mut directory = Directory::default();

    let chosen = choose(&desired(), &directory, &[]).unwrap();

    assert_eq!(chosen.ipv4, Some(("10.1.0.2".parse().unwrap(), 24)));
    assert_eq!(chosen.ipv6, Some(("fd00:1::2".parse().unwrap(), 64)));

    for number in [1, 2, 4] {
        directory.insert(attachment(number));
    }
    assert_eq!(v4(choose(&desired(), &directory, &[])), "10.1.0.4");
}

#[test]
fn a_full_block_is_refused_and_the_next_one_is_used() {
    let mut directory = Directory::default();
    for number in 1..=6 {
        directory.insert(attachment(number));
    }

    let error = choose(&desired(), &directory, &[]).unwrap_err();
    assert_eq!(error.kind, ErrorKind::Conflict);
    assert!(error.error.contains("10.1.0.0/29"), "{error}");

    let mut wider = desired();
    let blocks = wider.nodes[0].blocks.get_mut(&blue()).unwrap();
    blocks.push("10.1.0.128/30".parse().unwrap());
    assert_eq!(v4(choose(&wider, &directory, &[])), "10.1.0.128");
}

#[test]
fn a_requested_address_decides_its_family_and_the_other_is_chosen() {
    let chosen = choose(&desired(), &Directory::default(), &["10.1.0.5"]).unwrap();

    assert_eq!(chosen.ipv4, Some(("10.1.0.5".parse().unwrap(), 24)));
    assert_eq!(chosen.ipv6, Some(("fd00:1::2".parse().unwrap(), 64)));
}

#[test]
fn impossible_requests_are_refused_by_name() {
    let mut directory = Directory::default();
    directory.insert(attachment(1));
    let desired = desired();
    let listed = BTreeMap::from([(ip("10.1.0.4"), 1)]);

    for (address, kind, message) in [
        ("10.2.0.5", ErrorKind::BadRequest, "not in any subnet"),
        ("10.1.0.1", ErrorKind::Conflict, "the gateway"),
        ("10.1.0.0", ErrorKind::Conflict, "the network address"),
        ("10.1.0.255", ErrorKind::Conflict, "the broadcast address"),
        ("10.1.0.2", ErrorKind::Conflict, "in use by endpoint c1"),
        ("10.1.0.70", ErrorKind::Conflict, "belongs to node b"),
        ("10.1.0.4", ErrorKind::Conflict, "belongs to node b"),
        (
            "10.1.0.200",
            ErrorKind::Conflict,
            "not in any node's address block",
        ),
    ] {
        let error = choose_with_listed(&listed, &desired, &directory, &[address]).unwrap_err();
        assert_eq!(error.kind, kind, "{address}: {error}");
        assert!(error.error.contains(message), "{address}: {error}");
        assert!(error.help.is_some(), "{address}");
    }
    let error = choose(&desired, &directory, &["10.1.0.5", "10.1.0.6"]).unwrap_err();
    assert_eq!(error.kind, ErrorKind::BadRequest);
}

#[test]
fn an_address_listed_at_another_node_is_never_chosen_and_an_own_one_may_be_asked_for() {
    let listed = BTreeMap::from([(ip("10.1.0.2"), 1), (ip("10.1.0.201"), 0)]);
    let choose = |requested: &[&str]| {
        choose_with_listed(&listed, &desired(), &Directory::default(), requested)
    };

    assert_eq!(v4(choose(&[])), "10.1.0.3");
    assert_eq!(v4(choose(&["10.1.0.201"])), "10.1.0.201");
}

#[test]
fn a_node_without_blocks_says_so() {
    let mut desired = desired();
    desired.nodes[0].blocks.clear();

    let error = choose(&desired, &Directory::default(), &[]).unwrap_err();

    assert!(error.error.contains("no address block"), "{error}");
}

#[test]
fn in_a_swarm_only_a_subnet_can_be_missing() {
    let mut desired = desired();
    desired.nodes[0].blocks.clear();
    desired.networks[0].network.subnets.clear();
    let (listed, directory) = (BTreeMap::new(), Directory::default());

    let chosen = choose_from(Origin::Managers, &listed, &desired, &directory, &[]);

    let error = ApiError::conflict("network blue has no subnet in the requested IP family")
        .with_help("recreate the network with a --subnet in that family");
    assert_eq!(chosen, Err(NoAddress::Refused(error)));
}

#[test]
fn what_the_managers_may_still_lease_is_requested() {
    let choose = |desired: &Desired, directory: &Directory, requested: &[&str]| {
        choose_from(
            Origin::Managers,
            &BTreeMap::new(),
            desired,
            directory,
            requested,
        )
    };
    let any = |is_ipv4| Err(NoAddress::NeedsLease(LeaseRequest::Any { is_ipv4 }));
    let mut directory = Directory::default();

    assert!(choose(&desired(), &directory, &[]).is_ok());
    for address in ["10.1.0.200", "10.1.0.70"] {
        assert_eq!(
            choose(&desired(), &directory, &[address]),
            Err(NoAddress::NeedsLease(LeaseRequest::Exact(ip(address)))),
            "nobody's, or inside another's block"
        );
    }
    for number in 1..=6 {
        directory.insert(attachment(number));
    }
    assert_eq!(choose(&desired(), &directory, &[]), any(true));
    let mut bare = desired();
    bare.nodes[0].blocks.clear();
    assert_eq!(choose(&bare, &Directory::default(), &[]), any(true));
    bare.networks[0].network.subnets.remove(0);
    assert_eq!(choose(&bare, &Directory::default(), &[]), any(false));

    let gateway = choose(&desired(), &directory, &["10.1.0.1"]);
    assert!(matches!(gateway, Err(NoAddress::Refused(_))), "{gateway:?}");
}

#[test]
fn a_single_address_that_another_node_has_inside_our_block_is_not_given_away() {
    let mut desired = desired();
    let single = "10.1.0.2/32".parse().unwrap();
    let blocks = desired.nodes[1].blocks.get_mut(&blue()).unwrap();
    blocks.push(single);

    assert_eq!(v4(choose(&desired, &Directory::default(), &[])), "10.1.0.3");
    let error = choose(&desired, &Directory::default(), &["10.1.0.2"]).unwrap_err();
    assert!(error.error.contains("belongs to node b"), "{error}");
}

#[test]
fn an_address_that_an_endpoint_had_is_given_again_when_all_others_had_one_later() {
    let (desired, directory) = (desired(), Directory::default());
    let mut cooldown = Cooldown::default();
    let mut given = Vec::new();
    for _ in 0..7 {
        let at = (&directory, &cooldown);
        let chosen =
            choose_with_cooldown(Origin::File, &BTreeMap::new(), &desired, at, &[]).unwrap();
        let address = chosen.ipv4.unwrap().0;
        given.push(address.octets()[3]);
        cooldown.begin([OverlayAddress {
            vni: blue(),
            address: address.into(),
        }]);
    }

    // With equal times, the lowest comes first.
    assert_eq!(given, [2, 3, 4, 5, 6, 7, 2]);
    let at = (&directory, &cooldown);
    let requested =
        choose_with_cooldown(Origin::File, &BTreeMap::new(), &desired, at, &["10.1.0.7"]);
    assert_eq!(requested.unwrap().ipv4.unwrap().0.octets()[3], 7);
}

#[test]
fn more_is_leased_during_cooldown_as_long_as_others_have_enough() {
    let directory = Directory::default();
    let mut cooldown = Cooldown::default();
    cooldown.begin((0..8).map(|last| OverlayAddress {
        vni: blue(),
        address: [10, 1, 0, last].into(),
    }));
    let choose = |desired: &Desired, origin| {
        let at = (&directory, &cooldown);
        choose_with_cooldown(origin, &BTreeMap::new(), desired, at, &["fd00:1::9"])
    };
    let wants = LeaseRequest::Any { is_ipv4: true };

    assert_eq!(
        choose(&desired(), Origin::Managers),
        Err(NoAddress::WantsLease(wants))
    );
    assert!(choose(&desired(), Origin::ScarceManagers).is_ok());
    let mut crowded = desired();
    let others = crowded.nodes[1].blocks.get_mut(&blue()).unwrap();
    others.push("10.1.0.128/25".parse().unwrap());
    assert!(choose(&crowded, Origin::Managers).is_ok());
}
