//! Finds leases that have been unused long enough to be released. Pure: time is an argument.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use overlay_cluster::state::policy::{self, Supply};
use overlay_model::{Lease, Vni};

/// How long an unused block is kept: until no node remembers which endpoints had its addresses. A single address is
/// released immediately: either it was requested explicitly and may be needed on another node next, or addresses are
/// scarce. The managers delay its reuse.
pub(super) const KEEP_UNUSED: Duration = Duration::from_secs(policy::COOLDOWN);

/// The same when most of a network's addresses are leased. Long enough that replaced containers still get addresses
/// while no manager is reachable.
pub(super) const KEEP_TIGHT: Duration = Duration::from_mins(5);

/// When each unused lease became unused.
#[derive(Debug, Default)]
pub(super) struct Idle {
    since: BTreeMap<Lease, Instant>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct LeaseUsage {
    pub(super) lease: Lease,
    pub(super) is_used: bool,
    /// Whether its network exists here.
    pub(super) is_present: bool,
    /// How many addresses of its network and family the managers have left.
    pub(super) supply: Supply,
}

impl Idle {
    /// Takes all leases of this node and returns those to release. A local network keeps one unused lease of each
    /// family in reserve, unless addresses are scarce.
    pub(super) fn due(&mut self, now: Instant, uses: &[LeaseUsage]) -> Vec<Lease> {
        let unused: Vec<&LeaseUsage> = uses.iter().filter(|usage| !usage.is_used).collect();
        let mut reserved: BTreeSet<(Vni, bool)> = BTreeSet::new();
        let mut since = BTreeMap::new();
        let mut due = Vec::new();
        for usage in unused {
            if is_single(&usage.lease) || usage.supply == Supply::Scarce {
                due.push(usage.lease);
                continue;
            }
            let family = usage.lease.block.addr().is_ipv4();
            let is_reserve = usage.is_present && reserved.insert((usage.lease.vni, family));
            if is_reserve {
                continue;
            }
            let start = self.since.get(&usage.lease).copied().unwrap_or(now);
            let keep = if usage.supply == Supply::Tight {
                KEEP_TIGHT
            } else {
                KEEP_UNUSED
            };
            if now.saturating_duration_since(start) >= keep {
                due.push(usage.lease);
            } else {
                since.insert(usage.lease, start);
            }
        }
        self.since = since;
        due
    }
}

fn is_single(lease: &Lease) -> bool {
    lease.block.prefix_len() == lease.block.max_prefix_len()
}

#[cfg(test)]
mod tests {
    use overlay_model::NodeId;

    use super::*;

    fn lease(block: &str) -> Lease {
        Lease {
            vni: Vni::try_from(4096).unwrap(),
            block: block.parse().unwrap(),
            node: NodeId::from_random(1),
            index: 1,
        }
    }

    fn unused(block: &str, is_present: bool) -> LeaseUsage {
        LeaseUsage {
            lease: lease(block),
            is_used: false,
            is_present,
            supply: Supply::Ample,
        }
    }

    #[test]
    fn a_lease_is_released_after_a_while_without_use() {
        let mut idle = Idle::default();
        let start = Instant::now();
        let uses = [unused("10.0.0.0/26", false)];

        assert!(idle.due(start, &uses).is_empty());
        assert!(idle.due(start + KEEP_UNUSED / 2, &uses).is_empty());
        assert_eq!(idle.due(start + KEEP_UNUSED, &uses), [lease("10.0.0.0/26")]);
    }

    #[test]
    fn addresses_in_tight_supply_are_released_sooner() {
        let mut idle = Idle::default();
        let start = Instant::now();
        let uses = [LeaseUsage {
            supply: Supply::Tight,
            ..unused("10.0.0.0/26", false)
        }];

        assert!(idle.due(start, &uses).is_empty());
        assert_eq!(idle.due(start + KEEP_TIGHT, &uses).len(), 1);
    }

    #[test]
    fn use_resets_the_timer() {
        let mut idle = Idle::default();
        let start = Instant::now();
        let uses = [unused("10.0.0.0/26", false)];
        let busy = [LeaseUsage {
            is_used: true,
            ..uses[0]
        }];

        assert!(idle.due(start, &uses).is_empty());
        assert!(idle.due(start + KEEP_UNUSED / 2, &busy).is_empty());
        assert!(idle.due(start + KEEP_UNUSED, &uses).is_empty());
        assert_eq!(idle.due(start + KEEP_UNUSED * 2, &uses).len(), 1);
    }

    #[test]
    fn a_network_that_exists_keeps_one_lease_of_each_family() {
        let mut idle = Idle::default();
        let start = Instant::now();
        let uses = [
            unused("10.0.0.4/30", true),
            unused("10.0.0.8/30", true),
            unused("fd00::/64", true),
        ];

        assert!(idle.due(start, &uses).is_empty());
        assert_eq!(idle.due(start + KEEP_UNUSED, &uses), [lease("10.0.0.8/30")]);
    }

    #[test]
    fn a_single_address_is_released_at_once() {
        let uses = [unused("10.0.0.4/32", true), unused("fd00::1/128", true)];

        assert_eq!(Idle::default().due(Instant::now(), &uses).len(), 2);
    }
}
