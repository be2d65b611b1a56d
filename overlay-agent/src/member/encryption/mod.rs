//! Encryption between this node and the others: which nodes are peers, the messages between them, and the task that
//! maintains the kernel's xfrm.

mod esp_port;
mod peers;
mod state_file;
mod task;

use std::sync::Arc;

pub use esp_port::{HOLD_ESP_PORT, hold_esp_port};
use overlay_api::{ApiError, types::Repair};
use overlay_kernel::{netlink::Namespace, xfrm};
use overlay_model::{ClusterView, Vni, chain};
pub(super) use task::{Inputs, run};
use tokio::sync::{mpsc, oneshot, watch};

/// Sends requests to the encryption task.
#[derive(Clone, Debug)]
pub(crate) struct Encryption {
    pub(super) requests: mpsc::Sender<Request>,
    pub(super) view: watch::Receiver<Arc<ClusterView>>,
}

#[derive(Debug)]
pub(super) enum Request {
    /// Checks that packets of encrypted networks can be encrypted, and are dropped otherwise.
    Ready(oneshot::Sender<Result<(), ApiError>>),
    /// Compare and repair.
    Audit(oneshot::Sender<Vec<Repair>>),
}

impl Encryption {
    /// Whether encryption allows an endpoint in this network. When this returns `Ok`, nothing of an encrypted network
    /// leaves this node in the clear.
    pub(crate) async fn ready(&self, vni: Vni) -> Result<(), ApiError> {
        let is_encrypted = {
            let view = self.view.borrow();
            let network = view.networks.get(&vni);
            network.is_some_and(|network| network.encrypted)
        };
        if !is_encrypted {
            return Ok(());
        }
        let (answer, answered) = oneshot::channel();
        self.requests
            .send(Request::Ready(answer))
            .await
            .map_err(|_closed| overlay_api::refusals::not_in_swarm())?;
        answered
            .await
            .map_err(|_closed| overlay_api::refusals::not_in_swarm())?
    }

    /// Compares the kernel's states and policies with what they should be, and repairs them.
    pub(crate) async fn audit(&self) -> Vec<Repair> {
        let (answer, answered) = oneshot::channel();
        if self.requests.send(Request::Audit(answer)).await.is_err() {
            return Vec::new();
        }
        answered.await.unwrap_or_default()
    }
}

/// Whether this kernel can encrypt, tested in a namespace of its own.
fn probe() -> Result<(), String> {
    let namespace = Namespace::create().map_err(|error| chain(&error))?;
    namespace
        .run(xfrm::probe)
        .map_err(|error| chain(&error))?
        .map_err(|error| chain(&error))
}
