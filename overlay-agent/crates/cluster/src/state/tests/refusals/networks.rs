//! Networks.

use overlay_model::Role;

use super::{
    super::{
        super::{
            Change, CreateNetwork, Family, Init, Pool,
            RefusalKind::{self, BadRequest, Conflict, Forbidden, NotFound},
        },
        world::{World, address, id, init, net, nets, network_spec},
    },
    check,
};

const VXLANID_LIST: &str = "com.docker.network.driver.overlay.vxlanid_list";
const MTU: &str = "com.docker.network.driver.mtu";

fn creating(change: impl Fn(&mut CreateNetwork)) -> Change {
    let mut spec = network_spec(2, "back");
    change(&mut spec);
    Change::CreateNetwork(Box::new(spec))
}

/// A cluster with network `front`: 10.1.0.0/24, VNI 4096.
fn world() -> World {
    let mut world = World::with_nodes(1);
    world.create(CreateNetwork {
        subnets: nets(&["10.1.0.0/24"]),
        ..network_spec(1, "front")
    });
    world
}

#[test]
fn names() {
    let named = |name: &str| {
        let name = name.to_owned();
        creating(move |spec| spec.name.clone_from(&name))
    };
    check(
        &mut world(),
        [
            (named(""), BadRequest, "invalid network name ``"),
            (named("-x"), BadRequest, "invalid network name `-x`"),
            (named("a b"), BadRequest, "invalid network name `a b`"),
            (named("a/b"), BadRequest, "invalid network name `a/b`"),
            (
                named("host"),
                Forbidden,
                "operation is not permitted on predefined host network",
            ),
            (
                named("front"),
                Conflict,
                "network with name front already exists",
            ),
            (
                creating(|spec| spec.id = id(1)),
                Conflict,
                "network ID 0000000000000000000000001 is in use by network front",
            ),
            (
                creating(|spec| {
                    spec.labels.insert(String::new(), String::new());
                }),
                BadRequest,
                "invalid label: the name before `=` is empty",
            ),
        ],
    );
}

#[test]
fn subnets() {
    let with = |subnets: &[&str]| {
        let subnets = nets(subnets);
        creating(move |spec| spec.subnets.clone_from(&subnets))
    };
    check(
        &mut world(),
        [
            (
                with(&["10.2.0.1/24"]),
                BadRequest,
                "10.2.0.1/24 has host bits set",
            ),
            (
                with(&["10.2.0.0/31"]),
                BadRequest,
                "subnet 10.2.0.0/31 is too small for a gateway and a container",
            ),
            (
                with(&["fd00::/127"]),
                BadRequest,
                "subnet fd00::/127 is too small for a gateway and a container",
            ),
            (
                with(&["127.1.0.0/24"]),
                BadRequest,
                "127.1.0.0/24 contains loopback addresses (127.0.0.0/8)",
            ),
            (
                with(&["10.2.0.0/24", "10.2.0.0/25"]),
                BadRequest,
                "subnet 10.2.0.0/25 overlaps with subnet 10.2.0.0/24 of the same network",
            ),
            (
                with(&["10.0.0.0/8"]),
                Conflict,
                "subnet 10.0.0.0/8 overlaps with 10.1.0.0/24 of network front",
            ),
            (
                creating(|spec| {
                    spec.subnets = nets(&["192.168.7.0/24"]);
                    spec.host_routes = nets(&["0.0.0.0/0", "192.168.0.0/16"]);
                }),
                Conflict,
                "subnet 192.168.7.0/24 overlaps with the host's route to 192.168.0.0/16",
            ),
            (
                creating(|spec| spec.families.clear()),
                BadRequest,
                "IPv4 or IPv6 must be enabled",
            ),
        ],
    );
}

#[test]
fn ranges_gateways_and_kept_addresses() {
    type Wrong = fn(&mut CreateNetwork);
    let with = |change: Wrong| {
        creating(move |spec| {
            spec.subnets = nets(&["10.2.0.0/24"]);
            change(spec);
        })
    };
    let cases: [(Wrong, RefusalKind, &'static str); 9] = [
        (
            |spec| spec.ranges = nets(&["10.3.0.0/25"]),
            BadRequest,
            "no matching subnet for range 10.3.0.0/25",
        ),
        (
            |spec| spec.ranges = nets(&["10.2.0.0/23"]),
            BadRequest,
            "no matching subnet for range 10.2.0.0/23",
        ),
        (
            |spec| spec.ranges = nets(&["10.2.0.9/25"]),
            BadRequest,
            "10.2.0.9/25 has host bits set",
        ),
        (
            |spec| spec.ranges = nets(&["10.2.0.0/26", "10.2.0.64/26"]),
            BadRequest,
            "cannot configure multiple ranges (10.2.0.64/26, 10.2.0.0/26) on the same subnet \
             (10.2.0.0/24)",
        ),
        (
            |spec| spec.gateways = vec![address("fd00::1")],
            BadRequest,
            "no matching subnet for gateway fd00::1",
        ),
        (
            |spec| spec.gateways = vec![address("10.2.0.0")],
            BadRequest,
            "10.2.0.0 is the network address of subnet 10.2.0.0/24 and cannot be assigned",
        ),
        (
            |spec| spec.gateways = vec![address("10.2.0.255")],
            BadRequest,
            "10.2.0.255 is the broadcast address of subnet 10.2.0.0/24 and cannot be assigned",
        ),
        (
            |spec| spec.gateways = vec![address("10.2.0.1"), address("10.2.0.2")],
            BadRequest,
            "cannot configure multiple gateways (10.2.0.2, 10.2.0.1) for the same subnet \
             (10.2.0.0/24)",
        ),
        (
            |spec| spec.kept = vec![address("10.4.0.1")],
            BadRequest,
            "no matching subnet for aux-address 10.4.0.1",
        ),
    ];
    let cases = cases.map(|(change, kind, words)| (with(change), kind, words));
    check(&mut world(), cases);
}

#[test]
fn options() {
    let with = |option: &str, value: &str| {
        let (option, value) = (option.to_owned(), value.to_owned());
        creating(move |spec| {
            spec.options.insert(option.clone(), value.clone());
        })
    };
    check(
        &mut world(),
        [
            (
                with(VXLANID_LIST, "4096"),
                Conflict,
                "VNI 4096 is in use by network front",
            ),
            (
                with(VXLANID_LIST, "5000,5001"),
                BadRequest,
                "invalid option com.docker.network.driver.overlay.vxlanid_list=5000,5001: expected a single VNI from 1 to \
                 16777215",
            ),
            (
                with(VXLANID_LIST, "16777216"),
                BadRequest,
                "invalid option com.docker.network.driver.overlay.vxlanid_list=16777216: invalid VNI 16777216: \
                 must be between 1 and 16777215",
            ),
            (
                with("encrypted", "perhaps"),
                BadRequest,
                "invalid option encrypted=perhaps: expected `true`, `false` or no value",
            ),
            (
                with(MTU, "575"),
                BadRequest,
                "invalid option com.docker.network.driver.mtu=575: must be at least 576 for IPv4",
            ),
            (
                with(MTU, "65486"),
                BadRequest,
                "invalid option com.docker.network.driver.mtu=65486: must be at most 65485 to allow for 50 bytes of outer \
                 headers",
            ),
            (
                with(MTU, "-1"),
                BadRequest,
                "invalid option com.docker.network.driver.mtu=-1: expected a number from 576 to 65485",
            ),
            (
                with("", "x"),
                BadRequest,
                "invalid option: the name before `=` is empty",
            ),
        ],
    );
}

#[test]
fn a_network_that_cannot_go() {
    let mut world = world();
    let remove = |number, endpoints| Change::RemoveNetwork {
        network: id(number),
        endpoints,
    };
    check(
        &mut world,
        [
            (
                remove(9, 0),
                NotFound,
                "network 0000000000000000000000009 not found",
            ),
            (
                remove(1, 2),
                Conflict,
                "network front has active endpoints (2)",
            ),
        ],
    );
}

#[test]
fn exhausted_pools() {
    let mut world = World::empty();
    world.make(Change::Init(Box::new(Init {
        pools: vec![Pool {
            net: net("10.7.0.0/25"),
            mask_length: 26,
        }],
        ..init()
    })));
    world.make(Change::Join(Box::new(super::super::world::join(
        1,
        Role::Manager,
    ))));
    world.create(network_spec(1, "one"));
    check(
        &mut world,
        [
            (
                creating(|spec| spec.host_routes = nets(&["10.7.0.64/32"])),
                Conflict,
                "all predefined address pools have been fully subnetted (IPv4)",
            ),
            (
                creating(|spec| {
                    spec.families = [Family::Ipv6].into();
                    spec.host_routes = nets(&["fd00::/8"]);
                }),
                Conflict,
                "all predefined address pools have been fully subnetted (IPv6)",
            ),
        ],
    );
    world.create(network_spec(2, "two"));
    check(
        &mut world,
        [(
            Change::CreateNetwork(Box::new(network_spec(3, "three"))),
            Conflict,
            "all predefined address pools have been fully subnetted (IPv4)",
        )],
    );
}
