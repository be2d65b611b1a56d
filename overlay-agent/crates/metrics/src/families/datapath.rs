//! Packets by path, dropped packets, and DNS queries.

use overlay_api::types::{DropCount, NamesStatus, PeerLanes, Stats, WalkCount};
use overlay_model::DnsCounts;

use crate::family::Family;

/// Begins the names of walks that are not packets, but calls of sockets.
const SOCKET: &str = "socket-";

pub(super) fn families(stats: &Stats) -> Vec<Family> {
    let packets = || {
        let walks = stats.walks.iter();
        walks.filter(|walk| !walk.walk.starts_with(SOCKET))
    };
    let walk =
        |value: fn(&WalkCount) -> u64| packets().map(move |walk| (walk.walk.as_str(), value(walk)));
    let dropped = |value: fn(&DropCount) -> u64| {
        let drops = stats.drops.iter();
        drops.map(move |drop| (drop.reason.as_str(), value(drop)))
    };
    let sockets = stats.walks.iter().filter_map(|walk| {
        let call = walk.walk.strip_prefix(SOCKET)?;
        Some((call, walk.packets))
    });
    let mut families = vec![
        Family::by(
            "path",
            "overlay_packets_total",
            "Packets that were not dropped, by path; an aggregate of several segments counts as one packet",
            walk(|walk| walk.packets),
        ),
        Family::by(
            "path",
            "overlay_bytes_total",
            "Bytes in packets that were not dropped, by path, including Ethernet headers",
            walk(|walk| walk.bytes),
        ),
        Family::by(
            "reason",
            "overlay_dropped_packets_total",
            "Dropped packets, by reason",
            dropped(|drop| drop.packets),
        ),
        Family::by(
            "reason",
            "overlay_dropped_bytes_total",
            "Bytes in dropped packets, by reason, including Ethernet headers",
            dropped(|drop| drop.bytes),
        ),
        Family::by(
            "call",
            "overlay_socket_redirects_total",
            "Connections and datagrams redirected at the socket level",
            sockets,
        ),
        Family::single(
            "overlay_drop_events_lost_total",
            "Drop events not shown by overlay monitor because they arrived too fast",
            stats.events_lost,
        ),
        Family::single(
            "overlay_flows_evicted_total",
            "Ended or unanswered connections removed early to make room",
            stats.flows_evicted,
        ),
        Family::single(
            "overlay_conntrack_drops_total",
            "Packets dropped by the host's connection tracking because it had no free source port or its table was full",
            stats.conntrack_drops,
        ),
    ];
    if let Some(names) = &stats.names {
        families.extend(dns(names));
    }
    families
}

pub(super) fn lanes(peers: &[PeerLanes]) -> [Family; 4] {
    let sum = |value: fn(&PeerLanes) -> u64| peers.iter().map(value).sum::<u64>();
    [
        Family::single(
            "overlay_lanes",
            "Open lanes, which carry busy TCP connections without the tunnel",
            sum(|it| it.open),
        ),
        Family::single(
            "overlay_lanes_opened_total",
            "Lanes opened to the present nodes",
            sum(|it| it.opened),
        ),
        Family::single(
            "overlay_lane_stalls_total",
            "Lanes that lost data of a connection which then went on in the tunnel",
            sum(|it| it.stalls),
        ),
        Family::single(
            "overlay_lane_paused_nodes",
            "Nodes to which no lanes are opened for a while, because of stalls",
            sum(|it| it.pause_s.is_some().into()),
        ),
    ]
}

pub(super) fn dns_server(status: &NamesStatus) -> [Family; 2] {
    let has_problem = status.servers.iter().any(|it| it.problem.is_some());
    [
        Family::single(
            "overlay_dns_up",
            "1 unless the DNS server cannot start, or cannot listen on one of its addresses",
            !has_problem,
        ),
        Family::single(
            "overlay_dns_restarts_total",
            "DNS servers that were replaced because they had ended or hung",
            status.restarts,
        ),
    ]
}

fn dns(counts: &DnsCounts) -> [Family; 4] {
    let outcomes = [
        ("answered", counts.answered),
        ("forwarded", counts.forwarded),
        ("overrun", counts.overrun),
        ("refused", counts.refused),
        ("malformed", counts.malformed),
    ];
    [
        Family::by(
            "outcome",
            "overlay_dns_queries_total",
            "DNS queries from containers, by outcome",
            outcomes,
        ),
        Family::single(
            "overlay_dns_unanswered_total",
            "Forwarded DNS queries that no upstream resolver answered in time",
            counts.unanswered,
        ),
        Family::single(
            "overlay_dns_truncated_total",
            "DNS responses truncated to fit in a datagram",
            counts.truncated,
        ),
        Family::single(
            "overlay_dns_dropped_total",
            "DNS responses that could not be sent, and connections rejected for exceeding the limit",
            counts.dropped,
        ),
    ]
}
