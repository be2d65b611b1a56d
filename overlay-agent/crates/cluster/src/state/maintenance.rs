//! Periodic work of the managers. The leader checks regularly what is due and proposes it.

use super::{State, networks::INGRESS, takeover::EXTRA_TIME};

/// When periodic work is due, in seconds.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Schedule {
    /// Rotation of the gossip keys, unless another interval was chosen; Docker: 12 hours.
    pub rotate_keys: u64,
    /// After a node was removed, its keys are accepted for this time: long enough for every node to get the new key.
    pub retire_keys: u64,
    /// When addresses of a node that left or was removed become free: longer than other nodes remember its endpoints.
    pub reap: u64,
}

/// A change to propose.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Maintenance {
    RotateKeys,
    RetireKeys {
        /// The oldest generation that is still accepted.
        oldest: u32,
    },
    FinishAuthorityRotation,
    /// Create the ingress network, in a cluster that was created before that network existed.
    CreateIngress,
    Reap {
        /// Minimum age, seconds.
        after: u64,
        /// The date that the command gets in place of the present one, if the nodes were removed in the future.
        at: Option<u64>,
    },
}

impl State {
    /// What is due at `now`, seconds since 1970.
    pub fn due_maintenance(&self, now: u64, schedule: &Schedule) -> Vec<Maintenance> {
        let Some(cluster) = &self.cluster else {
            return Vec::new();
        };
        // A date in the future comes from a clock that was wrong.
        let is_due = |since: u64, after: u64| since.abs_diff(now) >= after;
        let mut due = Vec::new();
        let ring = &cluster.ring;
        let rotate_keys = cluster.times.keys.unwrap_or(schedule.rotate_keys);
        if is_due(ring.rotated(), rotate_keys) {
            due.push(Maintenance::RotateKeys);
        }
        if ring
            .exposed()
            .is_some_and(|since| is_due(since, schedule.retire_keys))
        {
            let oldest = ring.keys().primary;
            due.push(Maintenance::RetireKeys { oldest });
        }
        if cluster.trust.next().is_some() && cluster.uncertified().next().is_none() {
            due.push(Maintenance::FinishAuthorityRotation);
        }
        let is_named = |name| cluster.networks.by_name(name).is_some();
        if !cluster.had_ingress && !is_named(INGRESS) {
            due.push(Maintenance::CreateIngress);
        }
        let after = schedule.reap;
        if let Some(end) = cluster
            .gone
            .values()
            .min()
            .map(|it| it.saturating_add(after))
        {
            if end <= now {
                due.push(Maintenance::Reap { after, at: None });
            } else if end - now > EXTRA_TIME + 2 * after {
                let at = Some(end);
                due.push(Maintenance::Reap { after, at });
            }
        }
        due
    }
}
