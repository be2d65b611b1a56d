//! Disaster recovery: one manager continues without the others, from its own state or from a backup.
//!
//! That state may be outdated: the lost managers may have leased addresses and changed keys since. So nothing that they
//! may have allocated is reused soon.

use std::net::IpAddr;

use overlay_model::{NodeId, Role};

use super::{ChangeRefusal, Cluster, Join, State, docker::OfTasks, entry::Entry, history::History};

/// How much longer these addresses are reserved than those of removed nodes: a node that returns within a day after a
/// restore finds its own.
pub(super) const EXTRA_TIME: u64 = 23 * 3600;

impl State {
    /// `node` continues as the only manager, from position `index` of the log on; all others become workers.
    ///
    /// # Errors
    /// The node is unknown here. Nothing has changed.
    pub fn continue_alone(&mut self, index: u64, node: NodeId) -> Result<(), ChangeRefusal> {
        let cluster = self.cluster.as_mut().ok_or(ChangeRefusal::NoCluster)?;
        let mut entry = Entry::new(index, 0);
        cluster.force_new(&mut entry, node)?;
        cluster.ring.skip();
        (self.applied, self.of_tasks) = (index, OfTasks::default());
        self.history.restart(index);
        Ok(())
    }

    /// The state without what only a running swarm needs: replies to recent requests, and changes that watchers have
    /// missed.
    #[must_use]
    pub fn at_rest(&self) -> Self {
        let mut history = History::default();
        history.restart(self.history.last());
        Self {
            applied: self.applied,
            cluster: self.cluster.clone(),
            answers: super::Answers::default(),
            history,
            of_tasks: self.of_tasks,
        }
    }

    /// All that was decided, as JSON, without the position in the log.
    pub(crate) fn decisions(&self) -> Result<Vec<u8>, serde_json::Error> {
        serde_json::to_vec(&self.cluster)
    }

    /// The state of a backup as the joining host continues it, as the only manager and from position `index` of the log
    /// on. `at` is in seconds since 1970.
    ///
    /// # Errors
    /// The host cannot be a node of this cluster.
    pub fn taken_over(&self, index: u64, at: u64, join: Join) -> Result<Self, ChangeRefusal> {
        let mut state = self.rebuilt(index, at, join)?;
        if let Some(cluster) = &mut state.cluster {
            cluster.reserve_free_addresses(&Entry::new(index, at));
        }
        Ok(state)
    }

    /// The same for a state that is up to date, which needs no reserve of addresses.
    ///
    /// # Errors
    /// The host cannot be a node of this cluster.
    pub fn rebuilt(&self, index: u64, at: u64, mut join: Join) -> Result<Self, ChangeRefusal> {
        let mut state = self.at_rest();
        let cluster = state.cluster.as_mut().ok_or(ChangeRefusal::NoCluster)?;
        let node = join.node;
        // None of them is a manager any more: this host can have the address of any of them.
        for record in cluster.members.values_mut() {
            record.member.role = Role::Worker;
        }
        join.role = Role::Manager;
        join.down = cluster.members.keys().copied().collect();
        let mut entry = Entry::new(index, at);
        cluster.join(&mut entry, join)?;
        let signer = cluster.trust.signer().name.clone();
        cluster.report_certificate(node, signer)?;
        cluster.ring.skip();
        (state.applied, state.of_tasks) = (index, OfTasks::default());
        state.history.restart(index);
        Ok(state)
    }

    /// The members that have the manager role.
    pub fn managers(&self) -> impl Iterator<Item = &super::NodeRecord> {
        self.nodes()
            .filter(|node| node.is_present() && node.member.role == Role::Manager)
    }

    /// Whether a node has this data-path address.
    pub fn has_address(&self, address: IpAddr) -> bool {
        self.nodes()
            .filter(|node| node.is_present())
            .any(|node| node.member.data_path == address)
    }
}

impl Cluster {
    /// Reserves half of the free addresses in every network: those that the lost managers would have leased next. They
    /// are leased to a node that does not exist and counts as removed, so they become free like the addresses of
    /// removed nodes. Nodes that request one of them by name get it.
    fn reserve_free_addresses(&mut self, entry: &Entry) {
        let placeholder = NodeId::from_random(entry.index.into());
        for record in self.networks.records_mut() {
            record.leases.reserve_half(placeholder, entry.index);
        }
        self.gone
            .insert(placeholder, entry.at.saturating_add(EXTRA_TIME));
    }
}
