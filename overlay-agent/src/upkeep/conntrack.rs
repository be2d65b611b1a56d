//! Has the owner remove the tracked connections of endpoints and ports that are gone, for many at once.

use std::{sync::Arc, time::Duration};

use tokio::{sync::mpsc, time::sleep};

use crate::{
    owner::{self, Command, Owner},
    shared::Shared,
};

/// How long to wait for more.
const BATCH: Duration = Duration::from_secs(1);

/// Ends when the owner does.
pub(super) async fn sweep(commands: mpsc::Sender<Command>, shared: Arc<Shared>) {
    loop {
        shared.stale_connections.notified().await;
        sleep(BATCH).await;
        if owner::call(&commands, Owner::sweep_connections)
            .await
            .is_err()
        {
            return;
        }
    }
}
