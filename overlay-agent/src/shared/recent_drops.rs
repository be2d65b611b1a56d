//! Counters of dropped packets that are older than the agent, and when each last grew. A warning must end with its cause.

use std::time::{Duration, Instant};

use overlay_datapath::bpf::{Counters, Pins, Reason};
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

/// Each function asks the kernel, and returns `None` if that does not tell.
#[derive(Debug, Default)]
pub(crate) struct RecentDrops {
    tracking: Mutex<Option<Drops>>,
    spoofed: Mutex<Option<Drops>>,
}

impl RecentDrops {
    /// The new connections that the host's connection tracking has dropped.
    pub(crate) fn tracking(&self) -> Option<Drops> {
        let counted = Conntrack::open()
            .and_then(|mut kernel| kernel.drops())
            .ok()?;
        Some(note(&self.tracking, counted))
    }

    /// The packets that the source check has dropped.
    pub(crate) fn spoofed(&self, pins: &Pins) -> Option<Drops> {
        let drops = Counters::read(pins).ok()?.drops;
        let spoofed = drops
            .iter()
            .filter(|(reason, _)| matches!(reason, Reason::SpoofedMac | Reason::SpoofedAddress));
        Some(note(
            &self.spoofed,
            spoofed.map(|(_, total)| total.packets).sum(),
        ))
    }
}

fn note(known: &Mutex<Option<Drops>>, counted: u64) -> Drops {
    let mut known = known.lock();
    let drops = known.get_or_insert(Drops {
        packets: 0,
        before: counted,
        grown: None,
    });
    let packets = counted.saturating_sub(drops.before);
    if packets > drops.packets {
        (drops.packets, drops.grown) = (packets, Some(Instant::now()));
    }
    *drops
}
