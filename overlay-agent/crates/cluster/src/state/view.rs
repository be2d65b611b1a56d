//! The view that every node receives, in full or as a delta.

use std::sync::Arc;

use ipnet::IpNet;
use overlay_model::{
    ClusterNetwork, ClusterService, ClusterView, KeyRing, Lease, Member, NodeId, Pool, Roots,
    ServiceId, Vni,
};
use serde::{Deserialize, Serialize};

use super::{Cluster, State, history::Touch};

/// A part of the view that was added, removed or changed.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum ViewChange {
    /// A node was added or changed.
    Member(Box<Member>),
    MemberGone(NodeId),
    /// A network was added or changed.
    Network(Box<ClusterNetwork>),
    NetworkGone(Vni),
    /// A block was leased, or moved to another node.
    Lease(Lease),
    LeaseGone(Vni, IpNet),
    Keys(KeyRing),
    /// The UDP port of VXLAN.
    DataPathPort(u16),
    /// The certificate authorities that nodes trust.
    Roots(Box<Roots>),
    /// A service was added or changed.
    Service(Box<ClusterService>),
    ServiceGone(ServiceId),
}

/// The changes from the view at one position of the log to that at a later one.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ViewDelta {
    /// The index of the view it applies to.
    pub from: u64,
    /// The index of the view it leads to.
    pub to: u64,
    /// In the order in which they apply.
    pub changes: Vec<ViewChange>,
    /// Only if `from` is 0, as they never change. Earlier releases ignore this, but would refuse a new kind of change.
    #[serde(default)]
    pub pools: Vec<Pool>,
}

/// An update for a watcher.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum ViewUpdate {
    /// The whole view, for a watcher that has none or one that is too old.
    Whole(Box<ClusterView>),
    Changes(ViewDelta),
}

/// The changes do not fit this view: request the whole one.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error(
    "changes from index {from} do not apply to the view at index {have}; request the full view"
)]
pub struct ViewGap {
    /// The index at which the changes begin.
    pub from: u64,
    /// The index of the view.
    pub have: u64,
}

impl ViewUpdate {
    pub fn apply_to(self, view: &mut ClusterView) -> Result<(), ViewGap> {
        match self {
            Self::Whole(whole) => {
                *view = *whole;
                Ok(())
            }
            Self::Changes(delta) => delta.apply_to(view),
        }
    }
}

impl ViewDelta {
    /// The changes from one view to a later one; `None` if more than leases and services have changed.
    pub fn between(before: &ClusterView, after: &ClusterView) -> Option<Self> {
        let ClusterView {
            index,
            members,
            networks,
            leases,
            services,
            data_path_port,
            keys,
            roots,
            pools,
        } = before;
        let is_small = (1..after.index).contains(index)
            && (members, networks, pools) == (&after.members, &after.networks, &after.pools)
            && (*data_path_port, keys, roots) == (after.data_path_port, &after.keys, &after.roots);
        if !is_small {
            return None;
        }
        // A block that has moved is removed first.
        let released = leases.difference(&after.leases);
        let released = released.map(|it| ViewChange::LeaseGone(it.vni, it.block));
        let granted = after
            .leases
            .difference(leases)
            .copied()
            .map(ViewChange::Lease);
        let gone = services
            .keys()
            .filter(|id| !after.services.contains_key(id));
        let gone = gone.copied().map(ViewChange::ServiceGone);
        let updated = after
            .services
            .values()
            .filter(|it| services.get(&it.id) != Some(it));
        let updated = updated.map(|it| ViewChange::Service(ClusterService::clone(it).into()));
        let changes = released.chain(granted).chain(gone).chain(updated).collect();
        Some(Self {
            from: *index,
            to: after.index,
            changes,
            pools: Vec::new(),
        })
    }

    /// Updates a view. A view that the changes do not fit stays as it is.
    pub fn apply_to(self, view: &mut ClusterView) -> Result<(), ViewGap> {
        if self.from != view.index {
            return Err(ViewGap {
                from: self.from,
                have: view.index,
            });
        }
        for change in self.changes {
            change.apply_to(view);
        }
        if self.from == 0 {
            view.pools = self.pools;
        }
        view.index = self.to;
        Ok(())
    }
}

impl ViewChange {
    fn apply_to(self, view: &mut ClusterView) {
        match self {
            Self::Member(member) => {
                view.members.insert(member.id, *member);
            }
            Self::MemberGone(node) => {
                view.members.remove(&node);
            }
            Self::Network(network) => {
                view.networks.insert(network.network.vni, *network);
            }
            Self::NetworkGone(vni) => {
                view.networks.remove(&vni);
            }
            Self::Lease(lease) => {
                remove_lease(view, lease.vni, lease.block);
                view.leases.insert(lease);
            }
            Self::LeaseGone(vni, block) => remove_lease(view, vni, block),
            Self::Keys(keys) => view.keys = keys,
            Self::DataPathPort(port) => view.data_path_port = port,
            Self::Roots(roots) => view.roots = *roots,
            Self::Service(service) => {
                view.services.insert(service.id, Arc::from(service));
            }
            Self::ServiceGone(service) => {
                view.services.remove(&service);
            }
        }
    }
}

/// A block of a network has at most one holder.
fn remove_lease(view: &mut ClusterView, vni: Vni, block: IpNet) {
    let held_by = |node, index| Lease {
        vni,
        block,
        node: NodeId::from_random(node),
        index,
    };
    let mut holders = view
        .leases
        .range(held_by(0, 0)..=held_by(u128::MAX, u64::MAX));
    if let Some(holder) = holders.next().copied() {
        view.leases.remove(&holder);
    }
}

impl State {
    /// Index of the view: the position in the log of the last command that changed it.
    pub fn view_index(&self) -> u64 {
        self.history.last()
    }

    /// Everything that every node needs to know.
    pub fn view(&self) -> ClusterView {
        let mut view = ClusterView {
            index: self.history.last(),
            ..ClusterView::default()
        };
        let Some(cluster) = &self.cluster else {
            return view;
        };
        view.members = cluster
            .present_members()
            .map(|member| (member.id, member.clone()))
            .collect();
        for (vni, record) in cluster.networks.iter() {
            view.networks.insert(vni, record.network.clone());
            let leases = record
                .leases
                .iter()
                .map(|holding| holding.lease(vni))
                .filter(|lease| cluster.is_present(lease.node));
            view.leases.extend(leases);
        }
        let services = cluster.services.iter();
        view.services = services
            .map(|service| (service.id, Arc::new(service.clone())))
            .collect();
        view.data_path_port = cluster.data_path_port;
        view.keys = cluster.ring.keys().clone();
        view.roots = cluster.trust.roots();
        view.pools.clone_from(&cluster.pools);
        view
    }

    /// The update for a watcher that has the view of this index; 0: it has none.
    pub fn update_since(&self, index: u64) -> ViewUpdate {
        self.changes_since(index).map_or_else(
            || ViewUpdate::Whole(Box::new(self.view())),
            ViewUpdate::Changes,
        )
    }

    /// The changes from the view of this index to the current one; `None` if they are no longer known.
    pub fn changes_since(&self, index: u64) -> Option<ViewDelta> {
        let touched = self.history.since(index)?;
        let changes = match &self.cluster {
            Some(cluster) => touched
                .into_iter()
                .map(|touch| cluster.look_up(touch))
                .collect(),
            None => Vec::new(),
        };
        let pools = if index == 0 { self.pools() } else { &[] };
        Some(ViewDelta {
            from: index,
            to: self.history.last(),
            changes,
            pools: pools.to_vec(),
        })
    }
}

impl Cluster {
    /// The current value of a part of the view.
    fn look_up(&self, touch: Touch) -> ViewChange {
        match touch {
            Touch::DataPathPort => ViewChange::DataPathPort(self.data_path_port),
            Touch::Keys => ViewChange::Keys(self.ring.keys().clone()),
            Touch::Roots => ViewChange::Roots(Box::new(self.trust.roots())),
            Touch::Member(node) => match self.present(node) {
                Ok(member) => ViewChange::Member(Box::new(member.clone())),
                Err(_) => ViewChange::MemberGone(node),
            },
            Touch::Network(vni) => match self.networks.get(vni) {
                Some(record) => ViewChange::Network(Box::new(record.network.clone())),
                None => ViewChange::NetworkGone(vni),
            },
            Touch::Service(id) => match self.services.get(id) {
                Some(service) => ViewChange::Service(Box::new(service.clone())),
                None => ViewChange::ServiceGone(id),
            },
            Touch::Lease(vni, block) => {
                let record = self.networks.get(vni);
                let holding = record.and_then(|record| record.leases.get(block));
                match holding.filter(|holding| self.is_present(holding.node)) {
                    Some(holding) => ViewChange::Lease(holding.lease(vni)),
                    None => ViewChange::LeaseGone(vni, block),
                }
            }
        }
    }
}
