//! The text of the chains that list the published ports. Pure.
//!
//! As with Docker, forward rules see the published port of the routing mesh, and the task's port of `-p` and `mode=host`.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

use overlay_datapath::bpf::{
    FRONT_IPV6,
    marks::{
        REASSEMBLE,
        forwarded::{CLIENT, FIRST, TRACKED},
    },
};
use overlay_model::{BackendId, Forwarded, HostPort, PortKey, Protocol};

use super::{
    DockerRules,
    chains::{Chain, RECEIVED, Table, WITHOUT_NAT, family, from_any, set},
    masquerade, steering,
};

pub(super) fn chains(table: &Table, forwarded: &Forwarded, docker: &DockerRules) -> Vec<Chain> {
    let is_own = |key: &&PortKey| key.address.is_ipv4() == table.is_v4();
    let front = table.translation();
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
        .iter()
        .copied()
        .partition(|(_, port)| port.tasks.is_empty());
    published.extend(rules(idle.iter().map(|(key, _)| *key), "goto refuse"));
    // Docker only lets replies to its own containers pass if they come from the front address.
    if let Some(bridges) = from_any(&docker.bridges) {
        let action = format!("{bridges} {front}");
        published.extend(rules(open.iter().map(|(key, _)| *key), &action));
    }
    published.extend(translations(&open));

    let refuse = ["meta l4proto tcp reject with tcp reset", "reject"].map(str::to_owned);
    let to_strangers = (of_host.iter()).filter_map(|(key, port)| to_stranger(table, key, port));
    vec![
        ("refuse", None, refuse.into()),
        ("published", None, published),
        ("to_task", None, to_task(table, forwarded)),
        ("to_gateway", None, to_gateway(table, &of_host)),
        ("to_strangers", None, to_strangers.collect()),
        // The clients that Docker has translated.
        ("claimed", None, labels(table, forwarded, "dport")),
        // A task has sent to a client that connection tracking had forgotten.
        ("forgotten", None, labels(table, forwarded, "sport")),
    ]
}

/// Labels the connections at Docker's front address that have one of our ports in this field.
fn labels(table: &Table, forwarded: &Forwarded, field: &str) -> Vec<String> {
    let is_shared = |key: &&PortKey| table.is_steered() && key.address == Ipv4Addr::UNSPECIFIED;
    let ours = forwarded.ports.iter();
    let ours = ours.filter(|(_, port)| port.is_none() || field == "sport");
    let mut all = Vec::new();
    for keys in [&forwarded.taken, &forwarded.yielded] {
        all.extend(rules(keys.iter().filter(is_shared), "return"));
    }
    let ours = ours.map(|(key, _)| key).filter(is_shared);
    all.extend(rules(ours, &steering::make_ours()));
    all.iter().map(|it| it.replace("dport", field)).collect()
}

/// The match for the clients that may not use a port.
fn strangers(key: &PortKey, port: &HostPort) -> Option<String> {
    let others = others(key, port, "saddr")?;
    Some(format!("{} {} {RECEIVED}{others}", field(key), range(key)))
}

/// The match for their addresses, with a leading space. `None` if the port is open to all.
fn others(key: &PortKey, port: &HostPort, field: &str) -> Option<String> {
    let clients = Some(port.clients.as_ref()?).filter(|it| !it.is_empty());
    let ip = family(key.address.is_ipv4());
    Some(clients.map_or_else(String::new, |it| format!(" {ip} {field} != {}", set(it))))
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
fn to_gateway(table: &Table, of_host: &[(&PortKey, &HostPort)]) -> Vec<String> {
    let (ip, front) = table.words();
    let mut rules = vec![
        format!("{WITHOUT_NAT} {RECEIVED} meta mark != {REASSEMBLE:#x} drop"),
        format!(
            "{ip} daddr {} goto true_destination",
            set(BTreeSet::from([front, table.front()]))
        ),
    ];
    // The administrator's own translations are no clients of published ports, so policies apply to them.
    let mut lists: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for (key, _) in of_host {
        let list = lists.entry((at(key), key.protocol)).or_default();
        list.push(format!("{} : goto to_task", range(key)));
    }
    rules.extend(lists.into_iter().map(|((at, protocol), ports)| {
        let at = if at.is_empty() {
            at
        } else {
            format!("ct original {at}")
        };
        // nft 1.0.6 lists a set of these ports in a form that it cannot load, but not a verdict map.
        let ports = format!("ct original proto-dst vmap {}", set(ports));
        format!("ct direction original ct status dnat ct protocol {protocol} {at}{ports}")
    }));
    rules
}

fn to_task(table: &Table, forwarded: &Forwarded) -> Vec<String> {
    let ip = table.words().0;
    // nft writes a priority as a class of traffic control.
    let priority = |value: u32| format!("meta priority set {:x}:{:x}", value >> 16, value & 0xffff);
    let rule = |(is_tracked, kind)| {
        let tasks: Vec<String> = (forwarded.tasks.iter())
            .filter(|(task, _)| {
                task.is_ipv4() == table.is_v4() && forwarded.tracked.contains(task) == is_tracked
            })
            .map(|(task, BackendId(number))| format!("{task} : {number:#x}"))
            .collect();
        (!tasks.is_empty()).then(|| {
            format!(
                "meta mark set {ip} daddr map {} {} ct status confirmed {}",
                set(tasks),
                priority(kind | FIRST),
                priority(kind)
            )
        })
    };
    let kinds = [(false, CLIENT), (true, CLIENT | TRACKED)];
    kinds.into_iter().filter_map(rule).collect()
}

/// The agent ends the connection of a client that `from=` no longer allows by removing its entry from connection tracking. If the
/// task sends first, masquerading would keep its port, and so restore the connection.
fn to_stranger(table: &Table, key: &PortKey, port: &HostPort) -> Option<String> {
    let others = others(key, port, "daddr").filter(|_| key.port == port.target)?;
    let action = masquerade::outside_of(&key.ports(), &table.own_ports());
    let protocol = key.protocol;
    let resumed = if protocol == Protocol::Tcp {
        " tcp flags & (syn | ack) != syn"
    } else {
        ""
    };
    Some(format!(
        "{protocol} sport {}{resumed}{others} {action}",
        range(key)
    ))
}

/// The rule that exempts a port from all others in the chain `published`.
pub(super) fn released(key: &PortKey) -> String {
    format!("{} {} accept", field(key), range(key))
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
