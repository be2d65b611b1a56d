//! Counts how the connections of draining tasks ended.

use std::collections::{BTreeMap, BTreeSet};

use overlay_model::{ClusterView, ServiceId};
use parking_lot::Mutex;

/// The local and the remote end of a connection, as the kernel lists them.
pub(crate) type Connection = [String; 2];

/// Connections of tasks that were draining.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Drained {
    /// Closed within the drain time.
    pub(crate) ended: u64,
    /// Still open when the drain time was over.
    pub(crate) cut: u64,
}

/// Totals per service since the agent started.
#[derive(Debug, Default)]
pub(crate) struct DrainCounts(Mutex<BTreeMap<ServiceId, Drained>>);

impl DrainCounts {
    /// The totals of the services that had a draining task.
    pub(crate) fn counts(&self) -> BTreeMap<ServiceId, Drained> {
        self.0.lock().clone()
    }

    /// Adds tasks that have been drained, and forgets services that are gone.
    pub(crate) fn add<'a>(
        &self,
        tasks: impl Iterator<Item = (ServiceId, &'a DrainingConnections)>,
        view: &ClusterView,
    ) {
        let mut counts = self.0.lock();
        for (service, watch) in tasks {
            let sum = counts.entry(service).or_default();
            sum.ended += (watch.seen.len() - watch.open) as u64;
            sum.cut += watch.open as u64;
        }
        counts.retain(|service, _| view.services.contains_key(service));
    }
}

/// What was seen of one task while it was draining.
#[derive(Clone, Debug, Default)]
pub(crate) struct DrainingConnections {
    seen: BTreeSet<Connection>,
    /// How many of them were open at the last check.
    open: usize,
}

impl DrainingConnections {
    /// Records the connections that are open now.
    pub(crate) fn note(&mut self, open: BTreeSet<Connection>) {
        self.open = open.len();
        self.seen.extend(open);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use overlay_datapath::control::planner::testing::service;

    use super::*;
    use crate::testing::blue;

    fn connections(ports: &[u16]) -> BTreeSet<Connection> {
        let ends = |port: &u16| ["0500010A:0050".to_owned(), format!("0900010A:{port:04X}")];
        ports.iter().map(ends).collect()
    }

    #[test]
    fn connections_have_ended_or_were_still_open_at_last() {
        let service = service(1, blue(), "10.1.0.250");
        let id = service.id;
        let view = ClusterView {
            services: [(id, Arc::new(service))].into(),
            ..ClusterView::default()
        };
        let counts = DrainCounts::default();
        let mut watch = DrainingConnections::default();
        for open in [&[1, 2, 3][..], &[2, 3, 4], &[3]] {
            watch.note(connections(open));
        }

        counts.add([(id, &watch)].into_iter(), &view);

        let drained = Drained { ended: 3, cut: 1 };
        assert_eq!(counts.counts(), [(id, drained)].into());
        counts.add([].into_iter(), &ClusterView::default());
        assert!(counts.counts().is_empty(), "the service is gone");
    }
}
