//! Counters of DNS queries.

use std::sync::atomic::{AtomicU64, Ordering};

use overlay_model::DnsCounts;

#[derive(Debug, Default)]
pub struct Counters {
    pub(super) queries: Counter,
    pub(super) answered: Counter,
    pub(super) forwarded: Counter,
    pub(super) unanswered: Counter,
    pub(super) overrun: Counter,
    pub(super) refused: Counter,
    pub(super) malformed: Counter,
    pub(super) truncated: Counter,
    pub(super) dropped: Counter,
}

#[derive(Debug, Default)]
pub(super) struct Counter(AtomicU64);

impl Counter {
    pub(super) fn add(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn read(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Counters {
    /// Counts queries that have found their socket full or crowded.
    pub(super) fn add_lost(&self, count: u32) {
        if count == 0 {
            return;
        }
        for counter in [&self.queries, &self.overrun] {
            counter.0.fetch_add(count.into(), Ordering::Relaxed);
        }
    }

    pub fn read(&self) -> DnsCounts {
        DnsCounts {
            queries: self.queries.read(),
            answered: self.answered.read(),
            forwarded: self.forwarded.read(),
            unanswered: self.unanswered.read(),
            overrun: self.overrun.read(),
            refused: self.refused.read(),
            malformed: self.malformed.read(),
            truncated: self.truncated.read(),
            dropped: self.dropped.read(),
        }
    }
}
