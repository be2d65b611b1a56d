//! The text of the chains that keep a host from routing for others where only the agent has turned forwarding on. Pure.

use overlay_model::TransitPools;

use super::chains::{Chain, FIRST, family, hook};
use crate::host_network::{
    docker_gateway::NAME as BRIDGE,
    gateway::{NEAR, behind_gateway},
};

const BETWEEN_BRIDGES: &str = "meta iifkind \"bridge\" meta oifkind \"bridge\"";

/// `unguarded` has, for IPv4 and IPv6, the interfaces whose packets may pass, or `None` for all.
pub(super) fn chains(
    unguarded: [Option<Vec<String>>; 2],
    pools: TransitPools,
) -> Option<Vec<Chain>> {
    let mut others = Vec::new();
    let on_bridge = pools.bridge.iter().flat_map(|_| [true, false]);
    let addresses = on_bridge.flat_map(|is_v4| behind_gateway(pools, is_v4));
    let ours = addresses.flat_map(|net| {
        let ip = family(net.addr().is_ipv4());
        [("saddr", "iifname"), ("daddr", "oifname")]
            .map(|(field, side)| format!("{ip} {field} {net} {side} \"{BRIDGE}\" accept"))
    });
    for (family, names) in ["ipv4", "ipv6"].into_iter().zip(unguarded) {
        let Some(names) = names else { continue };
        // nft cannot quote these.
        let names = names.iter().filter(|name| !name.contains('"'));
        others.extend(names.map(|name| format!("meta nfproto {family} iifname \"{name}\" accept")));
        others.push(format!("meta nfproto {family} drop"));
    }
    let forwarded = vec![
        format!("iifname \"{NEAR}\" accept"),
        format!("oifname \"{NEAR}\" accept"),
        format!("{BETWEEN_BRIDGES} accept"),
        "goto others".to_owned(),
    ];
    // `br_netfilter` shows bridged packets to the forward hook, too. Only routed ones still have an input device behind it.
    let routed = vec![format!("{BETWEEN_BRIDGES} goto between_bridges")];
    let between_bridges = vec![
        "ip6 saddr fe80::/10 accept".to_owned(),
        "fib saddr type != local fib daddr type unicast goto others".to_owned(),
    ];
    (!others.is_empty()).then(|| {
        vec![
            ("others", None, ours.chain(others).collect()),
            ("between_bridges", None, between_bridges),
            (
                "forwarded",
                Some(hook("filter", "forward", FIRST)),
                forwarded,
            ),
            ("routed", Some(hook("filter", "postrouting", FIRST)), routed),
        ]
    })
}
