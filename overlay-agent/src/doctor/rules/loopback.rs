//! Finds input rules that expect 127.0.0.1 at the loopback device alone.

use std::net::Ipv4Addr;

use overlay_api::types::Check;
use overlay_model::TransitPools;

use super::{
    ANY_PORT, NAME,
    doubts::Doubts,
    evaluate::{Rules, Verdict},
    packet::{Packet, Path},
};
use crate::{
    doctor::fail,
    host_network::{front, gateway_name, host_address},
};

/// The replies to the host's connections to a published port at 127.0.0.1 arrive at the gateway.
pub(super) fn check(rules: &Rules<'_>, pools: TransitPools, doubts: &mut Doubts) -> Option<Check> {
    let gateway = gateway_name(pools);
    let reply = |destination| Packet {
        port: Some(ANY_PORT),
        is_established: true,
        ..Packet::new(front(pools, true), destination, Path::In(Some(gateway)))
    };
    let to_host = reply(host_address(pools, true));
    // Another check reports a rule that drops all replies.
    if rules.verdict(&to_host) != Verdict::Passes {
        return None;
    }
    let to_loopback = Packet {
        original: Some((to_host.destination, to_host.port)),
        ..reply(Ipv4Addr::LOCALHOST.into())
    };
    let traffic = "this host's connections to published ports at 127.0.0.1";
    let rule = doubts.dropping(rules.verdict(&to_loopback), traffic, &to_loopback)?;
    Some(fail(
        NAME,
        format!(
            "this host cannot reach the ports that the agent publishes at 127.0.0.1: their replies are dropped by {rule}"
        ),
        format!(
            "accept them before that rule: `iptables -I INPUT -i {gateway} -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT`, \
             or `iifname {gateway} ct state established,related accept` in nftables"
        ),
    ))
}
