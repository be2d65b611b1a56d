//! What the sweeps have found in the table of connections.

use overlay_datapath::bpf::Sweep;
use tokio::sync::watch;

/// The last sweep, with the evictions of all.
#[derive(Debug, Default)]
pub(crate) struct FlowCounts(watch::Sender<Sweep>);

impl FlowCounts {
    pub(crate) fn last(&self) -> Sweep {
        self.0.borrow().clone()
    }

    pub(crate) fn note(&self, mut sweep: Sweep) {
        sweep.evicted += self.0.borrow().evicted;
        self.0.send_replace(sweep);
    }
}
