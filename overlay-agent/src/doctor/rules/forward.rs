//! Finds forward chains that stop containers or all their clients, and writes the rules that would let them pass.

use std::{collections::BTreeSet, net::IpAddr};

use ipnet::IpNet;
use overlay_api::types::Check;
use overlay_datapath::control::Table;
use overlay_kernel::netlink::Socket;
use overlay_model::{TransitPools, transit_address};

use super::{
    ANY_PORT, FORWARDED, NAME, anywhere, disguised,
    evaluate::{Dropped, Packet, dropped},
};
use crate::{
    doctor::{fail, finding, warn},
    plumbing::{
        GATEWAY_NAME,
        boot::has_data_plane,
        firewall::{DOCKER_USER, Firewall, Opening, listing::Ruleset, nft_command},
        front, interface_name,
    },
    shared::Shared,
};

struct Blockage {
    impact: &'static str,
    rule: Dropped,
    /// What ends it.
    command: String,
}

/// `underlay` is the device that leads to the other nodes.
pub(super) fn checks(
    shared: &Shared,
    ruleset: &Ruleset,
    firewall: &Firewall,
    underlay: Option<&str>,
) -> Vec<Check> {
    let Some(pools) = shared.transit_pools() else {
        return Vec::new();
    };
    let (has_ports, has_ipv6) = {
        let summary = shared.summary();
        let has = |table| summary.entries.get(&table).is_some_and(|count| *count > 0);
        (
            has(Table::Port) || has(Table::PortRange),
            summary.forwards_ipv6,
        )
    };
    let mut checks = Vec::new();
    for pool in pools
        .iter()
        .filter(|pool| has_ipv6 || pool.addr().is_ipv4())
    {
        for Blockage {
            impact,
            rule,
            command,
        } in blockages(ruleset, (pool, pools), underlay, has_ports)
        {
            // These bans are meant for containers.
            let is_intended = rule.chain == DOCKER_USER;
            let check = finding(
                !is_intended,
                NAME,
                format!("{impact}: packets are dropped by {rule}"),
                remedy(&[command]),
            );
            // A chain of the family `inet` stops both.
            if !checks.contains(&check) {
                checks.push(check);
            }
        }
    }
    checks.extend(
        firewall
            .legacy_openings()
            .map(|Opening { chain, commands }| {
                let detail =
                    format!("{chain} drops what it does not know, and lacks a rule for packets from or to {GATEWAY_NAME}");
                fail(NAME, detail, remedy(&commands))
            }),
    );
    checks.extend(
        firewall
            .former_openings()
            .map(|Opening { chain, commands }| {
                let detail = format!(
                    "{chain} has rules that release 0.4.0 has added, which open all published ports"
                );
                warn(
                    NAME,
                    detail,
                    format!(
                        "delete the rules with the comment `overlay`; {}",
                        remedy(&commands)
                    ),
                )
            }),
    );
    checks
}

/// The commands that a host needs whose forward chains have not seen containers so far.
pub(super) fn first_openings(ruleset: &Ruleset, pools: &[IpNet]) -> Vec<String> {
    let mut own = ruleset.clone();
    own.chains.retain(|chain| {
        chain.table != "firewalld" && (chain.family == "inet" || chain.name != "FORWARD")
    });
    let legacy = TransitPools {
        are_legacy: true,
        ..TransitPools::default()
    };
    let blockages = pools
        .iter()
        .flat_map(|pool| blockages(&own, (*pool, legacy), None, true));
    let of_iptables: Vec<Opening> = Firewall::read().iptables_openings().collect();
    let commands = blockages
        .map(|it| it.command)
        .chain(of_iptables.into_iter().flat_map(|it| it.commands));
    commands.collect::<BTreeSet<_>>().into_iter().collect()
}

fn blockages(
    ruleset: &Ruleset,
    (pool, pools): (IpNet, TransitPools),
    underlay: Option<&str>,
    has_ports: bool,
) -> Vec<Blockage> {
    let route = Socket::open().and_then(|mut it| it.lookup(anywhere(pool.addr().is_ipv4()), None));
    let uplink = route.ok().map(|route| interface_name(route.ifindex));
    let devices = [
        uplink.as_deref().or(underlay),
        underlay.or(uplink.as_deref()),
    ]
    .map(Option::unwrap_or_default);
    let container = transit_address(pool, 1).unwrap_or(pool.addr());
    let front = disguised(pools, front(pools, container.is_ipv4()));
    let mut found = way_out(ruleset, disguised(pools, container), devices[0]);
    found.extend(way_in(ruleset, front, devices).filter(|_| has_ports));
    found
}

fn way_out(ruleset: &Ruleset, container: IpAddr, uplink: &str) -> Vec<Blockage> {
    let request = Packet {
        source: container,
        destination: anywhere(container.is_ipv4()),
        protocol: "tcp",
        port: Some(443),
        is_received: true,
        device: Some(GATEWAY_NAME),
        forwarded_to: Some(uplink),
        is_established: false,
    };
    let reply = Packet {
        source: request.destination,
        destination: request.source,
        port: Some(ANY_PORT),
        device: Some(uplink),
        forwarded_to: Some(GATEWAY_NAME),
        is_established: true,
        ..request
    };
    let both = [
        (request, "containers have no outside access"),
        (reply, "containers get no replies from the outside"),
    ];
    both.iter()
        .filter_map(|(packet, impact)| blockage(impact, ruleset, packet))
        .collect()
}

/// A list of allowed clients or ports is no finding.
fn way_in(ruleset: &Ruleset, front: IpAddr, devices: [&str; 2]) -> Option<Blockage> {
    let mut found = None;
    for (device, protocol) in devices
        .into_iter()
        .flat_map(|it| [(it, "tcp"), (it, "udp")])
    {
        let client = Packet {
            source: IpNet::new_assert(front, 0).network(),
            destination: front,
            protocol,
            port: None,
            is_received: true,
            device: Some(device),
            forwarded_to: Some(GATEWAY_NAME),
            is_established: false,
        };
        found.get_or_insert(blockage(
            "no client reaches a published port",
            ruleset,
            &client,
        )?);
    }
    found
}

fn blockage(impact: &'static str, ruleset: &Ruleset, packet: &Packet<'_>) -> Option<Blockage> {
    let rule = dropped(ruleset, FORWARDED, packet)?;
    Some(Blockage {
        impact,
        command: command(packet, &rule),
        rule,
    })
}

/// Accepts such packets just before the rule, so that earlier bans hold.
fn command(packet: &Packet<'_>, rule: &Dropped) -> String {
    let Dropped {
        table,
        chain,
        index,
        ..
    } = rule;
    let side = if packet.device == Some(GATEWAY_NAME) {
        'i'
    } else {
        'o'
    };
    let state = |text| if packet.is_established { text } else { "" };
    if let Some((family @ ("ip" | "ip6"), "filter")) = table.split_once(' ')
        && (*chain == chain.to_uppercase() || chain.starts_with("ufw"))
    {
        let place = index.map_or(format!("-A {chain}"), |it| format!("-I {chain} {}", it + 1));
        let state = state("-m conntrack --ctstate ESTABLISHED,RELATED ");
        let target = if chain == DOCKER_USER {
            "RETURN"
        } else {
            "ACCEPT"
        };
        return format!("{family}tables-nft {place} -{side} {GATEWAY_NAME} {state}-j {target}");
    }
    let place = index.map_or(format!("add rule {table} {chain}"), |it| {
        format!("insert rule {table} {chain} index {it}")
    });
    let state = state("ct state established,related ");
    nft_command(&format!(
        "{place} {side}ifname {GATEWAY_NAME} {state}accept"
    ))
}

fn remedy(commands: &[String]) -> String {
    format!(
        "to allow that traffic, run `{}`, and save the rules",
        commands.join("; ")
    )
}

/// Fails if traffic passes by rules that 0.4.0 has added where Docker adds none.
pub(crate) fn check_opened_chains() -> anyhow::Result<()> {
    if !has_data_plane() {
        return Ok(());
    }
    let commands: Vec<String> = Firewall::read()
        .former_openings()
        .flat_map(|it| it.commands)
        .collect();
    anyhow::ensure!(
        commands.is_empty(),
        "the upgrade has stopped, and has changed nothing: release 0.4.0 has opened forward chains of this host that this \
         release leaves to you. Rules for packets from {GATEWAY_NAME} let containers out, and those for packets to it open \
         all published ports. Add the rules that you want, at least one for each chain and direction, save them with the others, and try \
         again:\n{}",
        commands.join("\n")
    );
    Ok(())
}
