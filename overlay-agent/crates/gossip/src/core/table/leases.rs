//! Which node the managers have given an address to. Only that node's claim counts.

use std::{collections::BTreeSet, iter, net::IpAddr, sync::Arc, time::Duration};

use ipnet::IpNet;
use overlay_model::{ClusterView, Lease, NodeId, Vni, subnet::not_a_host};

use super::{
    super::{
        topic::{Key, Topic},
        value::{Value, is_further},
    },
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

    pub(super) fn view(&self) -> &ClusterView {
        &self.view
    }

    /// Whether Docker Swarm can give an address to a container.
    pub(super) fn is_dockers(&self, vni: Vni, address: IpAddr) -> bool {
        let known = self.view.networks.get(&vni);
        known.is_some_and(|known| {
            let subnet = known.network.subnet_of(address);
            known.docker_network().is_some()
                && subnet.is_some_and(|subnet| not_a_host(address, subnet).is_none())
                && !known.network.gateways.contains(&address)
        })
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
        self.mark_ending(&before, &view);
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

    /// Marks the claims of tasks that only one of two views has as ending.
    fn mark_ending(&mut self, before: &ClusterView, now: &ClusterView) {
        let mut networks = BTreeSet::new();
        for (id, service) in &now.services {
            let former = before.services.get(id).into_iter();
            if !service
                .ending_tasks()
                .eq(former.flat_map(|it| it.ending_tasks()))
            {
                networks.extend(service.networks.keys().copied());
            }
        }
        for vni in networks {
            let Some(ledger) = self.ledger(Topic::Network(vni)) else {
                continue;
            };
            let differs = |value| {
                Value::read(value).is_some_and(|it| it.is_ending(before) != it.is_ending(now))
            };
            let changed = ledger.addresses();
            let changed =
                changed.filter(|it| ledger.claims(*it).any(|(_, _, value)| differs(value)));
            let keys: Vec<Key> = changed.map(Key::Address).collect();
            self.mark(vni, &keys);
        }
    }

    /// Marks the claims of other nodes on a node's addresses in the networks of Docker Swarm: whether they count depends on
    /// what is known of that node.
    pub(super) fn mark_leases_of(&mut self, holder: NodeId) {
        for vni in self.attended_networks() {
            self.mark_leases_in(vni, holder);
        }
    }

    pub(super) fn mark_leases_in(&mut self, vni: Vni, holder: NodeId) {
        let view = Arc::clone(&self.leases.view);
        if view
            .networks
            .get(&vni)
            .is_some_and(|it| it.docker_network().is_some())
        {
            for block in view.blocks(holder, vni) {
                self.mark_block(vni, block);
            }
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
                    && !is_further(address)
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
