//! The addresses of Docker's tasks that have ended. Proxies call a task at its own address, and hear of its end late.
//!
//! Each becomes a virtual IP without tasks, at which the programs refuse new and open connections. They look for endpoints and routes
//! first, so the next task with the address is reachable as soon as this node knows its lease or its claim. They only refuse while the
//! agent renews a [deadline](overlay_common::deadline::Deadline::Refusals): without it, the node would not learn of that task.

use std::collections::{BTreeSet, VecDeque};

use overlay_model::{Balanced, NodeId, OverlayAddress};

/// How many are remembered. Each takes room in the table of virtual IPs.
const MAX_RELEASED: usize = 1024;

/// Each with the node that had it, the oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct Released(VecDeque<(OverlayAddress, NodeId)>);

impl Released {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn insert(&mut self, place: OverlayAddress, node: NodeId) {
        self.remove(place);
        if self.0.len() == MAX_RELEASED {
            self.0.pop_front();
        }
        self.0.push_back((place, node));
    }

    /// Returns whether it was there.
    pub(super) fn remove(&mut self, place: OverlayAddress) -> bool {
        let count = self.0.len();
        self.0.retain(|(other, _)| *other != place);
        self.0.len() < count
    }

    /// Keeps the addresses for which `status` is not [`Status::Unknown`], and returns those to refuse at.
    pub(super) fn review(
        &mut self,
        status: impl Fn(OverlayAddress, NodeId) -> Status,
    ) -> Option<Balanced> {
        let mut vips = BTreeSet::new();
        self.0.retain(|&(place, node)| {
            let status = status(place, node);
            vips.extend((status == Status::Free).then_some(place));
            status != Status::Unknown
        });
        (!vips.is_empty()).then(|| Balanced {
            vips,
            ..Balanced::default()
        })
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Status {
    Free,
    /// Its node has not given the lease back yet.
    Leased,
    /// It has a new use, or its claim may only have gone because its node has.
    Unknown,
}
