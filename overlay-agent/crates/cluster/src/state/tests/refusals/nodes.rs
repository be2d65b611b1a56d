//! Nodes that join, change and leave.

use std::collections::BTreeSet;

use overlay_model::{Availability, Role};

use super::{
    super::{
        super::{
            Change, Join,
            RefusalKind::{BadRequest, Conflict, Forbidden, NotFound},
        },
        world::{World, address, join, leave, node, remove, set_role},
    },
    check,
};

const NO_NODE_9: &str = "node 0000000000000000000000009 not found";

fn joining(number: u8, change: impl Fn(&mut Join)) -> Change {
    let mut join = join(number, Role::Worker);
    change(&mut join);
    Change::Join(Box::new(join))
}

fn demote(number: u128, down: &[u128]) -> Change {
    set_role(number, Role::Worker, down)
}

#[test]
fn a_node_that_cannot_join() {
    let mut world = World::with_nodes(3);
    world.remove_node(3).unwrap();
    check(
        &mut world,
        [
            (
                joining(3, |_| ()),
                Forbidden,
                "node 0000000000000000000000003 was removed from the cluster",
            ),
            (
                joining(4, |join| join.hostname = "a host".to_owned()),
                BadRequest,
                "invalid hostname `a host`",
            ),
            (
                joining(4, |join| join.hostname = String::new()),
                BadRequest,
                "invalid hostname ``",
            ),
            (
                joining(4, |join| join.data_path = address("127.0.0.1")),
                BadRequest,
                "data path address 127.0.0.1 is a loopback address",
            ),
            (
                joining(4, |join| join.data_path = address("255.255.255.255")),
                BadRequest,
                "data path address 255.255.255.255 is the broadcast address",
            ),
            (
                joining(4, |join| join.gossip.set_ip(address("0.0.0.0"))),
                BadRequest,
                "gossip address 0.0.0.0 is the unspecified address",
            ),
            (
                joining(4, |join| join.control.set_ip(address("ff02::1"))),
                BadRequest,
                "control address ff02::1 is a multicast address",
            ),
            (
                joining(4, |join| join.data_path = address("2001:db8::4")),
                BadRequest,
                "data path address 2001:db8::4 is in a different address family than the other nodes (192.0.2.1)",
            ),
            (
                joining(4, |join| join.data_path = address("192.0.2.2")),
                Conflict,
                "data path address 192.0.2.2 is in use by active node host-2 (0000000000000000000000002)",
            ),
            (
                joining(1, |_| ()),
                Conflict,
                "node 0000000000000000000000001 is the last manager of the cluster; without it, all cluster state would \
                 be lost",
            ),
        ],
    );
}

#[test]
fn a_node_that_cannot_change_or_go() {
    let mut world = World::with_nodes(2);
    let last = "node 0000000000000000000000001 is the last manager of the cluster; without it, all cluster state would be lost";
    check(
        &mut world,
        [
            (demote(9, &[]), NotFound, NO_NODE_9),
            (leave(9, &[]), NotFound, NO_NODE_9),
            (remove(9, true, true), NotFound, NO_NODE_9),
            (
                Change::SetAvailability {
                    node: node(9),
                    availability: Availability::Drain,
                },
                NotFound,
                NO_NODE_9,
            ),
            (
                Change::ForceNewCluster { node: node(9) },
                NotFound,
                NO_NODE_9,
            ),
            (
                Change::SetLabels {
                    node: node(2),
                    add: [("rack".to_owned(), "7".to_owned())].into(),
                    remove: ["zone".to_owned()].into(),
                },
                NotFound,
                "label zone not found on node 0000000000000000000000002",
            ),
            (
                Change::SetLabels {
                    node: node(2),
                    add: [(String::new(), "7".to_owned())].into(),
                    remove: BTreeSet::new(),
                },
                BadRequest,
                "invalid label: the name before `=` is empty",
            ),
            (demote(1, &[]), Conflict, last),
            (leave(1, &[]), Conflict, last),
            (
                remove(1, true, true),
                Conflict,
                "node 0000000000000000000000001 is a cluster manager and is a member of the raft \
                 cluster",
            ),
            (
                remove(2, false, false),
                Conflict,
                "node 0000000000000000000000002 is not down and can't be removed",
            ),
        ],
    );
}

#[test]
fn a_manager_without_whom_nothing_can_be_decided() {
    let mut world = World::with_nodes(3);
    world.promote(2);
    world.promote(3);
    let words = "without node 0000000000000000000000002 the cluster would lose quorum and accept no further changes (reachable \
         managers: 1 of 2)";
    check(
        &mut world,
        [
            (demote(2, &[3]), Conflict, words),
            (leave(2, &[3]), Conflict, words),
        ],
    );

    world.make(demote(3, &[3]));
}
