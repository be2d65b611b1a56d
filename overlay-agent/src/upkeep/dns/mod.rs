//! Names for this node's containers. A process of its own answers them, the `server`, which outlives the agent. The agent binds its
//! sockets (`listeners`, `loopback`), sends it all that it must know (`update`), and replaces it (`supervision`).
//!
//! With managers, `member::relay` and `member::watcher` fill the zone; in a static cluster, [`sync_static_zone`] does.

mod clients;
mod connected;
mod leftovers;
mod listeners;
mod loopback;
mod server;
mod supervision;
#[cfg(test)]
mod tests;
mod update;

use std::{collections::BTreeMap, io, net::IpAddr, sync::Arc};

pub(crate) use clients::inside as client_inside;
use futures_util::FutureExt as _;
use leftovers::remove_leftovers;
pub(super) use loopback::Inputs as LoopbackInputs;
use overlay_api::types::{NameServer, NamesStatus};
use overlay_config::Settings;
use overlay_dns::{Endpoint, NetworkFacts};
use overlay_model::{Attachment, Desired, OverlayAddress, Vni, chain};
pub use server::{DNS_OPENER, DNS_SERVER, open_for_dns_server, serve_dns};
use tokio::sync::mpsc;
use tracing::warn;

use crate::{
    host_network::{
        DNS_ADDRESSES, DNS_PORT,
        dns_server::{self, Inherited},
        has_ipv6,
    },
    owner::EndpointChange,
    shared::{Names, Shared},
};

/// Takes over from the running server. It has a namespace afterwards if it listens on a default address and the default port.
pub(super) fn inherit(settings: &Settings) -> Inherited {
    if !settings.dns.enabled {
        dns_server::stop(&settings.run_dir);
        return Inherited::default();
    }
    let mut inherited = dns_server::inherit(&settings.run_dir);
    let usual = configured(settings).filter(|address| DNS_ADDRESSES.contains(address));
    let usual: Vec<IpAddr> = usual.collect();
    if usual.is_empty() || settings.dns.port != DNS_PORT || !settings.outside.enabled {
        inherited.namespace = None;
    } else if inherited.namespace.is_none()
        && let Err(error) = listeners::create_namespace(&usual, &mut inherited)
    {
        warn!(
            error = chain(&*error),
            "could not create the DNS namespace; DNS queries from containers will go through the host's firewall"
        );
    }
    inherited
}

/// Keeps a DNS server running and removes stale `resolv.conf` files, until the future is dropped.
pub(super) async fn run(
    shared: Arc<Shared>,
    inherited: Inherited,
    inputs: LoopbackInputs,
) -> io::Result<()> {
    let leftovers = remove_leftovers(Arc::clone(&shared));
    if !shared.settings.dns.enabled {
        drop(inputs);
        return leftovers.map(Ok).await;
    }
    let mut sockets = inherited.sockets;
    let listening = listeners::keep(&shared, &mut sockets);
    let in_containers = loopback::run(&shared, sockets, inputs);
    let supervising = supervision::run(&shared);
    let others = async { Ok(tokio::join!(leftovers, listening, supervising)) };
    tokio::try_join!(in_containers, others).map(drop)
}

/// A kernel that was booted with `ipv6.disable=1` cannot have the default IPv6 address.
fn configured(settings: &Settings) -> impl Iterator<Item = IpAddr> {
    let all = settings.dns.addresses.iter().copied();
    all.filter(|address| address.is_ipv4() || has_ipv6() || !DNS_ADDRESSES.contains(address))
}

/// Where the server listens. The default addresses belong to the gateway, which only exists with outside access.
pub(crate) fn addresses(shared: &Shared) -> Vec<IpAddr> {
    configured(&shared.settings)
        .filter(|address| shared.settings.outside.enabled || !DNS_ADDRESSES.contains(address))
        .collect()
}

/// For `status`, `doctor` and the metrics; `None` if DNS is disabled.
pub(crate) fn status(shared: &Shared) -> Option<NamesStatus> {
    if !shared.settings.dns.enabled {
        return None;
    }
    let (names, wanted) = (&shared.names, addresses(shared));
    let (server, failure) = (names.server.lock().clone(), names.failure.borrow().clone());
    let at = |address| {
        let error = names.errors.lock().get(&address).cloned().flatten();
        let problem = if wanted.contains(&address) {
            failure.clone().or(error)
        } else {
            Some(format!("{address} needs outside access (outside.enabled)"))
        };
        NameServer { address, problem }
    };
    // Without outside access, the default addresses only matter if there are no others.
    let shown = configured(&shared.settings).filter(|it| wanted.is_empty() || wanted.contains(it));
    Some(NamesStatus {
        servers: shown.map(at).collect(),
        addresses: names.zone().addresses() as u64,
        upstream: server.upstream,
        pid: server.pid,
        restarts: server.restarts,
    })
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
        set_names(names, attachment, true);
    }
    names.start_answering();
    while let Some(change) = changes.recv().await {
        match change {
            EndpointChange::Attached(attachment) => set_names(names, &attachment, true),
            EndpointChange::Detached(attachment) => set_names(names, &attachment, false),
        }
    }
}

fn set_names(names: &Names, attachment: &Attachment, is_here: bool) {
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
