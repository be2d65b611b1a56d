//! Saves the view, so that a restarted agent can forward packets before a manager responds.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use overlay_model::{ClusterView, ServiceId, chain};
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::{Disk, RETRY_INTERVAL};

/// Pause after a write, as a multiple of the time that the write took: the whole view is written, and thousands of
/// changes in a row would otherwise leave no time for anything else.
const PAUSE_FACTOR: u32 = 20;

/// Maximum pause, however slow the disk is.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// Writes the managers' view.
#[derive(Debug)]
pub(super) struct ViewFile {
    disk: Disk,
    view: watch::Receiver<Arc<ClusterView>>,
    /// What was written last. `None` once the node has stopped: it may have left, and its files may be gone.
    written: Mutex<Option<Arc<ClusterView>>>,
}

impl ViewFile {
    pub(super) fn new(disk: Disk, view: watch::Receiver<Arc<ClusterView>>) -> Self {
        let written = Mutex::new(Some(Arc::default()));
        Self {
            disk,
            view,
            written,
        }
    }

    /// Saves the newest view until `cancel`, including the last one.
    pub(super) async fn keep(&self, cancel: CancellationToken) {
        let mut view = self.view.clone();
        view.mark_changed();
        let saving = async {
            while view.changed().await.is_ok() {
                let saved = Arc::clone(&view.borrow_and_update());
                let begun = Instant::now();
                if !self.save() {
                    sleep(RETRY_INTERVAL).await;
                    view.mark_changed();
                    continue;
                }
                let took = begun.elapsed();
                let pause = (took * PAUSE_FACTOR).min(MAX_PAUSE);
                sleep(took.min(pause)).await;
                // Leases are routes, so they end the pause.
                let mut later = view.clone();
                let leased = later.wait_for(|later| later.leases != saved.leases);
                drop(timeout(pause.saturating_sub(took), leased).await);
            }
        };
        cancel.run_until_cancelled(saving).await;
        self.save();
        *self.written() = None;
    }

    /// Notes that the file has the present view.
    pub(super) fn mark_saved(&self) {
        *self.written() = Some(Arc::clone(&self.view.borrow()));
    }

    /// Saves the view now. False if that has failed.
    pub(super) fn save(&self) -> bool {
        self.save_if(|_, _| true)
    }

    /// Saves the view now, unless the file has its leases and this service.
    pub(super) fn save_for_endpoint(&self, service: Option<ServiceId>) {
        self.save_if(|written, newest| {
            written.leases != newest.leases
                || service.is_some_and(|id| !written.services.contains_key(&id))
        });
    }

    /// Saves a view that is newer than the written one, if `is_needed(written, newest)`.
    fn save_if(&self, is_needed: impl Fn(&ClusterView, &ClusterView) -> bool) -> bool {
        let mut written = self.written();
        let newest = Arc::clone(&self.view.borrow());
        if !written
            .as_ref()
            .is_some_and(|old| !Arc::ptr_eq(old, &newest) && is_needed(old, &newest))
        {
            return true;
        }
        if let Err(error) = self.disk.save_view(&newest) {
            warn!(
                error = chain(&error),
                "could not save the swarm state, so a restart would use an older copy; retrying"
            );
            return false;
        }
        *written = Some(newest);
        true
    }

    fn written(&self) -> MutexGuard<'_, Option<Arc<ClusterView>>> {
        overlay_files::lock(&self.written)
    }
}
