//! Why this node takes part in a network: because the network exists here, or because a query needs its claims.

use std::collections::{BTreeMap, BTreeSet};

use overlay_model::Vni;

/// The networks, with the reasons.
#[derive(Debug, Default)]
pub(super) struct Presence {
    lasting: BTreeSet<Vni>,
    /// Number of open queries.
    visits: BTreeMap<Vni, usize>,
}

impl Presence {
    /// The network exists here from now on, until it is left.
    pub(super) fn stay(&mut self, vni: Vni) {
        self.lasting.insert(vni);
    }

    /// The network no longer exists here. Returns `false` while a query needs it.
    #[must_use]
    pub(super) fn leave(&mut self, vni: Vni) -> bool {
        self.lasting.remove(&vni);
        !self.visits.contains_key(&vni)
    }

    /// A query needs a network.
    pub(super) fn visit(&mut self, vni: Vni) {
        *self.visits.entry(vni).or_default() += 1;
    }

    /// A query has ended. Returns `true` if no reason is left to take part.
    #[must_use]
    pub(super) fn depart(&mut self, vni: Vni) -> bool {
        if let Some(count) = self.visits.get_mut(&vni) {
            *count = count.saturating_sub(1);
        }
        self.visits.retain(|_, count| *count > 0);
        !self.visits.contains_key(&vni) && !self.lasting.contains(&vni)
    }

    /// Whether a query needs a network.
    pub(super) fn is_visited(&self, vni: Vni) -> bool {
        self.visits.contains_key(&vni)
    }
}
