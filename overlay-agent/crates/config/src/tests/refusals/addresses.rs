//! Blocks and endpoints.

use super::refused;
use crate::tests::with;

#[test]
fn a_network_that_is_not_there() {
    refused(
        &with("{blue: [10.1.0.64/26]}", "{green: [10.1.0.64/26]}"),
        "agent.yaml: cluster.nodes[b].blocks.green: network green not found in cluster.networks (blue); correct \
         the name or add the network",
    );
    refused(
        &with("{network: blue", "{network: green"),
        "agent.yaml: cluster.nodes[b].endpoints[0]: network green not found in cluster.networks (blue); correct \
         the name or add the network",
    );
}

#[test]
fn a_block_outside_its_network() {
    refused(
        &with("10.1.0.64/26", "10.1.1.0/26"),
        "agent.yaml: cluster.nodes[b].blocks.blue: 10.1.1.0/26 is outside the network's subnets (10.1.0.0/24, \
         fd00:1::/64); choose a range within one of them",
    );
    refused(
        &with("10.1.0.64/26", "10.1.0.0/16"),
        "agent.yaml: cluster.nodes[b].blocks.blue: 10.1.0.0/16 is outside the network's subnets (10.1.0.0/24, \
         fd00:1::/64); choose a range within one of them",
    );
}

#[test]
fn blocks_that_overlap() {
    let of_a = "agent.yaml: cluster.nodes[b].blocks.blue:";
    let end = "of node a in the same network; blocks must not overlap";
    refused(
        &with("10.1.0.64/26", "10.1.0.32/28"),
        &format!("{of_a} 10.1.0.32/28 overlaps 10.1.0.0/26 {end}"),
    );
    refused(
        &with("10.1.0.64/26", "10.1.0.0/25"),
        &format!("{of_a} 10.1.0.0/25 overlaps 10.1.0.0/26 {end}"),
    );
    refused(
        &with("10.1.0.0/26, ", "10.1.0.0/26, 10.1.0.0/28, "),
        &format!("{of_a} 10.1.0.0/28 overlaps 10.1.0.0/26 {end}").replace("nodes[b]", "nodes[a]"),
    );
}

#[test]
fn an_endpoint_outside_its_network() {
    refused(
        &with("address: 10.1.0.200", "address: 10.2.0.200"),
        "agent.yaml: cluster.nodes[b].endpoints[0]: 10.2.0.200 is outside the network's subnets (10.1.0.0/24, \
         fd00:1::/64); choose an address within one of them",
    );
}

#[test]
fn an_endpoint_at_an_address_that_is_taken() {
    refused(
        &with("address: 10.1.0.200", "address: 10.1.0.1"),
        "agent.yaml: cluster.nodes[b].endpoints[0]: 10.1.0.1 is the gateway of 10.1.0.0/24; choose another address \
         or change `gateway`",
    );
    refused(
        &with("address: 10.1.0.200", "address: 10.1.0.255"),
        "agent.yaml: cluster.nodes[b].endpoints[0]: 10.1.0.255 is the broadcast address of 10.1.0.0/24 and cannot \
         be assigned; choose another address",
    );
    refused(
        &with(
            "endpoints: [",
            "endpoints: [{network: blue, address: 10.1.0.200}, ",
        ),
        "agent.yaml: cluster.nodes[b].endpoints[1]: duplicate address 10.1.0.200 in network blue, also listed at \
         cluster.nodes[b].endpoints[0]; remove one of the entries",
    );
}

#[test]
fn a_bad_ethernet_address() {
    refused(
        &with("02:42:0a:01:00:c8", "02:42:0a:01:00"),
        "agent.yaml: cluster.nodes[b].endpoints[0]: invalid MAC address `02:42:0a:01:00`: expected \
         six hexadecimal bytes such as 02:42:0a:01:00:05",
    );
    refused(
        &with("02:42:0a:01:00:c8", "03:42:0a:01:00:c8"),
        "agent.yaml: cluster.nodes[b].endpoints[0]: 03:42:0a:01:00:c8 is a multicast or zero address; use a \
         unicast address such as 02:42:0a:01:00:05",
    );
}
