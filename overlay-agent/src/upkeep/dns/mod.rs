//! The DNS server for this node's containers. In a swarm, `swarm::relay` and `swarm::watcher` fill its zone; in a
//! static cluster, [`sync_static_zone`] does.

mod clients;
mod engine;
mod leftovers;
mod loopback;
mod reach;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, io, path::Path, sync::Arc};

use clients::Containers;
use futures_util::FutureExt as _;
use leftovers::remove_leftovers;
pub(super) use loopback::Inputs as LoopbackInputs;
use overlay_dns::{Endpoint, NetworkFacts, Responder, Servers, serve, serve_with};
use overlay_model::{Attachment, Desired, Place, Vni};
use tokio::sync::mpsc;

use crate::{
    owner::EndpointChange,
    plumbing::{DNS_ADDRESSES, DNS_PORT},
    shared::{Names, Shared},
};

const RESOLV_CONF: &str = "/etc/resolv.conf";

/// Runs the DNS server and removes stale `resolv.conf` files, until the future is dropped.
pub(super) async fn run(shared: Arc<Shared>, inputs: LoopbackInputs) -> io::Result<()> {
    let leftovers = remove_leftovers(Arc::clone(&shared)).map(Ok);
    tokio::try_join!(leftovers, answer_queries(shared, inputs)).map(drop)
}

async fn answer_queries(shared: Arc<Shared>, inputs: LoopbackInputs) -> io::Result<()> {
    let settings = &shared.settings.dns;
    if !settings.enabled {
        drop(inputs);
        return std::future::pending().await;
    }
    let names = &shared.names;
    let file = Path::new(RESOLV_CONF);
    let (servers, watcher) = Servers::of_file(file, &settings.addresses, &settings.upstream);
    let servers = names.servers.get_or_init(|| servers).clone();
    let containers = Arc::new(Containers(Arc::clone(&shared)));
    let responder = Arc::new(Responder::new(
        names.zone.subscribe(),
        Arc::clone(&containers) as _,
        Arc::clone(&containers) as _,
        servers,
        settings.ttl_s,
        Arc::clone(&names.counters),
    ));
    let for_containers = answer_inside(&shared, Arc::clone(&responder));
    let on_loopback = loopback::run(containers, Arc::clone(&responder), inputs);
    let for_host = serve(
        responder,
        settings.addresses.clone(),
        settings.port,
        names.listeners.clone(),
    );
    let others = async { Ok(tokio::join!(for_containers, for_host, watcher.run())) };
    tokio::try_join!(on_loopback, others).map(drop)
}

/// Answers containers in the DNS server's own namespace, if it has one.
async fn answer_inside(shared: &Shared, responder: Arc<Responder>) {
    let Some(namespace) = &shared.dns_namespace else {
        return;
    };
    let namespace = Arc::clone(namespace);
    let bind_there = move |place| {
        namespace
            .run(|| overlay_dns::bind(place))
            .map_err(io::Error::other)?
    };
    let configured = shared.settings.dns.addresses.iter().copied();
    let addresses = configured.filter(|address| DNS_ADDRESSES.contains(address));
    let listeners = shared.names.inside.clone();
    serve_with(
        responder,
        addresses.collect(),
        DNS_PORT,
        listeners,
        Arc::new(bind_there),
    )
    .await;
}

/// Keeps the zone in sync with this node's endpoints until the owner ends.
pub(crate) async fn sync_static_zone(
    shared: Arc<Shared>,
    desired: Desired,
    mut changes: mpsc::UnboundedReceiver<EndpointChange>,
) {
    let names = &shared.names;
    names.change(|zone| zone.set_networks(&networks(&desired)));
    let present = shared.directory().all();
    for attachment in present.values() {
        update(names, attachment, true);
    }
    while let Some(change) = changes.recv().await {
        match change {
            EndpointChange::Attached(attachment) => update(names, &attachment, true),
            EndpointChange::Detached(attachment) => update(names, &attachment, false),
        }
    }
}

fn update(names: &Names, attachment: &Attachment, is_here: bool) {
    for address in attachment.addresses() {
        let vni = attachment.vni;
        let endpoint = is_here
            .then(|| Endpoint::new(&attachment.name, &attachment.id, &attachment.aliases, None));
        names.set_local(Place { vni, address }, endpoint);
    }
}

fn networks(desired: &Desired) -> BTreeMap<Vni, NetworkFacts> {
    let networks = desired.networks.iter();
    networks
        .map(|known| (known.network.vni, known.into()))
        .collect()
}
