//! What every node should know, computed from what each node claims itself.

use std::{collections::BTreeMap, net::IpAddr};

use overlay_model::{Claim, NodeId, Vni};

use super::{
    super::topic::Topic,
    world::{World, node},
};

/// Winning claims by network and address.
type Winners = BTreeMap<Vni, BTreeMap<IpAddr, (NodeId, Claim)>>;

impl World {
    fn networks(&self, at: usize) -> impl Iterator<Item = Vni> {
        self.gossip(at)
            .table
            .attended()
            .filter_map(|topic| match topic {
                Topic::Attendance => None,
                Topic::Network(vni) => Some(vni),
            })
    }

    /// For each address the claim of the running node that holds it.
    fn winners(&self) -> Winners {
        let mut winners = Winners::new();
        for at in self.alive() {
            let table = &self.gossip(at).table;
            for vni in self.networks(at) {
                let network = winners.entry(vni).or_default();
                for address in table.own_addresses(vni) {
                    let claim = table.own_claim(vni, address).expect("own");
                    let around = self.view.leases_of(vni);
                    let around = around.filter(|lease| lease.block.contains(&address));
                    let holder = around.max_by_key(|lease| lease.block.prefix_len());
                    if holder.is_some_and(|lease| lease.node == node(at)) {
                        network.insert(address, (node(at), claim));
                    }
                }
            }
        }
        winners
    }

    fn wrong_in(&self, at: usize, winners: &Winners) -> Option<String> {
        let expected: BTreeMap<_, _> = self
            .networks(at)
            .filter_map(|vni| Some((vni, winners.get(&vni)?)))
            .flat_map(|(vni, network)| {
                network
                    .iter()
                    .map(move |(address, winner)| ((vni, *address), winner))
            })
            .filter(|((vni, address), _)| {
                let own = self.gossip(at).table.own_claim(*vni, *address);
                own.is_none()
            })
            .collect();
        let table = &self.gossip(at).table;
        let beaten = winners.iter().flat_map(|(vni, network)| {
            let others = network.iter().filter(|(_, (owner, _))| *owner != node(at));
            others.filter_map(|(address, _)| table.own_claim(*vni, *address))
        });
        let mut beaten = beaten.filter(|own| own.index <= self.view.index);
        if let Some(own) = beaten.next() {
            return Some(format!("node {at}: should have withdrawn {own:?}"));
        }
        let observed = self.gossip(at).observed().claims;
        let missing = expected
            .iter()
            .find(|(place, winner)| observed.get(place) != Some(winner));
        let stale = observed
            .iter()
            .find(|(place, winner)| expected.get(place) != Some(winner));
        (missing.is_some() || stale.is_some())
            .then(|| format!("node {at}: should have {missing:?}, has {stale:?}"))
    }

    /// The difference between what a node observes and the leased claims of the running nodes, without its own; `None`:
    /// there is none.
    pub(crate) fn wrong(&self, at: usize) -> Option<String> {
        self.wrong_in(at, &self.winners())
    }

    /// Whether every node observes exactly what it should.
    pub(crate) fn all_right(&self) -> bool {
        let winners = self.winners();
        self.alive()
            .into_iter()
            .all(|at| self.wrong_in(at, &winners).is_none())
    }
}
