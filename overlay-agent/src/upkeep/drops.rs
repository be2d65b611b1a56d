//! Forwards sampled drops from the ring buffer to `overlay monitor` clients.
//!
//! The broadcast channel discards events that a slow subscriber does not read. The task ends if the ring buffer fails.

use std::{io, sync::Arc};

use overlay_api::types::Event;
use overlay_datapath::bpf::{DropEvent, DropEvents};
use overlay_model::{OverlayAddress, Vni};
use tokio::sync::broadcast;
use tracing::debug;

use crate::{host_network::name_of, shared::Shared};

/// The number of events buffered for a slow subscriber.
pub(crate) const BACKLOG: usize = 4096;

/// Reads drops even without subscribers, because a full ring buffer would count them as lost.
pub(super) async fn report(
    mut drops: DropEvents,
    events: broadcast::Sender<Event>,
    shared: Arc<Shared>,
) -> io::Result<()> {
    loop {
        let drop = drops.next().await?;
        if events.receiver_count() > 0 && events.send(api_event(&drop, &shared)).is_err() {
            debug!("the last event subscriber disconnected");
        }
    }
}

fn api_event(drop: &DropEvent, shared: &Shared) -> Event {
    let name = name_of(drop.ifindex);
    let endpoint = shared
        .directory()
        .by_ifindex(drop.ifindex)
        .map(|endpoint| endpoint.name.clone());
    let network = drop.vni.map(|vni| {
        let network = Vni::try_from(vni)
            .ok()
            .and_then(|vni| Some(shared.desired().network_by_vni(vni)?.network.name.clone()));
        network.unwrap_or_else(|| vni.to_string())
    });
    Event {
        unix_ns: drop.unix_ns,
        place: drop.hook.to_owned(),
        reason: drop.reason.to_owned(),
        interface: name.unwrap_or_else(|| format!("#{}", drop.ifindex)),
        endpoint,
        network,
        services: services(drop, shared),
        source: drop.source,
        destination: drop.destination,
        length: drop.length,
        sample: drop.sample,
    }
}

/// The services of the sender and of the receiver, each once.
fn services(drop: &DropEvent, shared: &Shared) -> Vec<String> {
    let vni = drop.vni.and_then(|vni| Vni::try_from(vni).ok());
    let ends = [drop.source, drop.destination].into_iter().flatten();
    let services = ends.filter_map(|address| {
        let place = OverlayAddress { vni: vni?, address };
        // This also finds a task that is not accepting connections.
        let task = shared.directory().at(place).and_then(|found| found.service);
        shared.names.service(place, task)
    });
    let mut services: Vec<String> = services.collect();
    services.dedup();
    services
}
