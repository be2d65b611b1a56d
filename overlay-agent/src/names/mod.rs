//! DNS for this node's containers: keeps the zone and runs the server.
//!
//! | task | takes | gives | ends |
//! |---|---|---|---|
//! | `names` | questions of containers, the host's resolv.conf | replies, [`Names::state`] | with the data plane |
//! | `leftovers` | endpoints, /etc/netns | files that no endpoint needs are removed | with the data plane |
//! | `names of the file` (static cluster) | endpoints that come and go | the zone | with the owner |
//!
//! `swarm::relay` and `swarm::watcher` pass on claims of other nodes and views of the managers.

mod clients;
mod engine;
mod leftovers;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    path::Path,
    sync::{Arc, OnceLock},
};

use clients::Containers;
use leftovers::remove_leftovers;
use overlay_dns::{
    Counters, Endpoint, ListenerErrors, NetworkFacts, Origin, Responder, Servers, Zone, serve,
    serve_with,
};
use overlay_model::{
    Attachment, Claim, ClusterView, Desired, DnsCounts, NodeId, Place, ServiceId, Vni,
};
use tokio::sync::{mpsc, watch};

use super::{
    plumbing::{DNS_ADDRESSES, DNS_PORT},
    shared::Shared,
    swarm::SwarmEvent,
};

const RESOLV_CONF: &str = "/etc/resolv.conf";

/// The zone, and the state of the server.
#[derive(Debug)]
pub(super) struct Names {
    zone: watch::Sender<Arc<Zone>>,
    listeners: watch::Sender<ListenerErrors>,
    /// The same of the sockets for containers, in the DNS server's own namespace.
    inside: watch::Sender<ListenerErrors>,
    counters: Arc<Counters>,
    /// The upstream servers, once the server runs.
    servers: OnceLock<Servers>,
}

/// The state of the DNS server.
#[derive(Clone, Debug, Default)]
pub(super) struct State {
    /// Addresses where it listens, or why it does not.
    pub(super) listeners: ListenerErrors,
    /// The upstream servers.
    pub(super) servers: Arc<[SocketAddr]>,
    /// Addresses that have a name.
    pub(super) addresses: usize,
    pub(super) counts: DnsCounts,
}

impl Default for Names {
    fn default() -> Self {
        Self {
            zone: watch::channel(Arc::default()).0,
            listeners: watch::channel(ListenerErrors::default()).0,
            inside: watch::channel(ListenerErrors::default()).0,
            counters: Arc::default(),
            servers: OnceLock::new(),
        }
    }
}

impl Names {
    /// Applies the managers' view.
    pub(super) fn view(&self, view: &Arc<ClusterView>) {
        self.change(|zone| zone.set_view(view));
    }

    /// Applies claims of other nodes.
    pub(super) fn claims(&self, claims: &[(Place, Option<(NodeId, Claim)>)]) {
        self.change(|zone| {
            for (place, winner) in claims {
                let endpoint = winner.as_ref().map(|(_, claim)| Endpoint::from(claim));
                zone.set_endpoint(*place, Origin::Remote, endpoint);
            }
        });
    }

    /// Applies a claim for one of this node's endpoints.
    pub(super) fn claim(&self, claim: &Claim) {
        let place = Place {
            vni: claim.vni,
            address: claim.address,
        };
        self.own(place, Some(Endpoint::from(claim)));
    }

    /// An address of this node is free.
    pub(super) fn withdraw(&self, vni: Vni, address: IpAddr) {
        self.own(Place { vni, address }, None);
    }

    fn own(&self, place: Place, endpoint: Option<Endpoint>) {
        self.change(|zone| zone.set_endpoint(place, Origin::Local, endpoint));
    }

    /// Changes the zone in place, or a copy if a query is using it.
    fn change(&self, change: impl FnOnce(&mut Zone)) {
        self.zone.send_modify(|zone| change(Arc::make_mut(zone)));
    }

    /// The zone as it is now. Changes copy it while it is held.
    pub(super) fn zone(&self) -> Arc<Zone> {
        Arc::clone(&self.zone.borrow())
    }

    /// The name of the service `task`, else of the one behind an address.
    pub(super) fn service(&self, place: Place, task: Option<ServiceId>) -> Option<String> {
        let zone = self.zone.borrow();
        let name = match task {
            Some(id) => zone.service(id),
            None => zone.service_at(place),
        };
        name.map(str::to_owned)
    }

    /// The state of the DNS server.
    pub(super) fn state(&self) -> State {
        // What counts are the sockets that containers reach.
        let mut listeners = self.listeners.borrow().clone();
        listeners.extend(self.inside.borrow().clone());
        State {
            listeners,
            servers: self.servers.get().map(Servers::now).unwrap_or_default(),
            addresses: self.zone.borrow().addresses(),
            counts: self.counters.read(),
        }
    }
}

/// Runs the DNS server for this node's containers, and removes files that it does not need any more, until the future is
/// dropped.
pub(super) async fn answer(shared: Arc<Shared>) {
    tokio::join!(
        remove_leftovers(Arc::clone(&shared)),
        answer_queries(shared)
    );
}

async fn answer_queries(shared: Arc<Shared>) {
    let settings = &shared.settings.dns;
    if !settings.enabled {
        return std::future::pending().await;
    }
    let names = &shared.names;
    let file = Path::new(RESOLV_CONF);
    let (servers, follower) = Servers::of_file(file, &settings.addresses, &settings.upstream);
    let servers = names.servers.get_or_init(|| servers).clone();
    let containers = Arc::new(Containers(Arc::clone(&shared)));
    let desk = Arc::new(Responder::new(
        names.zone.subscribe(),
        Arc::clone(&containers) as _,
        containers,
        servers,
        settings.ttl_s,
        Arc::clone(&names.counters),
    ));
    let for_containers = answer_inside(&shared, Arc::clone(&desk));
    let for_host = serve(
        desk,
        settings.addresses.clone(),
        settings.port,
        names.listeners.clone(),
    );
    tokio::join!(for_containers, for_host, follower.run());
}

/// Answers containers in the DNS server's own namespace, if it has one.
async fn answer_inside(shared: &Shared, desk: Arc<Responder>) {
    let Some(namespace) = &shared.dns_namespace else {
        return;
    };
    let namespace = Arc::clone(namespace);
    let bind_there = move |place| {
        let bound = namespace.run(|| overlay_dns::bind(place));
        bound.map_err(io::Error::other)?
    };
    let configured = shared.settings.dns.addresses.iter().copied();
    let addresses = configured.filter(|address| DNS_ADDRESSES.contains(address));
    let listeners = shared.names.inside.clone();
    serve_with(
        desk,
        addresses.collect(),
        DNS_PORT,
        listeners,
        Arc::new(bind_there),
    )
    .await;
}

/// Follows the endpoints of this node until the owner ends; for static clusters.
pub(super) async fn follow(
    shared: Arc<Shared>,
    desired: Desired,
    mut changes: mpsc::UnboundedReceiver<SwarmEvent>,
) {
    let names = &shared.names;
    names.change(|zone| zone.set_networks(&networks(&desired)));
    let present = shared.directory().all();
    for attachment in present.values() {
        update(names, attachment, true);
    }
    while let Some(event) = changes.recv().await {
        if let SwarmEvent::Attached(attachment) = &event {
            update(names, attachment, true);
        } else if let SwarmEvent::Detached(attachment) = &event {
            update(names, attachment, false);
        }
    }
}

fn update(names: &Names, attachment: &Attachment, is_here: bool) {
    for address in attachment.addresses() {
        let vni = attachment.vni;
        let endpoint = is_here
            .then(|| Endpoint::new(&attachment.name, &attachment.id, &attachment.aliases, None));
        names.own(Place { vni, address }, endpoint);
    }
}

fn networks(desired: &Desired) -> BTreeMap<Vni, NetworkFacts> {
    let networks = desired.networks.iter();
    networks
        .map(|known| (known.network.vni, known.into()))
        .collect()
}
