//! Which node wins an address: the one that claims it and holds its lease. The position that another node's claim names
//! is not trusted.
//!
//! Docker Swarm gives out the addresses of its networks, also while no manager grants leases. There, a claim without a lease
//! wins if it is the only one.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use overlay_model::{Claim, NodeId, TaskState, Vni};

use super::{
    super::{
        stream::{Content, Stream},
        topic::{Key, Topic},
        value::{Value, further_addresses, is_further},
    },
    LostClaim, Table,
};

impl Table {
    /// Whether the claims of a node are hidden.
    pub(in crate::core) fn is_hidden(&self, owner: NodeId) -> bool {
        self.hidden.contains(&owner)
    }

    pub(in crate::core) fn hide(&mut self, owner: NodeId, is_hidden: bool) {
        let is_change = if is_hidden {
            self.hidden.insert(owner)
        } else {
            self.hidden.remove(&owner)
        };
        if !is_change {
            return;
        }
        let claims: Vec<(Vni, Vec<Key>)> = self
            .ledgers
            .iter()
            .filter_map(|(topic, ledger)| match topic {
                Topic::Attendance => None,
                Topic::Network(vni) => Some((*vni, ledger.stream(owner)?)),
            })
            .map(|(vni, stream)| (vni, stream.live().map(|(key, _)| key).collect()))
            .collect();
        for (vni, keys) in claims {
            self.mark(vni, &keys);
        }
        self.mark_leases_of(owner);
    }

    /// The claim of another node that counts, unless an own claim stands against it.
    pub(in crate::core) fn winner(&self, vni: Vni, address: IpAddr) -> Option<(NodeId, Claim)> {
        let (index, node, value) = self.winning_rival(vni, address)?;
        let mut claim = Value::read(value)?.into_claim(vni, address, index);
        for further in further_addresses(address) {
            let row = self.claim_of(node, vni, further);
            let row = row.and_then(|(_, _, value)| Value::read(value)?.continuation());
            let Some((_, aliases)) = row.filter(|(of, _)| *of == address) else {
                break;
            };
            claim.aliases.extend(aliases.into_iter().map(str::to_owned));
        }
        // Its node may be unable to say so.
        if self.leases.view().is_ending(&claim)
            && let Some(task) = &mut claim.task
            && task.state == TaskState::Running
        {
            task.state = TaskState::Draining;
        }
        Some((node, claim))
    }

    fn winning_rival(&self, vni: Vni, address: IpAddr) -> Option<(u64, NodeId, &[u8])> {
        if let Some(own) = self.own_index(vni, address) {
            return self.beating(vni, address, own);
        }
        let claim_of = |node| self.claim_of(node, vni, address);
        let held = self.leases.holder(vni, address).and_then(claim_of);
        held.or_else(|| self.leases.former_holder(vni, address).and_then(claim_of))
            .or_else(|| self.unrivalled(vni, address))
    }

    /// The only claim on an address that Docker may have given out, if its node is still waiting for the lease. One that
    /// names a position had a lease, and has lost it.
    fn unrivalled(&self, vni: Vni, address: IpAddr) -> Option<(u64, NodeId, &[u8])> {
        let holder = self.leases.holder(vni, address);
        if !self.leases.is_dockers(vni, address)
            || holder.is_some_and(|holder| !self.knows_claims_of(holder, vni))
        {
            return None;
        }
        let claims = self.ledger(Topic::Network(vni))?.claims(address);
        let mut claims = claims.filter(|(index, node, _)| *index == 0 && !self.is_hidden(*node));
        claims.next().filter(|_| claims.next().is_none())
    }

    /// Whether no claim of a node in a network can be missing here.
    pub(in crate::core) fn knows_claims_of(&self, node: NodeId, vni: Vni) -> bool {
        let topic = Topic::Network(vni);
        let stream = self.ledger(topic).and_then(|ledger| ledger.stream(node));
        node == self.this
            || self.is_hidden(node)
            || stream.is_some_and(Stream::is_complete)
            || (self.attendance_epoch(node) > 0 && !self.attends(node, topic))
    }

    /// The claim that beats an own one with this position. An own claim that is ahead of the view has a lease that the
    /// view does not show yet.
    pub(in crate::core) fn beating(
        &self,
        vni: Vni,
        address: IpAddr,
        own: u64,
    ) -> Option<(u64, NodeId, &[u8])> {
        let holder = self.leases.holder(vni, address)?;
        let claim = self.claim_of(holder, vni, address);
        claim.filter(|_| own <= self.leases.index())
    }

    /// The claim of another node, unless it is hidden.
    fn claim_of(&self, node: NodeId, vni: Vni, address: IpAddr) -> Option<(u64, NodeId, &[u8])> {
        let mut claims = self.ledger(Topic::Network(vni))?.claims(address);
        claims.find(|(_, claimant, _)| *claimant == node && !self.hidden.contains(&node))
    }

    pub(super) fn own_index(&self, vni: Vni, address: IpAddr) -> Option<u64> {
        match self.own(Topic::Network(vni))?.get(&Key::Address(address))? {
            Content::Claimed { index, .. } => Some(*index),
            Content::Attending | Content::Withdrawn { .. } => None,
        }
    }

    /// Own claims that were beaten since the last call.
    pub(in crate::core) fn take_lost_claims(&mut self) -> Vec<LostClaim> {
        std::mem::take(&mut self.contested)
            .into_iter()
            .filter_map(|(vni, address)| self.lost(vni, address))
            .collect()
    }

    fn lost(&self, vni: Vni, address: IpAddr) -> Option<LostClaim> {
        let (index, winner, _) = self.beating(vni, address, self.own_index(vni, address)?)?;
        Some(LostClaim {
            claim: self.own_claim(vni, address)?,
            winner,
            index,
        })
    }

    /// Whether the owner of an address may have changed.
    pub(in crate::core) fn is_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Multicast addresses whose claims have changed since the last call, with the other nodes that claim them. Any
    /// number of nodes may, without a lease.
    pub(in crate::core) fn take_dirty_groups(
        &mut self,
    ) -> BTreeMap<(Vni, IpAddr), BTreeSet<NodeId>> {
        let groups: Vec<_> = self
            .dirty
            .extract_if(.., |(_, address)| address.is_multicast())
            .collect();
        let claimants = |(vni, address)| {
            let ledger = self.ledger(Topic::Network(vni)).into_iter();
            let nodes = ledger
                .flat_map(|ledger| ledger.claims(address))
                .map(|(_, node, _)| node);
            (
                (vni, address),
                nodes.filter(|node| !self.is_hidden(*node)).collect(),
            )
        };
        groups.into_iter().map(claimants).collect()
    }

    /// Addresses whose owner may have changed since the last call, with the winners.
    pub(in crate::core) fn take_dirty(
        &mut self,
    ) -> BTreeMap<(Vni, IpAddr), Option<(NodeId, Claim)>> {
        std::mem::take(&mut self.dirty)
            .into_iter()
            .map(|(vni, address)| ((vni, address), self.winner(vni, address)))
            .collect()
    }

    /// Every winning claim of another node.
    pub(in crate::core) fn winners(&self) -> BTreeMap<(Vni, IpAddr), (NodeId, Claim)> {
        self.claimed_addresses()
            .filter_map(|(vni, address)| Some(((vni, address), self.winner(vni, address)?)))
            .collect()
    }

    /// How many winning claims of other nodes there are.
    pub(in crate::core) fn count_winners(&self) -> usize {
        self.claimed_addresses()
            .filter(|(vni, address)| self.winning_rival(*vni, *address).is_some())
            .count()
    }

    /// Nodes other than this one that have an endpoint of this name in a network.
    pub(in crate::core) fn named(&self, vni: Vni, name: &str) -> BTreeSet<NodeId> {
        let Some(ledger) = self.ledger(Topic::Network(vni)) else {
            return BTreeSet::new();
        };
        ledger
            .addresses()
            .filter_map(|address| self.winner(vni, address))
            .filter(|(_, claim)| claim.name == name)
            .map(|(node, _)| node)
            .collect()
    }

    pub(super) fn claimed_addresses(&self) -> impl Iterator<Item = (Vni, IpAddr)> {
        self.attended()
            .filter_map(|topic| match topic {
                Topic::Attendance => None,
                Topic::Network(vni) => Some((vni, self.ledger(topic)?)),
            })
            .flat_map(|(vni, ledger)| ledger.addresses().map(move |address| (vni, address)))
    }

    pub(super) fn mark(&mut self, vni: Vni, keys: &[Key]) {
        for key in keys {
            let Key::Address(address) = *key else {
                continue;
            };
            if is_further(address) {
                // A claim is announced again when it loses such a row.
                let ledger = self.ledger(Topic::Network(vni)).into_iter();
                let rows = ledger.flat_map(|ledger| ledger.claims(address));
                let rows = rows.filter_map(|(_, _, value)| Value::read(value)?.continuation());
                let continued: Vec<_> = rows.map(|(address, _)| (vni, address)).collect();
                self.dirty.extend(continued);
                continue;
            }
            self.dirty.insert((vni, address));
            if self.own_index(vni, address).is_some() {
                self.contested.insert((vni, address));
            }
        }
    }
}
