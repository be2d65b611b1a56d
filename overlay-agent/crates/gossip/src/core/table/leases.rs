//! Which node the managers have given an address to. Only that node's claim counts.

use std::{iter, net::IpAddr, sync::Arc, time::Duration};

use ipnet::IpNet;
use overlay_model::{ClusterView, Lease, NodeId, Vni};

use super::{
    super::topic::{Key, Topic},
    Table,
};

/// How long leases count that a takeover has lost: as long as the managers reserve free addresses for them.
const LOST_LIFETIME: Duration = Duration::from_hours(24);

/// The leases in the managers' view.
#[derive(Debug, Default)]
pub(super) struct Leases {
    view: Arc<ClusterView>,
    /// The last view before a takeover, and when it was replaced. The new manager may have lost some of its leases;
    /// their endpoints stay reachable while their nodes request the addresses again.
    before_takeover: Option<(Arc<ClusterView>, Duration)>,
}

impl Leases {
    /// Position of the view in the managers' log.
    pub(super) fn index(&self) -> u64 {
        self.view.index
    }

    /// The node that holds an address.
    pub(super) fn holder(&self, vni: Vni, address: IpAddr) -> Option<NodeId> {
        narrowest(&self.view, vni, address).map(|lease| lease.node)
    }

    /// The node that held an address before a takeover, unless it has been leased since.
    pub(super) fn former_holder(&self, vni: Vni, address: IpAddr) -> Option<NodeId> {
        let (before, _) = self.before_takeover.as_ref()?;
        let present = narrowest(&self.view, vni, address);
        if present.is_some_and(|lease| before.is_taken_over_by(lease.index)) {
            return None;
        }
        narrowest(before, vni, address).map(|lease| lease.node)
    }

    /// Whether a node's claim on an address can count.
    pub(super) fn permit(&self, node: NodeId, vni: Vni, address: IpAddr) -> bool {
        self.holder(vni, address) == Some(node) || self.former_holder(vni, address) == Some(node)
    }
}

impl Table {
    /// Takes over the leases of a view, and marks the addresses whose claims may count differently now.
    pub(in crate::core) fn set_leases(&mut self, view: Arc<ClusterView>, now: Duration) {
        let before = std::mem::replace(&mut self.leases.view, view);
        let view = Arc::clone(&self.leases.view);
        if before.is_taken_over_by(view.index) {
            self.leases.before_takeover = Some((Arc::clone(&before), now));
            self.mark_all();
            return;
        }
        for vni in self.attended_networks() {
            if !before.leases_of(vni).eq(view.leases_of(vni)) {
                let only_in = |one: &ClusterView, other: &ClusterView| -> Vec<IpNet> {
                    let changed = one.leases_of(vni);
                    let changed = changed.filter(|lease| !other.leases.contains(lease));
                    changed.map(|lease| lease.block).collect()
                };
                for block in [only_in(&before, &view), only_in(&view, &before)].concat() {
                    self.mark_block(vni, block);
                }
            }
            // Own claims that were ahead of the view could not lose until now.
            let own = self.own_addresses(vni).into_iter();
            let waited = own.filter(|address| self.own_index(vni, *address) > Some(before.index));
            let waited: Vec<Key> = waited.map(Key::Address).collect();
            self.mark(vni, &waited);
        }
    }

    /// Forgets the leases from before a takeover when their time is over.
    pub(in crate::core) fn expire_lost_leases(&mut self, now: Duration) {
        let is_over = |(_, since): &mut (_, Duration)| now.saturating_sub(*since) >= LOST_LIFETIME;
        if self.leases.before_takeover.take_if(is_over).is_some() {
            self.mark_all();
        }
    }

    /// How many of these rows of a node claim an address that it has no lease for.
    pub(in crate::core) fn count_unleased(
        &self,
        topic: Topic,
        node: NodeId,
        keys: &[Key],
    ) -> usize {
        let stream = self.ledger(topic).and_then(|ledger| ledger.stream(node));
        let is_unleased = |key: &&Key| match (topic, **key) {
            (Topic::Network(vni), Key::Address(address)) => {
                stream.is_some_and(|stream| stream.get(key).is_some())
                    && !address.is_multicast()
                    && !self.leases.permit(node, vni, address)
            }
            _ => false,
        };
        keys.iter().filter(is_unleased).count()
    }

    fn attended_networks(&self) -> Vec<Vni> {
        let networks = self.attended().filter_map(|topic| match topic {
            Topic::Attendance => None,
            Topic::Network(vni) => Some(vni),
        });
        networks.collect()
    }

    fn mark_block(&mut self, vni: Vni, block: IpNet) {
        let ledger = self.ledger(Topic::Network(vni)).into_iter();
        let claimed = ledger.flat_map(|ledger| ledger.addresses_in(block));
        let keys: Vec<Key> = claimed.map(Key::Address).collect();
        self.mark(vni, &keys);
    }

    fn mark_all(&mut self) {
        for (vni, address) in self.claimed_addresses().collect::<Vec<_>>() {
            self.mark(vni, &[Key::Address(address)]);
        }
    }
}

/// The narrowest lease around an address: a single address may be leased inside another node's block.
fn narrowest(view: &ClusterView, vni: Vni, address: IpAddr) -> Option<&Lease> {
    iter::successors(Some(IpNet::from(address)), IpNet::supernet).find_map(|block| {
        let first = Lease {
            vni,
            block,
            node: NodeId::from_random(0),
            index: 0,
        };
        let next = view.leases.range(first..).next();
        next.filter(|lease| lease.vni == vni && lease.block == block)
    })
}
