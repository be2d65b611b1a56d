//! In-memory managers and gossip for tests.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use ipnet::IpNet;
use overlay_api::ApiError;
use overlay_model::{Claim, Lease, NodeId, Vni};
use parking_lot::{Mutex, MutexGuard};

use super::{Announce, Leases};

/// Leases the blocks of `free`, one after the other.
#[derive(Debug, Default)]
pub(super) struct FakeLeases {
    pub(super) state: Mutex<LeaseState>,
}

#[derive(Debug, Default)]
pub(super) struct LeaseState {
    pub(super) node: u128,
    pub(super) free: Vec<IpNet>,
    pub(super) asked: usize,
    pub(super) returned: Vec<Lease>,
    pub(super) is_unreachable: bool,
    pub(super) index: u64,
}

impl FakeLeases {
    pub(super) fn state(&self) -> MutexGuard<'_, LeaseState> {
        self.state.lock()
    }
}

impl LeaseState {
    fn grant(&mut self, vni: Vni, block: Option<IpNet>) -> Result<Lease, ApiError> {
        self.asked += 1;
        if self.is_unreachable {
            return Err(ApiError::unavailable("no manager answers"));
        }
        let block = block.ok_or_else(|| ApiError::conflict("the network is full"))?;
        self.index += 1;
        Ok(Lease {
            vni,
            block,
            node: NodeId::from_random(self.node),
            index: self.index,
        })
    }
}

impl Leases for FakeLeases {
    async fn lease(&self, vni: Vni, is_ipv4: bool) -> Result<Lease, ApiError> {
        let mut state = self.state();
        let free = &state.free;
        let at = free
            .iter()
            .position(|block| block.addr().is_ipv4() == is_ipv4);
        let block = at.map(|at| state.free.remove(at));
        state.grant(vni, block)
    }

    async fn lease_exact(&self, vni: Vni, address: IpAddr) -> Result<Lease, ApiError> {
        self.state().grant(vni, Some(address.into()))
    }

    async fn release(&self, lease: Lease) -> Result<(), ApiError> {
        let mut state = self.state();
        if state.is_unreachable {
            return Err(ApiError::unavailable("no manager answers"));
        }
        state.returned.push(lease);
        Ok(())
    }

    fn is_reachable(&self) -> bool {
        !self.state().is_unreachable
    }
}

/// Records announcements as text.
#[derive(Clone, Debug, Default)]
pub(super) struct FakeAnnounce {
    pub(super) messages: Arc<Mutex<Vec<String>>>,
}

impl FakeAnnounce {
    /// Announcements since the last call.
    pub(super) fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.messages.lock())
    }

    fn record(&self, message: String) {
        self.messages.lock().push(message);
    }
}

impl Announce for FakeAnnounce {
    fn subscribe(&self, vni: Vni) {
        self.record(format!("subscribe {vni}"));
    }

    fn unsubscribe(&self, vni: Vni) {
        self.record(format!("unsubscribe {vni}"));
    }

    fn claim(&self, claim: Claim) {
        let Claim {
            vni,
            address,
            name,
            index,
            task,
            ..
        } = claim;
        let state = task
            .map(|task| format!(", {:?}", task.state))
            .unwrap_or_default();
        self.record(format!(
            "claim {vni} {address} for {name} by {index}{state}"
        ));
    }

    fn watch(&self, nodes: BTreeSet<NodeId>) {
        self.record(format!("watch {}", nodes.len()));
    }

    fn withdraw(&self, vni: Vni, address: IpAddr) {
        self.record(format!("withdraw {vni} {address}"));
    }
}
