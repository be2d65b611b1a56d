//! Restores the agent's nftables rules as soon as another program deletes them, such as `systemctl restart nftables`.
//!
//! Input: netlink notifications. Output: commands to the owner. Ends when the owner does.

use std::{future::pending, time::Duration};

use overlay_datapath::control::DriftReport;
use overlay_kernel::netlink::TableWatcher;
use overlay_model::chain;
use tokio::{sync::mpsc, time::sleep};
use tracing::{debug, warn};

use crate::{owner, owner::Command, plumbing::RULES_TABLE};

/// How long to wait for a program that replaces all rules, which deletes the old ones first.
const DEBOUNCE: Duration = Duration::from_millis(300);

/// Asks the owner to repair the rules whenever they are deleted.
pub(super) async fn watch(commands: mpsc::Sender<Command>) {
    let watcher = TableWatcher::open(RULES_TABLE).inspect_err(|error| {
        debug!(
            error = chain(error),
            "could not watch nftables; deleted rules will only be restored by audits"
        );
    });
    let Ok(mut watcher) = watcher else {
        return pending().await;
    };
    loop {
        if let Err(error) = watcher.deleted().await {
            debug!(
                error = chain(&error),
                "stopped watching nftables; deleted rules will only be restored by audits"
            );
            return pending().await;
        }
        sleep(DEBOUNCE).await;
        let repair = owner::call(&commands, |owner| owner.repair(&DriftReport::default()));
        match repair.await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => warn!(
                error = chain(&error),
                "could not restore the nftables rules; will retry at the next audit"
            ),
            Err(_stopping) => return,
        }
    }
}
