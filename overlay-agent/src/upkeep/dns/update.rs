//! What the agent and its DNS server say to each other. Both are the same program. The agent sends a [`Setup`] with the first
//! [`Update`], and then further updates; the server answers each with a [`Report`].

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use ipnet::IpNet;
use overlay_dns::{Zone, ZoneChanges};
use overlay_model::{Attachment, DnsCounts, NamespaceId, TransitPools, differences};
use serde::{Deserialize, Serialize};

use crate::{
    host_network::dns_server::Place,
    shared::{Listener, Shared},
};

/// The server's own namespace comes with it, as the last descriptor.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Setup {
    pub(super) addresses: Vec<IpAddr>,
    pub(super) upstream: Vec<SocketAddr>,
    pub(super) ttl_s: u32,
    /// Whether it is this agent's first server. Any other replaces one that does not answer.
    pub(super) is_first: bool,
}

/// What has changed since the last update.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Update {
    pub(super) zone: ZoneChanges,
    pub(super) endpoints: Vec<(String, Option<Arc<Attachment>>)>,
    /// All pools of transit addresses.
    pub(super) pools: Vec<IpNet>,
    /// All endpoints whose queries wait, with the time for which they still do.
    pub(super) held: BTreeMap<String, Duration>,
    pub(super) closed: Vec<Place>,
    /// Each comes with two descriptors, UDP first, and may name the container on whose loopback device it is.
    pub(super) opened: Vec<(Place, Option<NamespaceId>)>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Report {
    /// Since this server has started.
    pub(super) counts: DnsCounts,
    pub(super) upstream: Vec<SocketAddr>,
}

/// What a server has been told. A new one begins with the default.
#[derive(Debug, Default)]
pub(super) struct Told {
    zone: Arc<Zone>,
    endpoints: BTreeMap<String, Arc<Attachment>>,
    listeners: BTreeMap<Place, Arc<Listener>>,
}

impl Told {
    /// The update that leads to the present state, with its sockets.
    pub(super) fn catch_up(&mut self, shared: &Shared) -> (Update, Vec<Arc<Listener>>) {
        // First, so that the server knows the container of each socket.
        let listeners = follow(&mut self.listeners, &shared.names.listeners.lock());
        let endpoints = follow(&mut self.endpoints, shared.directory().by_id());
        let zone = shared.names.zone();
        let pools = shared.transit_pools().into_iter();
        let mut update = Update {
            zone: zone.changes_since(&self.zone),
            endpoints,
            pools: pools.flat_map(TransitPools::iter).collect(),
            held: shared.names.held(),
            closed: Vec::new(),
            opened: Vec::new(),
        };
        self.zone = zone;
        let mut opened = Vec::new();
        for (place, listener) in listeners {
            update.closed.push(place);
            if let Some(listener) = listener {
                update.opened.push((place, listener.container));
                opened.push(listener);
            }
        }
        (update, opened)
    }
}

/// Makes a copy equal to its original, and returns what has changed.
fn follow<K: Clone + Ord, V: Clone + PartialEq>(
    copy: &mut BTreeMap<K, V>,
    original: &BTreeMap<K, V>,
) -> Vec<(K, Option<V>)> {
    let changes = differences(copy, original);
    overlay_model::apply_differences(copy, changes.clone());
    changes
}
