//! Restores the agent's nftables rules as soon as another program deletes them, such as `systemctl restart nftables`.
//!
//! Input: netlink notifications. Output: commands to the owner. Ends when the owner does.

use std::{future::pending, time::Duration};

use overlay_datapath::control::DriftReport;
use overlay_kernel::netlink::TableWatcher;
use tokio::{sync::mpsc, time::sleep};
use tracing::debug;

use crate::{owner, owner::Command, plumbing::RULES_TABLE};

/// Programs that replace all rules delete the old ones first. They may take this long.
const DEBOUNCE: Duration = Duration::from_millis(300);

/// Has the owner repair what is missing.
pub(crate) async fn watch(commands: mpsc::Sender<Command>) {
    let watcher = TableWatcher::open(RULES_TABLE).inspect_err(|error| {
        debug!(%error, "deleted nftables rules are only seen by audits");
    });
    let Ok(mut watcher) = watcher else {
        return pending().await;
    };
    loop {
        if let Err(error) = watcher.deleted().await {
            debug!(%error, "deleted nftables rules are only seen by audits from now on");
            return pending().await;
        }
        sleep(DEBOUNCE).await;
        let repair = owner::call(&commands, |owner| owner.repair(&DriftReport::default()));
        if repair.await.is_err() {
            return;
        }
    }
}
