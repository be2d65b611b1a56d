//! The gossip, and traffic on the gossip and manager ports.

use overlay_api::types::{ControlCount, GossipStatus};

use crate::family::Family;

/// The port of the managers; all others are the gossip's.
const MANAGERS: &str = "managers/tcp";

/// What the members of the gossip know.
pub(super) fn members(gossip: &GossipStatus) -> [Family; 7] {
    let members = [
        ("alive", gossip.alive.saturating_sub(gossip.suspect)),
        ("suspect", gossip.suspect),
        ("down", gossip.failed),
    ];
    [
        Family::by(
            "state",
            "overlay_gossip_members",
            "Other nodes, by gossip state; a suspect node has stopped responding and will be marked down unless it \
             recovers",
            members,
        ),
        Family::single(
            "overlay_gossip_addresses",
            "Known endpoint addresses on other nodes",
            gossip.claims,
        ),
        Family::single(
            "overlay_gossip_queued",
            "Changes waiting to be sent",
            gossip.queued,
        ),
        Family::single(
            "overlay_gossip_changes_total",
            "New changes received",
            gossip.received,
        ),
        Family::single(
            "overlay_gossip_exchanges_total",
            "Full state exchanges completed with other nodes",
            gossip.exchanges,
        ),
        Family::single(
            "overlay_gossip_repaired_changes_total",
            "Changes recovered by a full state exchange after their message was lost",
            gossip.repaired,
        ),
        Family::single(
            "overlay_gossip_conflicts_total",
            "Local endpoint addresses withdrawn because they are in use by another node",
            gossip.withdrawn,
        ),
    ]
}

/// Messages, connections, and what was refused.
pub(super) fn ports(counts: &[ControlCount]) -> [Family; 5] {
    let mut datagrams = Family::new(
        "overlay_gossip_datagrams_total",
        "Gossip datagrams accepted or sent",
    );
    let mut streams = Family::new(
        "overlay_gossip_connections_total",
        "Gossip TCP connections, by initiator",
    );
    let mut gossip_errors = Family::new(
        "overlay_gossip_errors_total",
        "Gossip messages and connections rejected or lost",
    );
    let mut requests = Family::new(
        "overlay_manager_events_total",
        "Events on the manager port: connections, node joins and certificate renewals",
    );
    let mut manager_errors = Family::new(
        "overlay_manager_errors_total",
        "Connections and requests on the manager port that were rejected or failed",
    );
    for ControlCount { port, event, count } in counts {
        match (port.as_str(), event.as_str()) {
            ("gossip/udp", "received" | "sent") => {
                datagrams.add([("direction", event.clone())], *count);
            }
            ("gossip/tcp", "accepted") => {
                streams.add([("by", "other".to_owned())], *count);
            }
            ("gossip/tcp", "opened") => streams.add([("by", "self".to_owned())], *count),
            (MANAGERS, "accepted" | "joined" | "renewed") => {
                requests.add([("event", event.clone())], *count);
            }
            (MANAGERS, _) => manager_errors.add([("reason", event.clone())], *count),
            _ => gossip_errors.add([("port", port.clone()), ("reason", event.clone())], *count),
        }
    }
    [datagrams, streams, gossip_errors, requests, manager_errors]
}
