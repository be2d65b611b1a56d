//! The managers' leases.

use std::sync::Arc;

use ipnet::IpNet;
use overlay_model::{Claim, ClusterView, Lease, Vni};

use super::{World, node};

impl World {
    /// The managers lease a block to a node, in place of an earlier lease of the same block. No node knows it yet.
    /// Returns its position.
    pub(crate) fn grant(&mut self, to: usize, vni: Vni, block: IpNet) -> u64 {
        let view = Arc::make_mut(&mut self.view);
        view.index += 1;
        view.leases
            .retain(|lease| (lease.vni, lease.block) != (vni, block));
        view.leases.insert(Lease {
            vni,
            block,
            node: node(to),
            index: view.index,
        });
        view.index
    }

    /// The managers change their view, and every running node knows it at once.
    pub(crate) fn decide(&mut self, change: impl FnOnce(&mut ClusterView)) {
        change(Arc::make_mut(&mut self.view));
        for at in self.alive() {
            self.show_leases(at);
        }
    }

    /// A node gets the managers' present leases.
    pub(crate) fn show_leases(&mut self, at: usize) {
        let view = Arc::clone(&self.view);
        self.at(at, |gossip, now, effects| {
            gossip.leases_known(view, now, effects);
        });
    }

    /// [`Self::grant`], and every running node knows it at once.
    pub(crate) fn lease(&mut self, to: usize, vni: Vni, block: IpNet) {
        self.grant(to, vni, block);
        for at in self.alive() {
            self.show_leases(at);
        }
    }

    /// A node leases an address and claims it.
    pub(crate) fn lease_and_claim(&mut self, at: usize, claim: &Claim) {
        self.lease(at, claim.vni, claim.address.into());
        self.claim(at, claim);
    }

    /// A node claims an address, with or without a lease.
    pub(crate) fn claim(&mut self, at: usize, claim: &Claim) {
        self.at(at, |gossip, now, effects| {
            gossip.claim(claim, now, effects).unwrap();
        });
    }
}
