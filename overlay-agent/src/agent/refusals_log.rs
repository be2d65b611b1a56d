//! Tells the journal whom network policies refuse.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use overlay_api::types::FlowInfo;
use tokio::time::sleep;
use tracing::{debug, warn};

use super::Agent;
use crate::member::flow_log;

const INTERVAL: Duration = Duration::from_secs(10);

/// A container that scans addresses must not fill the journal.
const MAX_PAIRS: usize = 1000;

/// Logs the first refusal between any two parties. Never ends.
pub(crate) async fn run(agent: Arc<Agent>) {
    let mut logged = BTreeSet::new();
    while logged.len() < MAX_PAIRS {
        sleep(INTERVAL).await;
        let Ok(plane) = agent.plane() else {
            continue;
        };
        let lines = flow_log::refused(&plane, 2 * INTERVAL).await;
        let lines =
            lines.inspect_err(|error| debug!(%error, "could not read the refused connections"));
        for FlowInfo {
            network,
            source,
            destination,
            port,
            ..
        } in lines.unwrap_or_default()
        {
            let (source, destination) = (source.name, destination.name);
            if logged.len() < MAX_PAIRS && logged.insert((source.clone(), destination.clone())) {
                warn!(source, destination, %port, network, "connection refused by network policy");
            }
        }
    }
    warn!(
        "too many refused connections, suppressing further messages; run `overlay flows` to list them"
    );
    std::future::pending::<()>().await;
}
