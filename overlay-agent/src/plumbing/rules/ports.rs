//! The text of the chains that list the published ports. Pure.
//!
//! As with Docker, forward rules see the published port of the routing mesh, and the task's port of `-p` and `mode=host`.

use std::{collections::BTreeMap, net::IpAddr};

use overlay_datapath::bpf::{
    FRONT_IPV6,
    marks::{
        REASSEMBLE,
        forwarded::{BESIDE_MESH, CLIENT, FIRST},
    },
};
use overlay_model::{BackendId, Forwarded, HostPort, PortKey};

use super::{
    DockerRules,
    chains::{Chain, RECEIVED, Table, WITHOUT_NAT, family, set},
};

pub(super) fn chains(table: &Table, forwarded: &Forwarded, docker: &DockerRules) -> Vec<Chain> {
    let is_own = |key: &&PortKey| key.address.is_ipv4() == table.is_v4();
    let front = format!("dnat to {}", table.words().1);
    let mut published = vec![format!("udp dport {} accept", table.vxlan_port)];
    for keys in [&forwarded.taken, &forwarded.yielded] {
        published.extend(rules(keys.iter().filter(is_own), "accept"));
    }
    let ports = forwarded.ports.iter().filter(|(key, _)| is_own(key));
    let of_mesh = ports
        .clone()
        .filter(|(_, port)| port.is_none())
        .map(|(key, _)| key);
    // Otherwise the host would hand them to Docker's socket, which never answers.
    let is_served = table.is_v4() || forwarded.has_ipv6;
    published.extend(rules(
        of_mesh,
        if is_served { &front } else { "goto refuse" },
    ));

    let of_host: Vec<_> = ports
        .filter_map(|(key, port)| Some((key, port.as_ref()?)))
        .collect();
    // The programs count and drop other clients.
    published.extend(
        of_host
            .iter()
            .filter_map(|(key, port)| Some(format!("{} {front}", strangers(key, port)?))),
    );
    let (idle, open): (Vec<_>, Vec<_>) = of_host
        .into_iter()
        .partition(|(_, port)| port.tasks.is_empty());
    published.extend(rules(idle.iter().map(|(key, _)| *key), "goto refuse"));
    // Docker only lets replies to its own containers pass if they come from the front address.
    let bridges = docker.bridges.iter().filter(|name| !name.contains('"'));
    let bridges: Vec<String> = bridges.map(|name| format!("\"{name}\"")).collect();
    if !bridges.is_empty() {
        let action = format!("iifname {} {front}", set(bridges));
        published.extend(rules(open.iter().map(|(key, _)| *key), &action));
    }
    published.extend(translations(&open));

    let refuse = ["meta l4proto tcp reject with tcp reset", "reject"].map(str::to_owned);
    vec![
        ("refuse", None, refuse.into()),
        ("published", None, published),
        ("to_gateway", None, to_gateway(table, forwarded)),
    ]
}

/// The match for the clients that may not use a port.
fn strangers(key: &PortKey, port: &HostPort) -> Option<String> {
    let clients = Some(port.clients.as_ref()?).filter(|it| !it.is_empty());
    let others =
        clients.map(|it| format!(" {} saddr != {}", family(key.address.is_ipv4()), set(it)));
    Some(format!(
        "{} {} {RECEIVED}{}",
        field(key),
        range(key),
        others.unwrap_or_default()
    ))
}

/// Ports with one task share a rule. A range that keeps its numbers needs no list of them.
fn translations(ports: &[(&PortKey, &HostPort)]) -> Vec<String> {
    let mut rules = Vec::new();
    let mut singles: BTreeMap<_, [Vec<String>; 2]> = BTreeMap::new();
    for (key, port) in ports {
        let (ip, protocol) = (family(key.address.is_ipv4()), key.protocol);
        let targets = key
            .ports()
            .zip(port.target..=u16::MAX)
            .map(|(from, to)| format!("{from} : {to}"));
        let task = match port.tasks[..] {
            [task] if key.is_range() && key.port == port.target => task.to_string(),
            [task] => {
                let [tasks, all_targets] = singles.entry((at(key), protocol)).or_default();
                tasks.push(format!("{} : {task}", range(key)));
                all_targets.extend(targets);
                continue;
            }
            _ => {
                let source = (!port.is_by_client).then(|| format!(" . {protocol} sport"));
                let tasks = set(port
                    .tasks
                    .iter()
                    .enumerate()
                    .map(|(at, task)| format!("{at} : {task}")));
                format!(
                    "jhash {ip} saddr{} mod {} seed 0x0 map {tasks}",
                    source.unwrap_or_default(),
                    port.tasks.len()
                )
            }
        };
        let target =
            (key.port != port.target).then(|| format!(" : {protocol} dport map {}", set(targets)));
        rules.push(format!(
            "{} {} dnat to {task}{}",
            field(key),
            range(key),
            target.unwrap_or_default()
        ));
    }
    rules.extend(singles.into_iter().map(|((at, protocol), lists)| {
        let [tasks, targets] = lists.map(set);
        format!("{at}dnat to {protocol} dport map {tasks} : {protocol} dport map {targets}")
    }));
    rules
}

/// Tells the programs what connection tracking knows of a packet.
fn to_gateway(table: &Table, forwarded: &Forwarded) -> Vec<String> {
    let (ip, front) = table.words();
    let mut rules = vec![
        format!("{WITHOUT_NAT} {RECEIVED} meta mark != {REASSEMBLE:#x} drop"),
        format!("{ip} daddr {front} goto true_destination"),
    ];
    // nft writes a priority as a class of traffic control.
    let priority = |value: u32| format!("meta priority set {:x}:{:x}", value >> 16, value & 0xffff);
    for (is_beside_mesh, kind) in [(false, CLIENT), (true, CLIENT | BESIDE_MESH)] {
        let tasks: Vec<String> = (forwarded.tasks.iter())
            .filter(|(task, _)| {
                task.is_ipv4() == table.is_v4()
                    && forwarded.beside_mesh.contains(task) == is_beside_mesh
            })
            .map(|(task, BackendId(number))| format!("{task} : {number:#x}"))
            .collect();
        rules.extend((!tasks.is_empty()).then(|| {
            format!(
                "ct direction original ct status dnat meta mark set {ip} daddr map {} {} ct status confirmed {}",
                set(tasks), priority(kind | FIRST), priority(kind)
            )
        }));
    }
    rules
}

/// One rule for each protocol and address.
fn rules<'a>(keys: impl Iterator<Item = &'a PortKey>, action: &str) -> Vec<String> {
    let mut ranges: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for key in keys {
        ranges.entry(field(key)).or_default().push(range(key));
    }
    let rule = |(field, ranges)| format!("{field} {} {action}", set(ranges));
    ranges.into_iter().map(rule).collect()
}

/// The match for a port's address, if it has one.
fn at(key: &PortKey) -> String {
    let address = key.address;
    if address.is_unspecified() {
        String::new()
    } else if address.is_ipv6() && address.is_loopback() {
        format!("ip6 daddr {} ", IpAddr::from(FRONT_IPV6))
    } else {
        format!("{} daddr {address} ", family(address.is_ipv4()))
    }
}

/// The match for a port, up to its number.
fn field(key: &PortKey) -> String {
    format!("{}{} dport", at(key), key.protocol)
}

fn range(key: &PortKey) -> String {
    let last = key.is_range().then(|| format!("-{}", key.ports().end()));
    format!("{}{}", key.port, last.unwrap_or_default())
}
