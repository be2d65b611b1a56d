//! The text of the chains around the administrator's forward rules. Pure.
//!
//! One chain before them makes a packet look as it would with Docker's drivers. One behind them undoes that, and sends a copy
//! on its way, so that no later chain has a say.

use std::{collections::BTreeMap, net::IpAddr};

use ipnet::IpNet;
use overlay_datapath::bpf::{
    DISGUISE,
    marks::{MARK_FORWARDED, TRACKED},
};
use overlay_model::{PortTargets, Protocol};

use super::chains::{Chain, Family, hook, set_priority};
use crate::plumbing::{firewall::Passage, gateway::NEAR};

/// The chain that only exists while packets pass such rules.
pub(crate) const BEFORE: &str = "before_firewall";

pub(super) fn chains(
    family: &Family,
    pool: IpNet,
    passage: &Passage,
    targets: &PortTargets,
) -> Vec<Chain> {
    let (ip, programs, disguise) = (family.name, pool.network(), IpAddr::from(DISGUISE));
    let is_client = format!("ct reply {ip} saddr {programs}");
    let is_container = format!("ct original {ip} saddr {pool}");
    let (leaves, arrives) = (
        format!("iifname \"{NEAR}\""),
        format!("iifname != \"{NEAR}\""),
    );
    let others = format!("meta mark != {MARK_FORWARDED:#x} accept");
    let mut before = vec![others.clone()];
    before.extend(task_ports(family, targets).map(|rule| format!("{ip} daddr {programs} {rule}")));
    let mut behind = vec![
        others,
        "meta mark set 0x0 meta priority set 0".to_owned(),
        format!("{is_client} goto admitted"),
    ];
    // Resets and errors of the target `REJECT`.
    let mut refusals = vec![format!(
        "{is_client} meta l4proto tcp {}",
        set_priority(TRACKED)
    )];
    // Transit addresses of IPv6 are private as they are.
    if family.is_v4() {
        let transit = "set ct original ip saddr";
        before.extend([
            format!("ip daddr {programs} ip daddr set {disguise} accept"),
            format!("{leaves} {is_container} ip saddr set {disguise}"),
            format!("{arrives} {is_container} ip daddr set {disguise}"),
        ]);
        behind.extend([
            format!("{leaves} {is_container} ip saddr {transit}"),
            format!("{arrives} {is_container} ip daddr {transit}"),
        ]);
        refusals.push(format!(
            "ip daddr {disguise} {is_container} ip daddr {transit}"
        ));
    }
    behind.extend([
        format!("{arrives} goto deliver"),
        "ct status dnat ct state != related jump untranslate".to_owned(),
        "goto copy".to_owned(),
    ]);
    let forward = |priority| Some(hook("filter", "forward", priority));
    vec![
        (BEFORE, forward(passage.start - 1), before),
        ("behind_firewall", forward(passage.end), behind),
        ("refusals", Some(hook("route", "output", -150)), refusals),
    ]
}

/// Rules that replace published ports by those of their tasks.
fn task_ports(family: &Family, targets: &PortTargets) -> impl Iterator<Item = String> {
    let mut maps: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for (key, target) in targets {
        if key.address.is_ipv4() == family.is_v4() && key.protocol != Protocol::Sctp {
            let pairs = key.ports().zip(*target..=u16::MAX);
            maps.entry((key.protocol, key.address))
                .or_default()
                .extend(pairs.map(|(published, target)| format!("{published} : {target}")));
        }
    }
    maps.into_iter().map(|((protocol, address), pairs)| {
        let at = if address.is_unspecified() {
            String::new()
        } else {
            format!("ct original {} daddr {address} ", family.name)
        };
        format!(
            "{at}meta l4proto {protocol} {protocol} dport set ct original proto-dst map {{ {} }}",
            pairs.join(", ")
        )
    })
}
