//! What the manual says about rules. It shares no code with the product.

use std::net::IpAddr;

use ipnet::IpNet;

use super::probe::Port;

/// `allow-from` and `allow-to`.
pub(super) type Lists = [Option<String>; 2];

/// An end of a connection.
#[derive(Clone, Debug)]
pub(super) struct Party {
    pub(super) address: IpAddr,
    /// Its service and container, or which of `host`, `private` and `internet` it is.
    pub(super) names: Vec<&'static str>,
    pub(super) stack: Option<&'static str>,
    /// Its own or its service's; `None` outside of the network.
    pub(super) lists: Option<Lists>,
}

/// `network` has the network's lists.
pub(super) fn passes(network: &Lists, from: &Party, to: &Party, port: Port) -> bool {
    combine(network, from, to, Some(port))
}

/// Whether the rules allow it, apart from their ports.
pub(super) fn may_reach(network: &Lists, from: &Party, to: &Party) -> bool {
    combine(network, from, to, None)
}

fn combine(network: &Lists, from: &Party, to: &Party, port: Option<Port>) -> bool {
    let verdicts = |key: usize, own: &Party, other: &Party| -> Vec<bool> {
        let lists = own
            .lists
            .iter()
            .flat_map(|lists| [&network[key], &lists[key]])
            .flatten();
        lists
            .map(|list| list.split(' ').any(|rule| allows(rule, own, other, port)))
            .collect()
    };
    let (accepted, permitted) = (verdicts(0, to, from), verdicts(1, from, to));
    (accepted.is_empty() || accepted.contains(&true)) && !permitted.contains(&false)
}

fn allows(rule: &str, own: &Party, other: &Party, port: Option<Port>) -> bool {
    let (peer, ports) = match rule.strip_prefix('[') {
        Some(rest) => rest
            .split_once("]:")
            .unwrap_or((rest.trim_end_matches(']'), "")),
        None => rule.split_once(':').unwrap_or((rule, "")),
    };
    is_peer(peer, own, other) && (ports.is_empty() || port.is_none_or(|port| has_port(ports, port)))
}

fn is_peer(peer: &str, own: &Party, other: &Party) -> bool {
    let range = peer
        .parse::<IpNet>()
        .or(peer.parse::<IpAddr>().map(IpNet::from));
    let full = own.stack.map(|stack| format!("{stack}_{peer}"));
    match (peer, range) {
        (_, Ok(range)) => range.contains(&other.address),
        ("any", _) => true,
        ("stack", _) => own.stack.is_some() && own.stack == other.stack,
        _ if peer.starts_with("stack=") => peer.strip_prefix("stack=") == other.stack,
        _ => other
            .names
            .iter()
            .any(|name| *name == peer || Some(*name) == full.as_deref()),
    }
}

fn has_port(ports: &str, port: Port) -> bool {
    let (range, number) = match (port, ports.strip_suffix("/udp")) {
        (Port::Tcp(number), None) if ports != "icmp" => (ports, number),
        (Port::Udp(number), Some(range)) => (range, number),
        _ => return port == Port::Icmp && ports == "icmp",
    };
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    (first.parse().expect("a port")..=last.parse().expect("a port")).contains(&number)
}
