//! Bounds what containers have open at once, so that none of them can use up the share of another.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;

use crate::Source;

#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// The most of one client.
    pub(super) client: usize,
    /// What all clients have together when each is cut back to `guaranteed`.
    pub(super) host: usize,
    pub(super) guaranteed: usize,
}

#[derive(Debug)]
pub(super) struct Quota {
    limits: Limits,
    counts: Arc<Mutex<Counts>>,
}

#[derive(Debug, Default)]
struct Counts {
    all: usize,
    by_client: BTreeMap<Source, usize>,
}

/// Counts against the quota until it is dropped.
#[derive(Debug)]
pub(super) struct Permit {
    counts: Arc<Mutex<Counts>>,
    client: Source,
}

impl Quota {
    pub(super) fn new(limits: Limits) -> Self {
        let counts = Arc::default();
        Self { limits, counts }
    }

    pub(super) fn admit(&self, client: Source) -> Option<Permit> {
        let mut counts = self.counts.lock();
        let limit = if counts.all < self.limits.host {
            self.limits.client
        } else {
            self.limits.guaranteed
        };
        let own = counts.by_client.entry(client).or_default();
        if *own >= limit {
            return None;
        }
        *own += 1;
        counts.all += 1;
        let counts = Arc::clone(&self.counts);
        Some(Permit { counts, client })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut counts = self.counts.lock();
        counts.all -= 1;
        let own = counts.by_client.entry(self.client).or_default();
        *own -= 1;
        if *own == 0 {
            counts.by_client.remove(&self.client);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_clients_leave_every_other_its_share() {
        let quota = Quota::new(Limits {
            client: 10,
            host: 15,
            guaranteed: 2,
        });
        let take = |number| {
            let client = Source::Address([127, 0, 0, number].into());
            (0..20).filter_map(|_| quota.admit(client)).collect()
        };

        let permits: [Vec<Permit>; 4] = [1, 2, 3, 4].map(take);

        assert_eq!(permits.each_ref().map(Vec::len), [10, 5, 2, 2]);
        drop(permits);
        assert!(quota.counts.lock().by_client.is_empty());
        assert_eq!(take(4).len(), 10);
    }
}
