//! The text of the chains that show forward rules an address of 172.16.0.0/12 in place of all IPv4 addresses behind the gateway.
//! Connection tracking knows the true ones. Pure.

use std::net::IpAddr;

use overlay_datapath::bpf::FIREWALL_ALIAS;

use super::chains::{Chain, FIRST, Table, hook};
use crate::host_network::gateway::NEAR;

pub(super) fn chains(table: &Table) -> [Chain; 3] {
    let (alias, pool) = (IpAddr::from(FIREWALL_ALIAS), table.pool);
    let before = [(table.coming(), "saddr"), (table.inward(), "daddr")]
        .map(|(side, field)| format!("{side} ip {field} set {alias} accept"));
    let inward = format!("ip daddr {alias} oifname {}", table.devices());
    let outward = match table.pools.bridge {
        Some(_) => String::new(),
        None => format!("iifname \"{NEAR}\" "),
    };
    let behind = vec![
        format!("{inward} ct direction reply ip daddr set ct original ip saddr accept"),
        format!("{inward} ip daddr set ct reply ip saddr accept"),
        // In the other direction, NAT replaces the source anyway.
        format!(
            "ip saddr {alias} ct direction original {outward}ip saddr set ct original ip saddr"
        ),
    ];
    // Resets and errors of the target `REJECT`.
    let refusals = format!(
        "ip daddr {alias} ct direction reply ct original ip saddr {pool} ip daddr set ct original ip saddr"
    );
    [
        (
            "before_firewall",
            Some(hook("filter", "forward", FIRST)),
            before.into(),
        ),
        (
            "behind_firewall",
            Some(hook("filter", "postrouting", FIRST)),
            behind,
        ),
        (
            "refusals",
            Some(hook("route", "output", -150)),
            vec![refusals],
        ),
    ]
}
