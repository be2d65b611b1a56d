mod glibc;

use std::net::IpAddr;

use overlay_dns::{DnsClient, Zone};
use overlay_model::{Claim, NamespaceId, NodeId, TaskState};

use super::*;
use crate::{shared::Directory, testing};

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn vni(number: u32) -> Vni {
    Vni::try_from(number).unwrap()
}

fn pools() -> [ipnet::IpNet; 2] {
    ["100.127.0.0/16", "fd6f:7665:726c::/64"].map(|pool| pool.parse().unwrap())
}

/// The endpoint `c<number>` in a network, at a transit position, in the namespace of another one.
fn endpoint(number: u8, network: u32, transit: Option<u32>, inode: u64) -> Attachment {
    let mut attachment = testing::attachment(number);
    attachment.vni = vni(network);
    attachment.transit = transit;
    attachment.namespace.inode = inode;
    attachment.created = number.into();
    attachment
}

#[test]
fn a_client_is_on_all_networks_of_its_namespace_in_the_order_in_which_it_joined_them() {
    let mut directory = Directory::default();
    directory.insert(endpoint(1, 4099, Some(1), 7));
    directory.insert(endpoint(2, 4096, None, 7));
    directory.insert(endpoint(3, 4097, Some(3), 8));
    let mut cut_off = endpoint(4, 4098, Some(4), 7);
    cut_off.conflict = Some("lost".to_owned());
    directory.insert(cut_off);

    let behind = |text: &str| clients::behind(&directory, &Zone::default(), &pools(), ip(text));

    let namespace = |inode| NamespaceId {
        inode,
        ..testing::attachment(1).namespace
    };
    let first = Some(DnsClient::plain(namespace(7), vec![vni(4099), vni(4096)]));
    assert_eq!(behind("100.127.0.1"), first);
    assert_eq!(behind("fd6f:7665:726c::1"), first);
    let other = Some(DnsClient::plain(namespace(8), vec![vni(4097)]));
    assert_eq!(behind("100.127.0.3"), other);
    for stranger in [
        "100.127.0.2",
        "100.127.0.9",
        "10.1.0.2",
        "127.0.0.1",
        "169.254.53.53",
        "::1",
    ] {
        assert_eq!(behind(stranger), None, "{stranger}");
    }
}

#[test]
fn a_detached_endpoint_asks_no_more() {
    let mut directory = Directory::default();
    let endpoint = endpoint(1, 4096, Some(1), 7);
    let id = endpoint.id.clone();
    directory.insert(endpoint);

    directory.remove(&id);

    assert_eq!(
        clients::behind(&directory, &Zone::default(), &pools(), ip("100.127.0.1")),
        None
    );
}

#[test]
fn what_is_claimed_has_names_until_it_is_withdrawn() {
    let names = Names::default();
    let claim = Claim {
        origin: overlay_model::policy::Origin::Plain,
        vni: vni(4096),
        address: ip("10.1.0.2"),
        name: "box".to_owned(),
        endpoint: "ab".repeat(32),
        mac: None,
        aliases: Vec::new(),
        task: Some(overlay_model::TaskClaim {
            service: overlay_model::ServiceId::from_random(1),
            state: TaskState::Running,
        }),
        index: 1,
    };
    let place = OverlayAddress {
        vni: claim.vni,
        address: ip("10.1.0.9"),
    };

    names.claim(&claim);
    names.claims(&[(place, Some((NodeId::from_random(2), claim.clone())))]);
    assert_eq!(names.zone().addresses(), 2);

    names.withdraw(claim.vni, claim.address);
    names.claims(&[(place, None)]);
    assert_eq!(names.zone().addresses(), 0);
}

#[test]
fn internal_networks_of_a_configuration_file_are_internal_for_names_too() {
    let mut desired = testing::desired();
    desired.networks[0].internal = true;

    let facts = networks(&desired);

    assert!(facts[&testing::blue()].is_internal);
}

#[test]
fn inherited_names_last_until_their_node_has_answered_or_failed() {
    let names = Names::default();
    let places = ["10.1.0.2", "10.1.1.2", "10.1.1.3"].map(|address| OverlayAddress {
        vni: vni(4096),
        address: ip(address),
    });
    let remote = || {
        names
            .zone()
            .remote_endpoints()
            .iter()
            .map(|it| it.0)
            .collect::<Vec<_>>()
    };
    let endpoint = Endpoint::new("box", "ab", &[]);
    names.inherit(places.map(|place| (place, endpoint.clone())).into());

    names.forget_inherited(&[(vni(4096), "10.1.1.0/24".parse().unwrap())].into());
    assert_eq!(remote().len(), 2);
    assert!(!remote().contains(&places[0]));

    let claim = Claim {
        origin: overlay_model::policy::Origin::Plain,
        vni: vni(4096),
        address: places[1].address,
        name: "box".to_owned(),
        endpoint: "ab".to_owned(),
        mac: None,
        aliases: Vec::new(),
        task: None,
        index: 1,
    };
    names.claims(&[(places[1], Some((NodeId::from_random(2), claim)))]);
    names.forget_inherited(&[].into());
    assert_eq!(remote(), [places[1]]);
}
