//! Output of `overlay status`.

use std::collections::BTreeSet;

use overlay_api::types::{
    AuditSummary, Balancing, ClusterStatus, EncryptionStatus, GossipStatus, ManagerInfo, MapUse,
    MissingFeature, Mode, NamesStatus, PeerLanes, PeerPath, Status,
};
use overlay_model::count;

use super::{fact, headline::headline, node, quantity, table, time};

/// The most rows of a table in the short status.
const SHORT_TABLE: usize = 12;

/// The headline, one line per fact, then map usage.
pub(crate) fn status(status: &Status) -> String {
    let mut text = headline(status) + "\n" + &agent(status);
    if status.mode != Mode::None {
        text.push_str(&data_plane(status));
    }
    text.push_str(&missing(status));
    if let Some(status) = &status.cluster {
        text.push('\n');
        text.push_str(&cluster(status));
    }
    text.push_str(&peer_paths(&status.direct_routing, usize::MAX));
    text.push_str(&lanes(&status.lanes, usize::MAX));
    if !status.maps.is_empty() {
        text.push('\n');
        text.push_str(&maps(&status.maps));
    }
    if !status.flow_owners.is_empty() {
        let rows = status
            .flow_owners
            .iter()
            .map(|owner| vec![owner.name.clone(), owner.entries.to_string()]);
        text.push('\n');
        text.push_str(&table(["CONNECTIONS OF", "ENTRIES"], rows));
    }
    text
}

/// What fits a screen: the headline and the facts that an administrator looks for first.
pub(crate) fn short_status(status: &Status) -> String {
    let mut text = headline(status) + "\n" + &agent(status);
    if status.mode != Mode::None {
        let own = format!(
            "{} in {}",
            count(status.endpoints, "endpoint"),
            count(status.networks, "network")
        );
        text.push_str(&fact("On this node", &own));
        text.extend(status.names.as_ref().map(names));
        let used = status.encryption.as_ref().filter(|it| it.networks > 0);
        text.extend(used.map(|it| fact("Encryption", &encryption(it))));
    }
    text.push_str(&missing(status));
    if let Some(status) = &status.cluster {
        text.push_str(&roles(status));
    }
    text.push_str(&peer_paths(&status.direct_routing, SHORT_TABLE));
    text.push_str(&lanes(&status.lanes, SHORT_TABLE));
    text + "\nRun `overlay status --all` for counters and eBPF maps.\n"
}

/// A table of at most `limit` paths, those in the tunnel first.
fn peer_paths(paths: &[PeerPath], limit: usize) -> String {
    let mut sorted = Vec::from_iter(paths);
    sorted.sort_by_key(|it| (it.direct, &it.node));
    let rows = sorted.iter().map(|it| {
        let path = if it.direct { "direct" } else { "vxlan" };
        [&it.node, &it.network, &it.subnet, path, &it.reason]
            .map(str::to_owned)
            .into()
    });
    first_rows(["PEER", "NETWORK", "SUBNET", "PATH", "REASON"], rows, limit)
}

/// The same of the peers with lanes.
fn lanes(peers: &[PeerLanes], limit: usize) -> String {
    let mut sorted = Vec::from_iter(peers);
    sorted.sort_by_key(|it| (it.obstacle.is_none(), &it.node));
    let rows = sorted.iter().map(|it| {
        let state = match (it.pause_s, &it.obstacle) {
            (Some(left), _) => format!("paused for {}", quantity::duration(left)),
            (None, Some(obstacle)) => obstacle.clone(),
            (None, None) => "in use".to_owned(),
        };
        let [open, opened, stalls] = [it.open, it.opened, it.stalls].map(|it| it.to_string());
        vec![it.node.clone(), open, opened, stalls, state]
    });
    first_rows(
        ["LANES TO", "OPEN", "OPENED", "STALLS", "STATE"],
        rows,
        limit,
    )
}

fn first_rows(
    header: [&str; 5],
    rows: impl ExactSizeIterator<Item = Vec<String>>,
    limit: usize,
) -> String {
    let count = rows.len();
    let table = table(header, rows.take(limit));
    match count.saturating_sub(limit) {
        _ if count == 0 => String::new(),
        0 => format!("\n{table}"),
        more => format!("\n{table}and {more} more\n"),
    }
}

fn missing(status: &Status) -> String {
    let line = |MissingFeature { feature, costs }: &MissingFeature| {
        fact("Missing", &format!("{feature}: {costs}"))
    };
    status.missing_features.iter().map(line).collect()
}

fn agent(status: &Status) -> String {
    let node = match status.mode {
        Mode::None => status.node.clone(),
        Mode::Static | Mode::Swarm => format!("{} ({})", status.node, status.address),
    };
    let up = quantity::duration(status.uptime_s);
    super::facts(&[
        ("Node", node),
        ("Mode", status.mode.to_string()),
        (
            "Version",
            format!("{} (map layout {})", status.version, status.abi),
        ),
        ("Process", format!("{}, up {up}", status.pid)),
        (
            "Kernel",
            format!(
                "{}, programs attached with {}",
                status.kernel, status.attach
            ),
        ),
    ])
}

fn data_plane(status: &Status) -> String {
    let facts = [
        (
            "Encapsulation",
            format!("{}, UDP port {}", status.encap, status.port),
        ),
        ("Services", balancing(status.balancing)),
        ("Endpoints", status.endpoints.to_string()),
        ("Networks", status.networks.to_string()),
        ("Peers", status.peers.to_string()),
        (
            "Routes",
            format!("{} exact, {}", status.routes, count(status.blocks, "block")),
        ),
        ("Programmed in", format!("{} ms", status.programmed_ms)),
        ("Audits", audits(status.audit)),
    ];
    let mut text = super::facts(&facts);
    text.extend(status.names.as_ref().map(names));
    if let Some(status) = &status.encryption {
        text.push_str(&fact("Encryption", &encryption(status)));
    }
    text
}

fn names(status: &NamesStatus) -> String {
    let answering: Vec<String> = status.answering().map(|it| it.to_string()).collect();
    let mut text = if answering.is_empty() {
        String::new()
    } else {
        let mut servers = answering.join(", ");
        if status.restarts > 0 {
            servers = format!("{servers}, after {}", count(status.restarts, "restart"));
        }
        fact(
            "DNS",
            &format!(
                "{}, served at {servers}",
                count(status.addresses, "address")
            ),
        )
    };
    let problems = status.servers.iter().filter_map(|it| it.problem.as_ref());
    for problem in problems.collect::<BTreeSet<_>>() {
        text.push_str(&fact("DNS error", problem));
    }
    text
}

fn encryption(status: &EncryptionStatus) -> String {
    let mut text = match (status.available, status.generation) {
        (false, _) => "unavailable on this node".to_owned(),
        (true, None) => "no key yet".to_owned(),
        (true, Some(generation)) => format!(
            "{}, key generation {generation} in use with {} of {}, {}, {}, {} repaired",
            count(status.networks, "network"),
            status.converged,
            count(status.partners, "peer"),
            count(status.states, "state"),
            count(status.policies, "policy"),
            status.repaired_total,
        ),
    };
    if let Some(trouble) = &status.trouble {
        text.push_str("; ");
        text.push_str(trouble);
    }
    text
}

fn cluster(status: &ClusterStatus) -> String {
    let heard = match status.heard_unix_s {
        Some(heard) => format!("last manager contact {}", time::seconds(heard)),
        None => "no manager contact since the agent started".to_owned(),
    };
    let mut text = fact("Swarm node", &status.node_id.to_string()) + &roles(status);
    text.push_str(&fact(
        "Raft log",
        &format!("index {}; {heard}", status.index),
    ));
    text.push_str(&gossip(&status.gossip));
    text
}

/// This node's role, and the managers.
fn roles(status: &ClusterStatus) -> String {
    let role = format!(
        "{}, {}, {}",
        status.role,
        status.availability,
        node::state(status.state).to_lowercase()
    );
    let mut text = fact("Role", &role);
    for manager in &status.managers {
        text.push_str(&fact("Manager", &one_manager(manager)));
    }
    text
}

fn one_manager(manager: &ManagerInfo) -> String {
    let ManagerInfo {
        problem: _,
        hostname,
        addr,
        leader,
        reachability,
        ..
    } = manager;
    let how = node::manager(*leader, *reachability).to_lowercase();
    format!("{hostname} ({addr}), {how}")
}

fn gossip(gossip: &GossipStatus) -> String {
    let GossipStatus {
        alive,
        suspect,
        failed,
        claims,
        queued,
        received,
        exchanges,
        repaired,
        refused,
        withdrawn,
    } = gossip;
    let suspected = match suspect {
        0 => String::new(),
        _ => format!(" ({suspect} suspect)"),
    };
    [
        fact(
            "Gossip",
            &format!(
                "{} alive{suspected}, {failed} failed; {} known",
                count(*alive, "other node"),
                count(*claims, "address")
            ),
        ),
        fact(
            "Convergence",
            &format!(
                "{} received, {queued} queued; {repaired} recovered in {}",
                count(*received, "update"),
                count(*exchanges, "state exchange")
            ),
        ),
        fact(
            "Dropped",
            &format!(
                "{} rejected, {} withdrawn",
                count(*refused, "message"),
                count(*withdrawn, "local address")
            ),
        ),
    ]
    .concat()
}

fn maps(maps: &[MapUse]) -> String {
    let rows = maps.iter().map(|map| {
        vec![
            map.name.clone(),
            map.entries.to_string(),
            map.max_entries.to_string(),
            quantity::memory(map.bytes),
        ]
    });
    table(["MAP", "ENTRIES", "CAPACITY", "MEMORY"], rows)
}

fn audits(audit: AuditSummary) -> String {
    let AuditSummary {
        runs,
        last_unix_s,
        repaired_total,
        last_repaired,
    } = audit;
    match last_unix_s {
        Some(last) => format!(
            "{runs}, last at {}; {}, {last_repaired} in the last audit",
            time::seconds(last),
            count(repaired_total, "repair")
        ),
        None => "none yet".to_owned(),
    }
}

fn balancing(balancing: Balancing) -> String {
    let inside = match (balancing.sockets, balancing.packets) {
        (true, true) if balancing.sockets_for_ports_only => {
            "per-packet load balancing; sockets for this node's ports"
        }
        (true, true) => "socket load balancing with per-packet fallback",
        (true, false) => "socket load balancing only",
        (false, true) => "per-packet load balancing",
        (false, false) => "no load balancing",
    };
    let outside = if balancing.driver {
        "; published ports use XDP"
    } else {
        ""
    };
    format!("{inside}{outside}")
}
