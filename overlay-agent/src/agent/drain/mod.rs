//! Draining tasks: first they get no new flows, then the old flows end, then the tasks may be detached.

mod sockets;

use std::{path::Path, sync::Arc, time::Duration};

use overlay_api::ApiError;
use overlay_kernel::netlink::Namespace;
use overlay_model::{Attachment, ClusterView, NamespaceId};
use sockets::SocketLists;
use tokio::{
    sync::Semaphore,
    task,
    time::{Instant, sleep, sleep_until},
};
use tracing::{debug, info};

use crate::{member::Plane, shared::drain_counts::DrainingConnections};

/// Time until the other nodes know, lost packets included, and until what they sent before has arrived.
const PROPAGATION_TIME: Duration = Duration::from_millis(500);

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Limits the checks that run at once: health checks need threads of the same pool.
static CHECKS: Semaphore = Semaphore::const_new(4);

/// Drains the tasks among these endpoints: returns when they have no flows left, or after the longest drain time of
/// their services. Other endpoints are ignored.
pub(crate) async fn drain(
    plane: &Plane,
    view: &ClusterView,
    endpoints: &[Arc<Attachment>],
) -> Result<(), ApiError> {
    let Some(swarm) = &plane.swarm else {
        return Ok(());
    };
    let tasks: Vec<&Arc<Attachment>> = endpoints
        .iter()
        .filter(|endpoint| endpoint.service.is_some())
        .collect();
    if tasks.is_empty() {
        return Ok(());
    }
    let services = tasks
        .iter()
        .filter_map(|task| view.services.get(&task.service?));
    let longest = services
        .map(|service| service.drain_s)
        .max()
        .unwrap_or_default();
    let until = Instant::now() + Duration::from_secs(longest.into());
    swarm
        .drain(tasks.iter().map(|task| task.id.clone()).collect())
        .await?;
    info!(tasks = tasks.len(), longest, "drains");
    let mut watches = vec![DrainingConnections::default(); tasks.len()];
    poll(&tasks, &mut watches).await;
    sleep_until(until.min(Instant::now() + PROPAGATION_TIME)).await;
    // Twice, because a connection may just be handed over between two processes.
    let mut quiet = 0;
    while quiet < 2 && Instant::now() < until {
        let is_quiet = poll(&tasks, &mut watches).await;
        quiet = if is_quiet { quiet + 1 } else { 0 };
        sleep(CHECK_INTERVAL).await;
    }
    if quiet < 2 {
        poll(&tasks, &mut watches).await;
    }
    let services = tasks.iter().filter_map(|task| task.service);
    plane.shared.drained.add(services.zip(&watches), view);
    debug!(is_quiet = quiet >= 2, "drained");
    Ok(())
}

/// Notes the connections of each task; returns whether no task has a flow.
async fn poll(tasks: &[&Arc<Attachment>], watches: &mut [DrainingConnections]) -> bool {
    let mut is_quiet = true;
    for (task, watch) in tasks.iter().zip(watches) {
        let attachment = Arc::clone(task);
        let _permit = CHECKS.acquire().await;
        let checked = task::spawn_blocking(move || {
            let tables = read(&attachment.netns, attachment.namespace)?;
            let own: Vec<_> = attachment.addresses().collect();
            Some((tables.is_quiet(&own), tables.open(&own)))
        });
        // A namespace that cannot be read is gone, and has no flows.
        let (is_this_quiet, open) = checked.await.ok().flatten().unwrap_or((true, [].into()));
        is_quiet &= is_this_quiet;
        watch.note(open);
    }
    is_quiet
}

fn read(netns: &Path, id: NamespaceId) -> Option<SocketLists> {
    let namespace = Namespace::find(netns, id).ok()??;
    namespace.run(SocketLists::read).ok()
}
