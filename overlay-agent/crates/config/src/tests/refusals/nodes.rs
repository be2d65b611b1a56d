//! Names, and nodes with their addresses.

use super::refused;
use crate::tests::with;

#[test]
fn a_bad_name() {
    refused(
        &with("name: blue", "name: deep blue"),
        "agent.yaml: cluster.networks[0].name: invalid name `deep blue`: must be 1 to 64 letters, digits, `-`, `_` \
         or `.`, starting with a letter or digit",
    );
    refused(
        &with("name: b\n", "name: ''\n"),
        "agent.yaml: cluster.nodes[1].name: invalid name ``: must be 1 to 64 letters, digits, `-`, `_` or `.`, \
         starting with a letter or digit",
    );
}

#[test]
fn a_name_twice() {
    refused(
        &with("name: b\n", "name: a\n"),
        "agent.yaml: cluster.nodes[1].name: duplicate name a; rename or remove one of the entries",
    );
    refused(
        &with(
            "  networks:",
            "  networks:\n    - {name: blue, vni: 7, subnets: [10.9.0.0/24]}",
        ),
        "agent.yaml: cluster.networks[1].name: duplicate name blue; rename or remove one of the entries",
    );
    refused(
        &with(
            "{blue: [10.1.0.64/26]}",
            "{blue: [10.1.0.64/26], blue: [10.1.0.128/26]}",
        ),
        "agent.yaml: cluster.nodes[b].blocks.blue: duplicate name blue; rename or remove one of the entries",
    );
}

#[test]
fn a_node_that_is_none_of_the_nodes() {
    refused(
        &with("node: a", "node: c"),
        "agent.yaml: node: c is not listed in cluster.nodes (a, b); set `node:` to one of them, or add it",
    );
    refused(
        "{node: a, cluster: {mode: static, nodes: []}}",
        "agent.yaml: node: a is not listed in cluster.nodes (none defined); set `node:` to one of them, or add \
         it",
    );
}

#[test]
fn an_address_that_is_none() {
    refused(
        &with("192.0.2.1", "192.0.2"),
        "agent.yaml: cluster.nodes[a].address: `192.0.2` is not a valid IP address: expected an address such as 192.0.2.1 \
         or \"2001:db8::1\"",
    );
    refused(
        &with("address: 10.1.0.200", "address: ten"),
        "agent.yaml: cluster.nodes[b].endpoints[0]: `ten` is not a valid IP address: expected an address such as \
         10.1.0.200 or \"fd00:1::200\"",
    );
    refused(
        &with("vni: 4096", "vni: 4096, gateway: [one]"),
        "agent.yaml: cluster.networks[blue].gateway: `one` is not a valid IP address: expected an address such as \
         10.1.0.1 or \"fd00:1::1\"",
    );
}

#[test]
fn an_address_no_node_can_have() {
    for (address, what) in [
        ("0.0.0.0", "the unspecified address"),
        ("127.0.0.1", "a loopback address"),
        ("224.0.0.1", "a multicast or broadcast address"),
        ("255.255.255.255", "a multicast or broadcast address"),
        (
            "fe80::1",
            "a link-local address, which is ambiguous without an interface",
        ),
        ("::ffff:192.0.2.1", "an IPv4-mapped IPv6 address"),
    ] {
        refused(
            &with("192.0.2.1", address),
            &format!(
                "agent.yaml: cluster.nodes[a].address: {address} is {what}; use the address at which other nodes \
                 can reach this node"
            ),
        );
    }
}

#[test]
fn an_address_of_two_nodes() {
    refused(
        &with("192.0.2.2", "192.0.2.1"),
        "agent.yaml: cluster.nodes[b].address: 192.0.2.1 is already in use by node a; node addresses must be \
         unique",
    );
}

#[test]
fn nodes_of_both_families() {
    refused(
        &with("192.0.2.2", "2001:db8::2"),
        "agent.yaml: cluster.nodes[b].address: 2001:db8::2 is IPv6, but node a has 192.0.2.1; all nodes must use \
         the same address family",
    );
}

#[test]
fn keys_of_the_other_mode() {
    refused(
        &with("mode: static", "mode: swarm"),
        "agent.yaml: cluster.nodes: this key requires cluster.mode: static; remove it or change the mode",
    );
    refused(
        "cluster: {mode: swarm, networks: []}",
        "agent.yaml: cluster.networks: this key requires cluster.mode: static; remove it or change the mode",
    );
    refused(
        &with("mode: static", "mode: static\n  gossip_port: 7946"),
        "agent.yaml: cluster.gossip_port: this key requires cluster.mode: swarm; remove it or change the mode",
    );
    refused(
        "node: a\ncluster: {mode: static}",
        "agent.yaml: cluster.nodes: no nodes are defined; list the hosts, or set cluster.mode to swarm",
    );
}

#[test]
fn a_place_in_a_swarm_that_nobody_can_reach() {
    for (key, value, message) in [
        (
            "listen",
            "eth0",
            "`eth0` is not a valid address: expected an IP address with an optional port, such as 192.0.2.1 or \
             \"[2001:db8::1]:2377\"",
        ),
        (
            "advertise",
            "0.0.0.0",
            "0.0.0.0 is the unspecified address; use the address at which other nodes can reach this node",
        ),
        (
            "data_path",
            "127.0.0.1",
            "127.0.0.1 is a loopback address; use the address at which other nodes can reach this node",
        ),
        ("gossip_port", "0", "0 is out of range: expected 1 to 65535"),
        (
            "control_port",
            "65536",
            "65536 is out of range: expected 1 to 65535",
        ),
    ] {
        refused(
            &format!("cluster: {{mode: swarm, {key}: {value}}}"),
            &format!("agent.yaml: cluster.{key}: {message}"),
        );
    }
}
