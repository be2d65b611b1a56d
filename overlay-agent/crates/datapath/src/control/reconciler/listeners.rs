//! Keeps the listeners of groups in the tables.

use overlay_model::{Attachment, Vni};

use super::{Datapath, HostNetwork, OperationError, Reconciler, Tables, Underlay};
use crate::control::planner::RemoteListeners;

impl<D: Datapath, U: Underlay, P: HostNetwork> Reconciler<D, U, P> {
    /// Takes over which other nodes have listeners.
    pub fn set_remote_listeners(&mut self, nodes: RemoteListeners) -> Result<(), OperationError> {
        self.listeners.nodes = Some(nodes);
        let desired = self.desired.clone();
        let mut networks = desired.networks.iter();
        networks.try_for_each(|known| self.write_listeners(known.network.vni))
    }

    /// Takes over the groups of a connected endpoint.
    pub(super) fn join_groups(&mut self, attachment: &Attachment) -> Result<(), OperationError> {
        self.listeners.remove(attachment);
        self.listeners.add(attachment);
        self.write_listeners(attachment.vni)
    }

    pub(super) fn leave_groups(&mut self, attachment: &Attachment) -> Result<(), OperationError> {
        self.listeners.remove(attachment);
        self.write_listeners(attachment.vni)
    }

    /// Gives `desired` the lists that follow from those in `actual`.
    pub(super) fn plan_listeners(&self, actual: &Tables, desired: &mut Tables) {
        desired.listeners = actual.listeners.clone();
        for change in self.listeners.all_changes(self.facts(), &actual.listeners) {
            desired.record(&change);
        }
    }

    /// A failure leaves the rest to the next audit.
    fn write_listeners(&mut self, vni: Vni) -> Result<(), OperationError> {
        let Some(tables) = &self.applied else {
            return Ok(());
        };
        for change in self.listeners.changes(vni, self.facts(), &tables.listeners) {
            if self.write_unless_full(&change)? {
                self.record(&change);
            }
        }
        Ok(())
    }
}
