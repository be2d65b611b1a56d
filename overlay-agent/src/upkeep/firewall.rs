//! Restores the agent's nftables rules as soon as another program deletes them, such as `systemctl restart nftables`, and
//! follows the administrator's forward rules.
//!
//! Input: netlink notifications, and time. Output: commands to the owner. Ends when the owner does.

use std::{future::pending, path::Path, sync::Arc, time::Duration};

use overlay_kernel::netlink::FirewallWatcher;
use overlay_model::chain;
use tokio::{sync::mpsc, task, time::sleep};
use tracing::debug;

use crate::{
    host_network::{
        RULES_TABLE,
        boot::{AWAITS_DOCKER, DOCKER_PROXY},
        firewall,
    },
    owner,
    owner::{Command, Owner},
    shared::Shared,
};

/// How long to wait for more changes.
const BURST: Duration = Duration::from_millis(50);

/// Time between two looks at what sends no notifications: iptables-legacy, and Docker's first start.
const INTERVAL: Duration = Duration::from_secs(2);

/// Tells the owner about changes.
pub(super) async fn watch(commands: mpsc::Sender<Command>, shared: Arc<Shared>) {
    tokio::select! {
        () = notified(&commands) => {}
        () = poll(&commands, &shared.settings.run_dir) => {}
    }
}

async fn poll(commands: &mpsc::Sender<Command>, run_dir: &Path) {
    let mut known = None;
    while let Ok(now) = task::spawn_blocking(firewall::unannounced).await {
        let now = (
            now,
            [AWAITS_DOCKER, DOCKER_PROXY].map(|it| it.is_set(run_dir)),
        );
        if known.as_ref() != Some(&now)
            && owner::call(commands, Owner::follow_firewall).await.is_err()
        {
            return;
        }
        known = Some(now);
        sleep(INTERVAL).await;
    }
}

async fn notified(commands: &mpsc::Sender<Command>) {
    let mut watcher = FirewallWatcher::open(RULES_TABLE);
    loop {
        let change = match &mut watcher {
            Ok(watcher) => watcher.changed(BURST).await.map_err(|error| chain(&error)),
            Err(error) => Err(chain(error)),
        };
        let called = match change {
            Ok(()) => owner::call(commands, Owner::follow_firewall).await,
            Err(error) => {
                debug!(
                    error,
                    "could not watch nftables; only audits will follow its rules"
                );
                return pending().await;
            }
        };
        if called.is_err() {
            return;
        }
    }
}
