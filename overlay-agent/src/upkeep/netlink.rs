//! Watches for changes that other programs make to the host's network.
//!
//! Input: netlink notifications. Output: commands to the owner. Ends when the owner does.

use std::{
    mem,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use overlay_datapath::bpf;
use overlay_kernel::{
    netlink::{Change, Error, Watcher},
    xfrm::Monitor,
};
use overlay_model::chain;
use tokio::{
    sync::{Notify, mpsc},
    time::Instant,
};
use tracing::{debug, warn};

use super::container_links::ContainerLinks;
use crate::{
    host_network::name_of,
    owner::{Command, Suspects},
    shared::Shared,
};

/// Notifications come in bursts; one refresh after a burst is enough.
const DEBOUNCE: Duration = Duration::from_millis(200);

/// Reports to the owner which of our devices are gone or may be damaged, and when the underlay may have changed.
pub(super) async fn watch(
    mut watcher: Watcher,
    mut policies: Option<Monitor>,
    device_changed: Arc<Notify>,
    commands: mpsc::Sender<Command>,
    shared: Arc<Shared>,
) -> Result<(), Error> {
    let mut refresh_at: Option<Instant> = None;
    let mut quiet_until = Instant::now();
    let (mut suspects, mut check_at) = (Suspects::default(), None);
    let mut containers = ContainerLinks::read();
    loop {
        let ports = containers.count_gateway_ports();
        shared.gateway_ports.store(ports, Ordering::Relaxed);
        let change = tokio::select! {
            () = until(check_at) => {
                check_at = None;
                if commands.send(Command::CheckDevices(mem::take(&mut suspects))).await.is_err() {
                    return Ok(());
                }
                continue;
            }
            change = watcher.next() => change?,
            () = changed(&mut policies) => {
                clear_cache(&shared);
                // Packets bypass a new policy until the refresh, so the first one of a burst does not wait.
                refresh_at = Some(quiet_until);
                continue;
            }
            () = until(refresh_at) => {
                refresh_at = None;
                quiet_until = Instant::now() + DEBOUNCE;
                if commands.send(Command::Refresh).await.is_err() {
                    return Ok(());
                }
                continue;
            }
        };
        let is_of_containers = containers.take(&change, name_of);
        if !is_of_containers && may_concern_the_cache(&change, &shared) {
            clear_cache(&shared);
        }
        if let Change::LinkChanged { .. } = change {
            device_changed.notify_one();
        }
        if change == Change::RuleChanged {
            // It may hide the routes to containers.
            refresh_at = Some(quiet_until);
        }
        if note_suspect(&change, &mut suspects) {
            check_at.get_or_insert_with(|| Instant::now() + DEBOUNCE);
        }
        if !is_of_containers && may_concern_the_underlay(&change, &shared) {
            refresh_at.get_or_insert_with(|| Instant::now() + DEBOUNCE);
        }
        if let Some(command) = removal(&change, &shared)
            && commands.send(command).await.is_err()
        {
            return Ok(());
        }
    }
}

/// Besides what the tables say, the flow cache holds routes to clients and the MAC addresses of next hops. It only has these
/// addresses for packets to other nodes.
fn may_concern_the_cache(change: &Change, shared: &Shared) -> bool {
    !matches!(*change, Change::NeighbourChanged { ifindex } if !leads_to_nodes(ifindex, shared))
}

fn clear_cache(shared: &Shared) {
    if let Err(error) = bpf::clear_cache(&shared.pins) {
        debug!(error = chain(&error), "could not clear the flow cache");
    }
}

/// Subscribes to changes of the xfrm policies, if the kernel can report them.
pub(super) fn policies() -> Option<Monitor> {
    match Monitor::of_policies() {
        Ok(monitor) => Some(monitor),
        Err(error) if error.is_unsupported() => None,
        Err(error) => {
            warn_unwatched(&error);
            None
        }
    }
}

async fn changed(policies: &mut Option<Monitor>) {
    let Some(monitor) = policies else {
        return std::future::pending().await;
    };
    if let Err(error) = monitor.changed().await {
        warn_unwatched(&error);
        *policies = None;
    }
}

fn warn_unwatched(error: &(dyn std::error::Error + 'static)) {
    warn!(
        error = chain(error),
        "could not watch the host's IPsec policies; changes will only take effect at the next audit"
    );
}

/// Returns whether the change adds a suspect.
fn note_suspect(change: &Change, suspects: &mut Suspects) -> bool {
    match *change {
        Change::LinkChanged { ifindex, ref state } => {
            !state.is_up && suspects.changed.insert(ifindex)
        }
        Change::LinkGone { ifindex } | Change::Cleared { ifindex } => {
            suspects.cleared.insert(ifindex)
        }
        Change::AddressChanged { .. }
        | Change::RouteChanged { .. }
        | Change::RuleChanged
        | Change::NeighbourChanged { .. }
        | Change::Overrun => false,
    }
}

fn may_concern_the_underlay(change: &Change, shared: &Shared) -> bool {
    match *change {
        Change::LinkGone { ifindex } => leads_to_nodes(ifindex, shared),
        Change::LinkChanged { .. }
        | Change::AddressChanged { .. }
        | Change::RouteChanged { .. }
        | Change::RuleChanged
        | Change::Cleared { .. }
        | Change::Overrun => true,
        Change::NeighbourChanged { .. } => false,
    }
}

/// The command for the owner if the change may have removed an endpoint's interface.
fn removal(change: &Change, shared: &Shared) -> Option<Command> {
    if *change == Change::Overrun {
        warn!("netlink notifications were lost; rescanning interfaces and routes");
        return Some(Command::Sweep);
    }
    let Change::LinkGone { ifindex } = *change else {
        return None;
    };
    let is_endpoint = shared.directory().by_ifindex(ifindex).is_some();
    is_endpoint.then_some(Command::LinkGone(ifindex))
}

fn leads_to_nodes(ifindex: u32, shared: &Shared) -> bool {
    let summary = shared.summary();
    let mut routes = summary.underlay_routes.values();
    routes.any(|route| route.ifindex == ifindex)
}

async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
