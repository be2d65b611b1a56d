//! The number of flows in the eBPF maps.

use std::sync::atomic::{AtomicU64, Ordering};

use overlay_datapath::bpf::Sweep;

/// Flows at the last sweep, and evictions of all sweeps.
#[derive(Debug, Default)]
pub(crate) struct FlowCounts {
    answered: AtomicU64,
    unanswered: AtomicU64,
    evicted: AtomicU64,
}

impl FlowCounts {
    /// The number of entries in the map with this name, if it is a flow map.
    pub(crate) fn entries(&self, map: &str) -> Option<u64> {
        let count = match map {
            "FLOW" => &self.answered,
            "FLOW_NEW" => &self.unanswered,
            _ => return None,
        };
        Some(count.load(Ordering::Relaxed))
    }

    /// Flows that were evicted from a full table.
    pub(crate) fn evicted(&self) -> u64 {
        // An entry for each direction.
        self.evicted.load(Ordering::Relaxed).div_ceil(2)
    }

    pub(crate) fn note(&self, sweep: &Sweep) {
        self.answered.store(sweep.answered, Ordering::Relaxed);
        self.unanswered.store(sweep.unanswered, Ordering::Relaxed);
        self.evicted.fetch_add(sweep.evicted, Ordering::Relaxed);
    }
}
