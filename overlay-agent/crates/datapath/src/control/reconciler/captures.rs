//! Leads packets through the host ends at which somebody captures. Usually they are put straight into the container.

use std::collections::BTreeSet;

use super::{Datapath, HostNetwork, OperationError, Reconciler, Underlay};

/// Where processes of the host capture packets.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Captures {
    /// Whether one captures on all devices.
    pub everywhere: bool,
    pub devices: BTreeSet<u32>,
}

impl Captures {
    pub(super) fn include(&self, ifindex: u32) -> bool {
        self.everywhere || self.devices.contains(&ifindex)
    }
}

impl<D: Datapath, U: Underlay, P: HostNetwork> Reconciler<D, U, P> {
    /// A failure leaves the rest to the next audit.
    pub fn set_captures(&mut self, captures: Captures) -> Result<(), OperationError> {
        self.captures = captures;
        let Some(actual) = self.applied.take() else {
            return Ok(());
        };
        let desired = actual.clone().with_published(self.balancer.ports());
        self.apply(&actual, desired).map(drop)
    }
}
