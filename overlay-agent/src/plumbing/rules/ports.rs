//! The text of the chains that list the published ports. Pure.
//!
//! NAT keeps the port, by which the programs find the service. Where Docker's forward rules would see the task's port, it is
//! written into the packet for as long as they look.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use overlay_model::{Forwarded, PortKey, Protocol};

use super::chains::{Chain, before_firewall, family};
use crate::plumbing::front;

pub(super) fn chains(is_v4: bool, forwarded: &Forwarded) -> Vec<Chain> {
    let range = |key: &PortKey| {
        let last = key.is_range().then(|| format!("-{}", key.ports().end()));
        (*key, format!("{}{}", key.port, last.unwrap_or_default()))
    };
    let mut published = Vec::new();
    for (ports, verdict) in [
        (sets(is_v4, forwarded.taken.iter().map(range)), "accept"),
        (sets(is_v4, forwarded.yielded.iter().map(range)), "accept"),
        (sets(is_v4, forwarded.ports.keys().map(range)), "goto front"),
    ] {
        published.extend(
            ports
                .iter()
                .map(|(protocol, at, ports)| format!("{at}{protocol} dport {ports} {verdict}")),
        );
    }

    let moved = forwarded
        .ports
        .iter()
        .filter(|(key, seen)| key.port != **seen && key.protocol != Protocol::Sctp);
    let pairs = moved.flat_map(|(key, seen)| {
        let pairs = key.ports().zip(*seen..=u16::MAX);
        pairs.map(|(published, seen)| (*key, format!("{published} : {seen}")))
    });
    let maps = sets(is_v4, pairs);
    let (ip, front) = (family(is_v4), front(is_v4));
    let show = [("daddr", "dport"), ("saddr", "sport")]
        .into_iter()
        .flat_map(|(address, field)| {
            maps.iter().flat_map(move |(protocol, at, map)| {
                set_port(
                    *protocol,
                    &format!("{ip} {address} {front} ct status dnat {at}"),
                    &format!("{field} set {PUBLISHED} map {map}"),
                )
            })
        });
    // Not limited to the moved ports: before 1.0.7, nft cannot read its own listing of such a match.
    let protocols: BTreeSet<Protocol> = maps.iter().map(|(protocol, ..)| *protocol).collect();
    let restore = protocols
        .into_iter()
        .flat_map(|protocol| set_port(protocol, "", &format!("dport set {PUBLISHED}")));
    let local = if is_v4 || forwarded.has_ipv6 {
        vec![format!("dnat to {front}")]
    } else {
        // The host would hand them to Docker's socket, which never answers.
        vec![
            "meta l4proto tcp reject with tcp reset".to_owned(),
            "reject".to_owned(),
        ]
    };
    vec![
        (
            "front",
            None,
            local
                .iter()
                .map(|rule| format!("fib daddr type local {rule}"))
                .collect(),
        ),
        ("published", None, published),
        before_firewall(is_v4, show.collect()),
        ("published_port", None, restore.collect()),
    ]
}

const PUBLISHED: &str = "ct original proto-dst";

/// For each protocol and address of a family: the match for the address, and the set of its elements.
fn sets(
    is_v4: bool,
    elements: impl Iterator<Item = (PortKey, String)>,
) -> Vec<(Protocol, String, String)> {
    let mut sets: BTreeMap<(Protocol, IpAddr), Vec<String>> = BTreeMap::new();
    for (key, element) in elements.filter(|(key, _)| key.address.is_ipv4() == is_v4) {
        sets.entry((key.protocol, key.address))
            .or_default()
            .push(element);
    }
    let sets = sets.into_iter().map(|((protocol, address), elements)| {
        let at = (!address.is_unspecified())
            .then(|| format!("ct original {} daddr {address} ", family(is_v4)));
        (
            protocol,
            at.unwrap_or_default(),
            format!("{{ {} }}", elements.join(", ")),
        )
    });
    sets.collect()
}

/// Older versions of nft take a missing UDP checksum for one that they must correct.
fn set_port(protocol: Protocol, condition: &str, statement: &str) -> Vec<String> {
    let (condition, statement) = (
        format!("meta l4proto {protocol} {condition}"),
        format!("{protocol} {statement}"),
    );
    if protocol != Protocol::Udp {
        return vec![format!("{condition}{statement}")];
    }
    vec![
        format!("{condition}udp checksum != 0 {statement}"),
        format!("{condition}udp checksum 0 {statement} udp checksum set 0"),
    ]
}
