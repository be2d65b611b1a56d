//! The DNS server for this node's containers. With managers, `member::relay` and `member::watcher` fill its zone; in a
//! static cluster, [`sync_static_zone`] does.

mod clients;
mod engine;
mod handover;
mod leftovers;
mod loopback;
mod reach;
mod stored;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    path::Path,
    sync::Arc,
    time::Duration,
};

use clients::Containers;
pub(crate) use clients::inside as client_inside;
use futures_util::FutureExt as _;
pub(crate) use handover::release_clients;
use leftovers::remove_leftovers;
pub(super) use loopback::Inputs as LoopbackInputs;
use overlay_dns::{Endpoint, NetworkFacts, Responder, Servers, serve};
use overlay_model::{Attachment, Desired, OverlayAddress, Vni};
use stored::Listener;
use tokio::{sync::mpsc, time::sleep};

use crate::{
    host_network::{DNS_ADDRESSES, DNS_PORT, has_ipv6},
    owner::EndpointChange,
    shared::{Names, Shared},
};

const RESOLV_CONF: &str = "/etc/resolv.conf";

/// How long queries wait for the names of other nodes after a start. Resolvers give up after 5 s.
const COMPLETE_WITHIN: Duration = Duration::from_millis(2500);

/// Runs the DNS server and removes stale `resolv.conf` files, until the future is dropped.
pub(super) async fn run(shared: Arc<Shared>, inputs: LoopbackInputs) -> io::Result<()> {
    let leftovers = remove_leftovers(Arc::clone(&shared)).map(Ok);
    tokio::try_join!(leftovers, answer_queries(shared, inputs)).map(drop)
}

async fn answer_queries(shared: Arc<Shared>, inputs: LoopbackInputs) -> io::Result<()> {
    let settings = &shared.settings.dns;
    if !settings.enabled {
        drop(inputs);
        stored::close_all_but(std::iter::empty(), false);
        return std::future::pending().await;
    }
    close_unwanted(&shared);
    let _restart = handover::RestartGuard(&shared);
    let names = &shared.names;
    let file = Path::new(RESOLV_CONF);
    let (servers, watcher) = Servers::of_file(file, &settings.addresses, &settings.upstream);
    let servers = names.servers.get_or_init(|| servers).clone();
    let containers = Arc::new(Containers(Arc::clone(&shared)));
    let responder = Responder::new(
        names.zone.subscribe(),
        Arc::clone(&containers) as _,
        Arc::clone(&containers) as _,
        servers,
        settings.ttl_s,
        Arc::clone(&names.counters),
    );
    let responder = Arc::new(responder.starting_with(names.is_ready.subscribe()));
    let for_containers = answer_inside(&shared, Arc::clone(&responder));
    let on_loopback = loopback::run(containers, Arc::clone(&responder), inputs);
    let for_host = answer_on_host(&shared, responder);
    let deadline = sleep(COMPLETE_WITHIN).map(|()| names.start_answering());
    let others = async {
        Ok(tokio::join!(
            for_containers,
            for_host,
            watcher.run(),
            deadline
        ))
    };
    tokio::try_join!(on_loopback, others).map(drop)
}

fn close_unwanted(shared: &Shared) {
    let settings = &shared.settings.dns;
    let addresses = addresses_on_host(shared).into_iter();
    let on_host = addresses.map(|address| Listener::Host(SocketAddr::new(address, settings.port)));
    let inside = addresses_inside(shared).into_iter();
    let inside = inside.map(|address| Listener::Inside(SocketAddr::new(address, DNS_PORT)));
    let endpoints = shared.directory().list();
    let containers = endpoints.iter().filter_map(|it| it.cookie);
    let wanted = on_host
        .chain(inside)
        .chain(containers.map(Listener::Loopback));
    stored::close_all_but(wanted, shared.dns_namespace.is_some());
}

/// A kernel that was booted with `ipv6.disable=1` cannot have the default IPv6 address.
fn configured(shared: &Shared) -> impl Iterator<Item = IpAddr> {
    let all = shared.settings.dns.addresses.iter().copied();
    all.filter(|address| address.is_ipv4() || has_ipv6() || !DNS_ADDRESSES.contains(address))
}

/// Where the server listens. The default addresses belong to the gateway, which only exists with outside access.
pub(crate) fn addresses(shared: &Shared) -> Vec<IpAddr> {
    configured(shared)
        .filter(|address| shared.settings.outside.enabled || !DNS_ADDRESSES.contains(address))
        .collect()
}

/// Where the server listens in its own namespace.
fn addresses_inside(shared: &Shared) -> Vec<IpAddr> {
    configured(shared)
        .filter(|address| shared.dns_namespace.is_some() && DNS_ADDRESSES.contains(address))
        .collect()
}

/// Where the server listens in the host's namespace. A socket there keeps dockerd from publishing port 53, so the addresses of the
/// server's own namespace are only added while containers cannot reach it.
fn addresses_on_host(shared: &Shared) -> Vec<IpAddr> {
    let mut addresses = addresses(shared);
    if !*shared.names.is_cut_off.borrow() {
        let inside = addresses_inside(shared);
        addresses.retain(|address| !inside.contains(address));
    }
    addresses
}

async fn answer_on_host(shared: &Shared, responder: Arc<Responder>) {
    let mut is_cut_off = shared.names.is_cut_off.subscribe();
    loop {
        let serving = serve(
            Arc::clone(&responder),
            addresses_on_host(shared),
            shared.settings.dns.port,
            shared.names.listeners.clone(),
            Arc::new(|place| Listener::Host(place).stored_or(|| overlay_dns::bind(place))),
        );
        tokio::select! {
            () = serving => return,
            _ = is_cut_off.changed() => close_unwanted(shared),
        }
    }
}

/// Answers containers in the DNS server's own namespace, if it has one.
async fn answer_inside(shared: &Shared, responder: Arc<Responder>) {
    let Some(namespace) = &shared.dns_namespace else {
        return;
    };
    let namespace = Arc::clone(namespace);
    let bind_there = move |place| {
        Listener::Inside(place).stored_or(|| {
            let bound = namespace.run(|| overlay_dns::bind(place));
            bound.map_err(io::Error::other)?
        })
    };
    let listeners = shared.names.inside.clone();
    serve(
        responder,
        addresses_inside(shared),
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
    names.start_answering();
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
        let endpoint =
            is_here.then(|| Endpoint::new(&attachment.name, &attachment.id, &attachment.aliases));
        names.set_local(OverlayAddress { vni, address }, endpoint);
    }
}

fn networks(desired: &Desired) -> BTreeMap<Vni, NetworkFacts> {
    let networks = desired.networks.iter();
    networks
        .map(|known| (known.network.vni, known.into()))
        .collect()
}
