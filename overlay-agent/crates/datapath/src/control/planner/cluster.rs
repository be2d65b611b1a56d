//! Combines the managers' decisions and the gossip into what this node wants. Only networks that exist here count, so
//! that the tables grow with what a node takes part in, not with the cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    net::IpAddr,
    sync::Arc,
};

use ipnet::IpNet;
use overlay_model::{
    Claim, ClusterNetwork, ClusterView, Desired, Exact, Lease, MacAddress, Member, Node, NodeId,
    Observed, OverlayAddress, ServiceChange, Vni, subnet::without,
};

use super::services::Services;

/// All that is known of the cluster, as one node sees it.
#[derive(Clone, Debug)]
pub struct Cluster {
    pub(super) this: NodeId,
    pub(super) view: Arc<ClusterView>,
    pub(super) observed: Observed,
    /// Networks that exist on this node.
    pub(super) present: BTreeSet<Vni>,
    /// Leases that were given to this node and that the view does not have yet.
    early: BTreeSet<Lease>,
    /// Leases of this node, or parts of them, that it is about to give back.
    retired: BTreeSet<Lease>,
    /// The owner of each block of the networks here. Computed from all of the above but the claims.
    owners: BTreeMap<(Vni, IpNet), Lease>,
    /// Underlay addresses of the nodes, one node for each address.
    pub(super) addresses: BTreeMap<NodeId, IpAddr>,
    pub(super) services: Services,
}

/// What this node wants.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Plan {
    /// Nodes with their blocks, and networks.
    pub desired: Desired,
    /// Single addresses whose block's route is wrong or incomplete for them.
    pub exact: Arc<BTreeMap<OverlayAddress, Exact>>,
    /// The state of services, for callers that need more than their individual changes.
    pub services: Vec<ServiceChange>,
}

impl Cluster {
    /// The cluster as the managers describe it; nothing else is known yet.
    pub fn new(this: NodeId, view: Arc<ClusterView>) -> Self {
        let mut cluster = Self {
            this,
            view,
            observed: Observed::default(),
            present: BTreeSet::new(),
            early: BTreeSet::new(),
            retired: BTreeSet::new(),
            owners: BTreeMap::new(),
            addresses: BTreeMap::new(),
            services: Services::default(),
        };
        cluster.index();
        cluster.touch_all();
        cluster
    }

    pub fn this(&self) -> NodeId {
        self.this
    }

    /// What the managers say.
    pub fn view(&self) -> &Arc<ClusterView> {
        &self.view
    }

    /// This node as the managers know it; none once it was removed.
    pub fn member(&self) -> Option<&Member> {
        self.view.members.get(&self.this)
    }

    /// The network of this name, whether it exists here or not.
    pub fn network(&self, name: &str) -> Option<&ClusterNetwork> {
        self.view.network(name)
    }

    pub fn has(&self, vni: Vni) -> bool {
        self.present.contains(&vni)
    }

    /// Takes over a new view of the managers; an older one than the present is ignored. Returns whether
    /// [`Self::plan`] may have changed: services are no part of it, nor are leases of networks that do not exist here.
    pub fn set_view(&mut self, view: Arc<ClusterView>) -> bool {
        if view.index < self.view.index {
            return false;
        }
        self.early.retain(|lease| lease.index > view.index);
        let before = std::mem::replace(&mut self.view, view);
        self.touch_changed(&before);
        let is_leased = |lease| self.view.leases.contains(&lease) || self.early.contains(&lease);
        self.retired.retain(|part| {
            let mut around = iter::successors(Some(part.block), IpNet::supernet);
            around.any(|block| is_leased(Lease { block, ..*part }))
        });
        let owners = std::mem::take(&mut self.owners);
        self.index();
        before.members != self.view.members
            || before.networks != self.view.networks
            || owners != self.owners
    }

    /// Takes over which networks exist here. Returns whether these are others than before.
    pub fn set_present(&mut self, present: BTreeSet<Vni>) -> bool {
        let is_new = self.present != present;
        if is_new {
            let changed = &self.present ^ &present;
            self.touch_networks(&changed);
            self.present = present;
            self.index();
        }
        is_new
    }

    /// Takes over which nodes do not answer.
    pub fn set_failed(&mut self, failed: BTreeSet<NodeId>) {
        if self.observed.failed != failed {
            let changed = &self.observed.failed ^ &failed;
            self.touch_tasks_of(&changed);
            self.observed.failed = failed;
            self.index();
        }
    }

    /// Takes over the winning claim on one address; returns the change of its route, if there is one.
    pub fn claim(
        &mut self,
        place: OverlayAddress,
        winner: Option<(NodeId, Claim)>,
    ) -> Option<(OverlayAddress, Option<Exact>)> {
        let key = (place.vni, place.address);
        let before = self.exact(place);
        self.touch_claimed(place, winner.as_ref());
        match winner {
            Some(winner) => self.observed.claims.insert(key, winner),
            None => self.observed.claims.remove(&key),
        };
        let after = self.exact(place);
        (before != after).then_some((place, after))
    }

    /// Uses a lease before the view has it.
    pub fn learn(&mut self, lease: Lease) {
        if lease.index > self.view.index {
            self.early.insert(lease);
            self.index();
        }
    }

    /// Uses leases or parts of them no longer, although the view still has them.
    pub fn retire(&mut self, leases: &[Lease]) {
        self.retired.extend(leases);
        self.index();
    }

    /// Uses a lease again that could not be given back.
    pub fn restore(&mut self, lease: &Lease) {
        self.retired.remove(lease);
        self.index();
    }

    /// The leases of this node in all networks, also where they do not exist here.
    pub fn own_leases(&self) -> impl Iterator<Item = Lease> + '_ {
        let all = self.view.leases.iter().chain(&self.early).copied();
        let own = all.filter(|lease| lease.node == self.this);
        own.flat_map(|lease| self.without_retired(lease))
    }

    /// The narrowest lease around an address, if it is this node's.
    pub fn own_lease(&self, place: OverlayAddress) -> Option<Lease> {
        let lease = self.owner(place)?;
        (lease.node == self.this).then_some(lease)
    }

    /// The node that claims an address, and its claim, as far as the gossip knows.
    pub fn claimant(&self, place: OverlayAddress) -> Option<(NodeId, &Claim)> {
        let found = self.observed.claims.get(&(place.vni, place.address));
        found.map(|(node, claim)| (*node, claim))
    }

    /// A node's name, else its identifier.
    pub fn name_of(&self, node: NodeId) -> String {
        let member = self.view.members.get(&node);
        member.map_or_else(|| node.to_string(), |member| member.hostname.clone())
    }

    /// The plan that follows from all this. None if the managers do not know this node.
    pub fn plan(&self) -> Option<Plan> {
        let this = self.member()?.data_path;
        let mut blocks = self.blocks();
        let nodes = self.addresses.iter().filter_map(|(id, address)| {
            let member = self.view.members.get(id)?;
            Some(Node {
                name: member.hostname.clone(),
                address: *address,
                blocks: blocks.remove(id).unwrap_or_default(),
            })
        });
        let mut nodes: Vec<Node> = nodes.collect();
        nodes.sort_by(|a, b| (&a.name, a.address).cmp(&(&b.name, b.address)));
        let networks = self.present.iter();
        let networks = networks.filter_map(|vni| self.view.networks.get(vni));
        let mut networks: Vec<_> = networks.cloned().collect();
        networks.sort_by(|a, b| a.network.name.cmp(&b.network.name));
        Some(Plan {
            desired: Desired {
                ingress: self.ingress(),
                this,
                nodes,
                networks,
            },
            exact: self.all_exact().into(),
            services: Vec::new(),
        })
    }

    /// Updates the indexes after anything but a claim changed.
    fn index(&mut self) {
        self.touch_released();
        let addresses = addresses(self.this, &self.view, &self.observed.failed);
        if addresses != self.addresses {
            self.addresses = addresses;
            self.touch_all();
        }
        let others = self.view.leases.iter().copied();
        let others = others.filter(|lease| lease.node != self.this);
        let leases = others.chain(self.own_leases());
        let here = leases.filter(|lease| {
            self.present.contains(&lease.vni)
                && self.addresses.contains_key(&lease.node)
                && !self.observed.failed.contains(&lease.node)
        });
        let mut owners: BTreeMap<(Vni, IpNet), Lease> = BTreeMap::new();
        for lease in here {
            let owner = owners.entry((lease.vni, lease.block)).or_insert(lease);
            if (lease.index, lease.node) > (owner.index, owner.node) {
                *owner = lease;
            }
        }
        self.owners = owners;
    }

    /// The parts of a lease of this node that it still uses.
    fn without_retired(&self, lease: Lease) -> impl Iterator<Item = Lease> + use<> {
        let is_inside = |part: &&Lease| part.vni == lease.vni && lease.block.contains(&part.block);
        let retired = self.retired.range(Lease { index: 0, ..lease }..);
        let retired = retired.take_while(is_inside);
        let mut blocks = vec![lease.block];
        for part in retired.filter(|part| part.index == lease.index) {
            let left = blocks.iter().flat_map(|block| without(*block, part.block));
            blocks = left.collect();
        }
        let blocks = blocks.into_iter();
        blocks.map(move |block| Lease { block, ..lease })
    }

    fn blocks(&self) -> BTreeMap<NodeId, BTreeMap<Vni, Vec<IpNet>>> {
        let mut blocks: BTreeMap<NodeId, BTreeMap<Vni, Vec<IpNet>>> = BTreeMap::new();
        for lease in self.owners.values() {
            let of_node = blocks.entry(lease.node).or_default();
            of_node.entry(lease.vni).or_default().push(lease.block);
        }
        blocks
    }

    /// The narrowest lease around an address.
    pub(super) fn owner(&self, place: OverlayAddress) -> Option<Lease> {
        let longest = if place.address.is_ipv4() { 32 } else { 128 };
        let around = (0..=longest)
            .rev()
            .filter_map(|length| IpNet::new(place.address, length).ok());
        let mut found = around.filter_map(|block| self.owners.get(&(place.vni, block.trunc())));
        found.next().copied()
    }

    fn all_exact(&self) -> BTreeMap<OverlayAddress, Exact> {
        let places = self.observed.claims.keys();
        let places = places.map(|(vni, address)| OverlayAddress {
            vni: *vni,
            address: *address,
        });
        places
            .filter_map(|place| Some((place, self.exact(place)?)))
            .collect()
    }

    /// The route that an address needs for itself; none if its block's route is right.
    fn exact(&self, place: OverlayAddress) -> Option<Exact> {
        let (node, claim) = self.claimant(place)?;
        if node == self.this
            || !self.present.contains(&place.vni)
            || self.observed.failed.contains(&node)
        {
            return None;
        }
        let address = *self.addresses.get(&node)?;
        let mac = claim
            .mac
            .filter(|mac| *mac != MacAddress::derived(place.address));
        let is_in_block = self.owner(place).is_some_and(|lease| lease.node == node);
        (mac.is_some() || !is_in_block).then_some(Exact { node: address, mac })
    }
}

/// The nodes' underlay addresses. Where several members have one, as after a host was set up anew, it
/// is the one that is this node, or answers, or joined last. One with a placeholder has none: packets for it would take the default route.
fn addresses(
    this: NodeId,
    view: &ClusterView,
    failed: &BTreeSet<NodeId>,
) -> BTreeMap<NodeId, IpAddr> {
    let mut holders: BTreeMap<IpAddr, &Member> = BTreeMap::new();
    let rank = |member: &Member| {
        let answers = !failed.contains(&member.id);
        (member.id == this, answers, member.joined, member.id)
    };
    let family = view.members.get(&this).map(|it| it.data_path);
    let placeholders = family.map(|it| Node::placeholders(it, view.members.len()));
    let placeholders: BTreeSet<IpAddr> = placeholders.into_iter().flatten().collect();
    let has_address = |member: &&Member| {
        !member.data_path.is_unspecified()
            && (member.id == this || !placeholders.contains(&member.data_path))
    };
    for member in view.members.values().filter(has_address) {
        let holder = holders.entry(member.data_path).or_insert(member);
        if rank(member) > rank(holder) {
            *holder = member;
        }
    }
    holders
        .into_iter()
        .map(|(address, member)| (member.id, address))
        .collect()
}
