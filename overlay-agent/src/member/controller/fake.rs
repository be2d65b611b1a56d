//! In-memory managers and gossip for tests.

use std::sync::Arc;

use ipnet::IpNet;
use overlay_api::ApiError;
use overlay_model::{Claim, Lease, NodeId, OverlayAddress, Vni};
use parking_lot::{Mutex, MutexGuard};

use super::{Announce, Announcement, Leases};
use crate::owner::addresses::LeaseRequest;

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
    async fn lease(&self, vni: Vni, request: LeaseRequest) -> Result<Lease, ApiError> {
        let mut state = self.state();
        let is_ipv4 = match request {
            LeaseRequest::Any { is_ipv4 } => is_ipv4,
            LeaseRequest::Exact(address) => return state.grant(vni, Some(address.into())),
        };
        let free = &state.free;
        let at = free
            .iter()
            .position(|block| block.addr().is_ipv4() == is_ipv4);
        let block = at.map(|at| state.free.remove(at));
        state.grant(vni, block)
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
}

impl Announce for FakeAnnounce {
    fn send(&self, announcement: Announcement) {
        let message = match announcement {
            Announcement::Subscribe(vni) => format!("subscribe {vni}"),
            Announcement::Unsubscribe(vni) => format!("unsubscribe {vni}"),
            Announcement::Claim(Claim {
                vni,
                address,
                name,
                index,
                task,
                ..
            }) => {
                let state = task
                    .map(|task| format!(", {:?}", task.state))
                    .unwrap_or_default();
                format!("claim {vni} {address} for {name} by {index}{state}")
            }
            Announcement::Withdraw(OverlayAddress { vni, address }) => {
                format!("withdraw {vni} {address}")
            }
            Announcement::Watch(nodes) => format!("watch {}", nodes.len()),
        };
        self.messages.lock().push(message);
    }
}
