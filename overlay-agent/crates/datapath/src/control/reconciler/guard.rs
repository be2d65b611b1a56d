//! `to_underlay`. It guards the underlay against cleartext while anything is encrypted: from before the first packet that
//! must be, and until the last is gone. It also ends the copies that test the way of GSO packets through the vxlan device.

use std::collections::BTreeSet;

use super::{
    Datapath, Hook, HostNetwork, OperationError, OperationErrorKind, Reconciler, Underlay, planner,
};
use crate::control::Tables;

impl<D: Datapath, U: Underlay, P: HostNetwork> Reconciler<D, U, P> {
    /// Where it must be attached, by what the tables hold.
    pub(super) fn egress_hooks(&self) -> BTreeSet<Hook> {
        match &self.applied {
            Some(tables) if is_needed(tables) => planner::guard_hooks(self.facts()),
            Some(_) | None => BTreeSet::new(),
        }
    }

    /// Attaches the guard if these tables, which are about to be written, need it; returns to how many devices. It is
    /// detached together with other hooks.
    pub(super) fn guard(&mut self, wanted: &Tables) -> Result<usize, OperationError> {
        if !is_needed(wanted) {
            return Ok(0);
        }
        let mut count = 0;
        for hook in planner::guard_hooks(self.facts()) {
            if self.hooks.contains(&hook) {
                continue;
            }
            match self.datapath.attach(hook) {
                Ok(()) => {
                    self.hooks.insert(hook);
                    count += 1;
                }
                Err(error) if error.kind == OperationErrorKind::Gone => {}
                Err(error) => return Err(error),
            }
        }
        Ok(count)
    }
}

fn is_needed(tables: &Tables) -> bool {
    tables.is_anything_encrypted() || tables.peers.values().any(|peer| peer.is_gso_by_device)
}
