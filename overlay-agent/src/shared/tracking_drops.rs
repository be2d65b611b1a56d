//! The new connections that the host's connection tracking has dropped.

use std::time::{Duration, Instant};

use overlay_kernel::netlink::Conntrack;
use parking_lot::Mutex;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Drops {
    /// Since the agent started.
    pub(crate) packets: u64,
    /// The kernel's count at that start.
    before: u64,
    /// When `packets` was last seen to grow.
    grown: Option<Instant>,
}

impl Drops {
    pub(crate) fn has_grown_within(self, time: Duration) -> bool {
        self.grown.is_some_and(|grown| grown.elapsed() < time)
    }
}

#[derive(Debug, Default)]
pub(crate) struct TrackingDrops(Mutex<Option<Drops>>);

impl TrackingDrops {
    /// Asks the kernel; `None` if it does not tell.
    pub(crate) fn look(&self) -> Option<Drops> {
        let counted = Conntrack::open()
            .and_then(|mut kernel| kernel.drops())
            .ok()?;
        let mut known = self.0.lock();
        let drops = known.get_or_insert(Drops {
            packets: 0,
            before: counted,
            grown: None,
        });
        let packets = counted.saturating_sub(drops.before);
        if packets > drops.packets {
            (drops.packets, drops.grown) = (packets, Some(Instant::now()));
        }
        Some(*drops)
    }
}
