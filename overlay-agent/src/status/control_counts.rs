//! What came to the ports of the control plane, and what was turned away there.

use overlay_api::types::{ControlCount, GossipStatus};
use overlay_cluster::server::Counter;
use overlay_gossip::{self, GossipCounters, OpenErrorCounts};

use crate::member::Access;

/// Everything since the agent took part in the swarm, in the order of the ports' tables.
pub(super) fn counts(access: &Access) -> Vec<ControlCount> {
    let GossipCounters {
        datagrams,
        streams,
        core,
    } = access.gossip.counters();
    let mut counts = Vec::new();
    let mut add = |port: &str, events: &[(&str, u64)]| {
        counts.extend(events.iter().map(|(event, count)| ControlCount {
            port: port.to_owned(),
            event: event.replace('_', "-"),
            count: *count,
        }));
    };
    let refused = |refusals: OpenErrorCounts| -> Vec<(&str, u64)> { refusals.named().collect() };
    add(
        "gossip/udp",
        &[
            ("received", datagrams.received),
            ("sent", datagrams.sent),
            ("overflowed", datagrams.overflowed),
            ("unsent", datagrams.unsent),
            ("receive-errors", datagrams.receive_errors),
        ],
    );
    add("gossip/udp", &refused(datagrams.refused));
    add(
        "gossip/tcp",
        &[
            ("accepted", streams.accepted),
            ("opened", streams.opened),
            ("crowded", streams.crowded),
            ("timed-out", streams.timed_out),
            ("too-much", streams.too_much),
            ("broken", streams.broken),
        ],
    );
    add("gossip/tcp", &refused(streams.refused));
    add(
        "gossip",
        &[
            ("strangers", core.strangers),
            ("malformed", core.malformed),
            ("unknown-owners", core.unknown_owners),
            ("unleased-claims", core.unleased_claims),
        ],
    );
    if let Some(counters) = access.counters() {
        let events = Counter::ALL.iter();
        let events: Vec<_> = events
            .map(|event| (event.name(), counters.get(*event)))
            .collect();
        add("managers/tcp", &events);
    }
    counts
}

pub(super) async fn gossip(access: &Access) -> GossipStatus {
    let claims = access.gossip.claims_known().await.unwrap_or_default();
    let suspect = access.gossip.suspects().await.unwrap_or_default();
    let GossipCounters {
        datagrams,
        streams,
        core,
    } = access.gossip.counters();
    let states = access.gossip.states();
    let states = states.borrow();
    let count = |wanted| states.values().filter(|state| **state == wanted).count() as u64;
    GossipStatus {
        alive: count(overlay_gossip::NodeState::Up),
        suspect,
        failed: count(overlay_gossip::NodeState::Failed),
        claims,
        queued: core.queued,
        received: core.received,
        exchanges: core.exchanges,
        repaired: core.exchanged,
        refused: datagrams.refused.total()
            + streams.refused.total()
            + streams.crowded
            + streams.timed_out
            + streams.too_much
            + core.strangers
            + core.malformed,
        withdrawn: core.lost_claims,
    }
}
