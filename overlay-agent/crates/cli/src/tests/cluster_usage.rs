//! The grammar of swarm, node and network.

use overlay_api::types::{HostAddress, SwarmInit, SwarmJoin};

use super::{assert_wrong, verb};
use crate::arguments::{Verb, swarm::SwarmCommand};

fn init(line: &str) -> SwarmInit {
    let Verb::Swarm(SwarmCommand::Init(typed)) = verb(line) else {
        panic!("no init: {line}");
    };
    typed.into()
}

fn join(line: &str) -> SwarmJoin {
    let Verb::Swarm(SwarmCommand::Join(typed)) = verb(line) else {
        panic!("no join: {line}");
    };
    typed.into()
}

#[test]
fn init_without_options_leaves_all_to_the_agent() {
    assert_eq!(init("overlay swarm init"), SwarmInit::default());
}

#[test]
fn init_passes_its_options_on() {
    let request = init(
        "overlay swarm init --advertise-addr eth0:2378 --listen-addr [::]:2379 --data-path-addr \
         192.0.2.1 --data-path-port 4790 --gossip-port 7947 --default-addr-pool 10.8.0.0/16 \
         --default-addr-pool 10.9.0.0/16 --default-addr-pool-mask-length 26 --force-new-cluster \
         --availability drain",
    );

    let addresses = request.addresses;
    assert_eq!(addresses.advertise.unwrap().to_string(), "eth0:2378");
    assert_eq!(addresses.listen.unwrap().to_string(), "[::]:2379");
    let data_path = "192.0.2.1".parse().unwrap();
    assert_eq!(addresses.data_path, Some(HostAddress::Address(data_path)));
    assert_eq!(request.data_path_port, Some(4790));
    assert_eq!(request.gossip_port, Some(7947));
    assert_eq!(request.address_pools.len(), 2);
    assert_eq!(request.pool_mask_length, Some(26));
    assert!(request.force_new_cluster);
    assert_eq!(request.availability.to_string(), "drain");
}

#[test]
fn join_names_a_manager_with_its_port() {
    let line =
        "overlay swarm join --token x --availability pause --gossip-port 7947 manager.example";
    let request = join(line);

    assert_eq!(request.token.reveal(), "x");
    assert_eq!(request.remote, "manager.example:2377");
    assert_eq!(request.availability.to_string(), "pause");
    assert_eq!(request.gossip_port, Some(7947));
}

#[test]
fn a_token_is_in_no_log() {
    let typed = verb("overlay swarm join --token SWMTKN-1-secret 192.0.2.1");

    assert!(!format!("{typed:?}").contains("secret"));
}

#[test]
fn networks_are_not_lost_without_a_question() {
    for (line, is_asked) in [
        ("overlay network prune", true),
        ("overlay network prune --force", false),
        ("overlay network rm blue", false),
        ("overlay network rm ingress", true),
        ("overlay network rm --force ingress", false),
    ] {
        let Verb::Network(verb) = verb(line) else {
            panic!("no verb of networks: {line}");
        };
        assert_eq!(verb.warning().is_some(), is_asked, "{line}");
    }
}

#[test]
fn wrong_usage_of_swarm() {
    for (line, part) in [
        ("overlay swarm", "Usage: overlay swarm"),
        ("overlay swarm join 192.0.2.1", "--token <TOKEN>"),
        ("overlay swarm join --token x", "<HOST:PORT>"),
        (
            "overlay swarm join --token x http://a",
            "`//a` is not a valid port",
        ),
        (
            "overlay swarm join --token x a/b",
            "`a/b` is not a valid manager address: expected HOST:PORT",
        ),
        (
            "overlay swarm init --advertise-addr 10.0.0",
            "`10.0.0` is not a valid address or interface name",
        ),
        (
            "overlay swarm init --listen-addr eth0:0",
            "`0` is not a valid port",
        ),
        (
            "overlay swarm init --data-path-addr eth0:1",
            "`eth0:1` is not a valid address",
        ),
        (
            "overlay swarm init --data-path-port 80",
            "expected a number from 1024 to 49151",
        ),
        (
            "overlay swarm init --gossip-port 0",
            "expected a number from 1 to 65535",
        ),
        (
            "overlay swarm join --token x --gossip-port 0 a",
            "expected a number from 1 to 65535",
        ),
        (
            "overlay swarm init --default-addr-pool ten",
            "invalid value 'ten'",
        ),
        (
            "overlay swarm init --availability busy",
            "possible values: active, pause, drain",
        ),
        (
            "overlay swarm init --autolook",
            "unexpected argument '--autolook'",
        ),
        ("overlay swarm join-token", "<ROLE>"),
        (
            "overlay swarm join-token king",
            "possible values: worker, manager",
        ),
        ("overlay swarm update", "Usage: overlay swarm update"),
        (
            "overlay swarm update --cert-expiry 1s",
            "--cert-expiry must be at least 3600s",
        ),
        (
            "overlay swarm update --key-rotation soon",
            "expected a duration",
        ),
    ] {
        assert_wrong(line, part);
    }
}

#[test]
fn wrong_usage_of_node() {
    for (line, part) in [
        ("overlay node", "Usage: overlay node"),
        ("overlay node inspect", "<NODE>..."),
        (
            "overlay node ls --filter colour=red",
            "unknown filter `colour`: expected id, name",
        ),
        ("overlay node ls --filter role", "expected KEY=VALUE"),
        (
            "overlay node ls --filter role=king",
            "invalid role `king`: expected worker or manager",
        ),
        (
            "overlay node ls --filter membership=x",
            "invalid membership `x`: expected",
        ),
        ("overlay node update a", "nothing to update; specify"),
        ("overlay node update --label-add =x a", "missing name"),
        ("overlay node promote", "<NODE>..."),
        ("overlay node demote", "<NODE>..."),
        ("overlay node rm", "<NODE>..."),
    ] {
        assert_wrong(line, part);
    }
}

#[test]
fn wrong_usage_of_network() {
    for (line, part) in [
        ("overlay network", "Usage: overlay network"),
        ("overlay network create", "<NETWORK>"),
        (
            "overlay network create -d blue x",
            "possible values: overlay",
        ),
        (
            "overlay network create --subnet ten x",
            "invalid value 'ten'",
        ),
        (
            "overlay network create --ipv4=maybe x",
            "invalid value 'maybe'",
        ),
        (
            "overlay network create --aux-address 10.0.0.5 x",
            "is not a valid IP address: expected NAME=ADDRESS",
        ),
        (
            "overlay network create --label =x y",
            "missing name: expected NAME=VALUE",
        ),
        (
            "overlay network ls --filter scope=x",
            "invalid scope `x`: expected swarm",
        ),
        ("overlay network inspect", "<NETWORK>..."),
        ("overlay network rm", "<NETWORK>..."),
        ("overlay network connect blue", "<ENDPOINT>"),
        (
            "overlay network connect --ip 10.0.0.1 --ip 10.0.0.2 blue web",
            "are in the same address family",
        ),
        ("overlay network disconnect blue", "<ENDPOINT>"),
    ] {
        assert_wrong(line, part);
    }
}
