//! Saves the view, so that a restarted agent can forward packets before a manager responds.
//!
//! Changes of leases and services are appended to a journal, until that is as large as the view. Those that only follow Docker's
//! tasks do not wait for the disk: a power failure ends this node's tasks, and the others change while it is down anyway.

use std::{
    ptr,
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

use super::{Disk, DiskError, RETRY_INTERVAL};
use crate::state::ViewDelta;

/// Pause after a write, as a multiple of the time that the write took: thousands of
/// changes in a row would otherwise leave no time for anything else.
const PAUSE_FACTOR: u32 = 20;

/// Maximum pause, however slow the disk is.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// The journal of a small view may have this many bytes.
const MIN_JOURNAL: usize = 64 << 10;

/// Tasks may fill the journal to this multiple of its limit. One that keeps failing must not wear out every node's disk.
const TASKS_FACTOR: usize = 8;

/// Writes the managers' view.
#[derive(Debug)]
pub(super) struct ViewFile {
    disk: Disk,
    view: watch::Receiver<Arc<ClusterView>>,
    /// `None` once the node has stopped: it may have left, and its files may be gone.
    written: Mutex<Option<Written>>,
}

/// What was written last.
#[derive(Debug, Default)]
struct Written {
    view: Arc<ClusterView>,
    /// `None` unless its end is known to be intact.
    journal: Option<Journal>,
}

impl Written {
    fn update(&mut self, disk: &Disk, newest: Arc<ClusterView>) -> Result<(), DiskError> {
        let (journal, before) = (self.journal.take(), &self.view);
        let delta = ViewDelta::between(before, &newest).map(|delta| {
            let is_durable = !delta.changes.iter().all(|it| it.is_about_tasks(before));
            (delta, is_durable)
        });
        match journal.zip(delta) {
            Some((mut journal, (delta, is_durable))) if journal.has_room(is_durable) => {
                journal.size += disk.save_view_changes(&delta, is_durable)?;
                self.journal = Some(journal);
            }
            Some(_) | None => {
                let limit = disk.save_view(&newest)?.max(MIN_JOURNAL);
                self.journal = Some(Journal { size: 0, limit });
            }
        }
        self.view = newest;
        Ok(())
    }
}

/// In bytes.
#[derive(Clone, Copy, Debug)]
struct Journal {
    size: usize,
    limit: usize,
}

impl Journal {
    fn has_room(self, is_durable: bool) -> bool {
        self.size < self.limit * if is_durable { 1 } else { TASKS_FACTOR }
    }
}

impl ViewFile {
    pub(super) fn new(disk: Disk, view: watch::Receiver<Arc<ClusterView>>) -> Self {
        let written = Mutex::new(Some(Written::default()));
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
        self.save_if(|written, newest| newest.index > 0 && *written.view != *newest);
        *self.written() = None;
    }

    /// Notes that the file has the present view.
    pub(super) fn mark_saved(&self) {
        *self.written() = Some(Written {
            view: Arc::clone(&self.view.borrow()),
            journal: None,
        });
    }

    /// Saves the view now, unless its changes can wait for the next write. False if that has failed.
    pub(super) fn save(&self) -> bool {
        self.save_if(|written, newest| {
            let before = &*written.view;
            let can_wait = |delta: ViewDelta| {
                !delta.changes.is_empty() && delta.changes.iter().all(|it| it.can_wait(before))
            };
            !ptr::eq(before, newest) && !ViewDelta::between(before, newest).is_some_and(can_wait)
        })
    }

    /// Saves the view now, unless the file has its leases and this service.
    pub(super) fn save_for_endpoint(&self, service: Option<ServiceId>) {
        self.save_if(|written, newest| {
            let has =
                |view: &ClusterView| service.is_some_and(|id| view.services.contains_key(&id));
            written.view.leases != newest.leases || has(newest) && !has(&written.view)
        });
    }

    /// Saves the view if `is_needed(written, newest)`.
    fn save_if(&self, is_needed: impl FnOnce(&Written, &ClusterView) -> bool) -> bool {
        let mut written = self.written();
        let newest = Arc::clone(&self.view.borrow());
        if let Some(written) = written.as_mut()
            && is_needed(written, &newest)
            && let Err(error) = written.update(&self.disk, newest)
        {
            warn!(
                error = chain(&error),
                "could not save the cluster state, so a restart would use an older copy; retrying"
            );
            return false;
        }
        true
    }

    fn written(&self) -> MutexGuard<'_, Option<Written>> {
        overlay_files::lock(&self.written)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use overlay_model::{Lease, NodeId};

    use super::*;
    use crate::{lock::Key, state::Autolock};

    /// Each position has another node's lease of the same block, and one more of its own.
    fn view(index: u16) -> Arc<ClusterView> {
        let lease = |number: u16, index: u16| Lease {
            vni: 4096.try_into().unwrap(),
            block: std::net::IpAddr::from([0xfd00, 0, 0, 0, 0, 0, 0, number]).into(),
            node: NodeId::from_random(index.into()),
            index: index.into(),
        };
        let leases = (1..=index).map(|it| lease(it, it)).chain([lease(0, index)]);
        Arc::new(ClusterView {
            index: index.into(),
            leases: leases.collect(),
            ..ClusterView::default()
        })
    }

    fn saved(disk: &Disk, last: u16) -> Written {
        let mut written = Written::default();
        for index in 1..=last {
            written.update(disk, view(index)).unwrap();
        }
        written
    }

    #[test]
    fn small_changes_are_appended_until_the_journal_is_full() {
        let directory = tempfile::tempdir().unwrap();
        let disk = Disk::new(directory.path());
        let (mut written, mut whole) = (Written::default(), 0);

        for index in 1..=300 {
            written.update(&disk, view(index)).unwrap();

            whole += usize::from(!disk.directory().join("view-changes.log").exists());
            assert_eq!(disk.view().unwrap(), *view(index));
        }

        assert!((2..=4).contains(&whole), "{whole}");
    }

    #[test]
    fn a_journal_that_is_cut_anywhere_leaves_an_earlier_view() {
        let directory = tempfile::tempdir().unwrap();
        let disk = Disk::new(directory.path());
        saved(&disk, 3);
        let path = disk.directory().join("view-changes.log");
        let journal = fs::read(&path).unwrap();

        for length in 0..journal.len() {
            fs::write(&path, [&journal[..length], &[0; 8]].concat()).unwrap();

            assert!([view(1), view(2)].contains(&Arc::new(disk.view().unwrap())));
        }

        disk.save_view(&view(9)).unwrap();
        fs::write(&path, journal).unwrap();
        assert_eq!(disk.view().unwrap(), *view(9));
    }

    #[test]
    fn autolock_converts_the_journal() {
        let directory = tempfile::tempdir().unwrap();
        let disk = Disk::new(directory.path());
        let mut written = saved(&disk, 3);
        let path = disk.directory().join("view-changes.log");

        for (index, key) in [(4, Some(Key::new([7; 32]))), (5, None)] {
            let is_clear = key.is_none();
            disk.set_lock(&Autolock { key, index: 1 }).unwrap();
            written.update(&disk, view(index)).unwrap();
            disk.finish_lock().unwrap();

            let journal = fs::read(&path).unwrap();
            assert_eq!(
                String::from_utf8_lossy(&journal).contains("fd00::"),
                is_clear
            );
            assert_eq!(disk.view().unwrap(), *view(index));
        }
    }
}
