//! The interface of the gossip to the rest of the agent.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use overlay_model::{Claim, ClusterView, KeyRing, NodeId, Observed, Vni};
use tokio::sync::{mpsc, oneshot, watch};
use tracing::debug;

use super::{
    command::Command,
    counters::{GossipCounters, SharedCounters},
};
use crate::core::{Changes, ClaimError};

/// A handle to the running gossip. Every call waits until the gossip has done it.
#[derive(Clone, Debug)]
pub struct GossipHandle {
    /// The queue stays short: every sender waits for its reply, and a visit ends once.
    pub(super) commands: mpsc::UnboundedSender<Command>,
    pub(super) states: watch::Receiver<BTreeMap<NodeId, NodeState>>,
    pub(super) observed_addresses: watch::Receiver<BTreeMap<NodeId, SocketAddr>>,
    pub(super) shared_counters: SharedCounters,
    pub(super) address: SocketAddr,
}

/// A message from another node for this agent, not for its gossip, with the sender.
pub type UserMessage = (NodeId, Vec<u8>);

#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("gossip has stopped: the node has left the cluster, or the agent is shutting down")]
pub struct Stopped;

#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ClaimRefused {
    /// It cannot be announced, or another node has the address.
    #[error(transparent)]
    Refused(#[from] ClaimError),
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum NodeState {
    /// It answers.
    Up,
    /// It does not answer.
    Failed,
    /// It announced that it leaves.
    Left,
}

/// Changes for the rest of the agent.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Update {
    /// What has changed in [`Observed`] since the last time. Changes that have not been read yet are merged, so a slow
    /// reader gets few large changes instead of many small ones.
    Changed(Changes),
    /// Each network that this node takes part in has been compared with another node. Comes after the start, and again after this node
    /// has joined further networks, but only if the other nodes answer.
    Informed {
        /// The networks for which the changes so far include the claims of all members.
        complete: BTreeSet<Vni>,
    },
    /// A claim of this node lost its address and has been withdrawn.
    Lost {
        claim: Claim,
        winner: NodeId,
        /// Position of the winning claim in the managers' log.
        index: u64,
    },
}

/// Temporary membership in a network for the time of a query. Dropping it ends it.
#[derive(Debug)]
pub struct Subscription {
    vni: Vni,
    is_new: bool,
    commands: mpsc::UnboundedSender<Command>,
}

impl Subscription {
    /// Whether the claims in the network have to be learned first.
    pub fn is_new(&self) -> bool {
        self.is_new
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        if self.commands.send(Command::EndVisit(self.vni)).is_err() {
            debug!(network = %self.vni, "gossip stopped during a subscription");
        }
    }
}

impl GossipHandle {
    /// Announces an address of this node, and joins its network.
    pub async fn claim(&self, claim: Claim) -> Result<(), ClaimRefused> {
        Ok(self.ask(|reply| Command::Claim(claim, reply)).await??)
    }

    /// Announces that this node no longer has an address. Returns `false` if it had no claim on it.
    pub async fn withdraw(&self, vni: Vni, address: IpAddr) -> Result<bool, Stopped> {
        self.ask(|reply| Command::Withdraw(vni, address, reply))
            .await
    }

    /// Joins a network: learns what is claimed in it.
    pub async fn attend(&self, vni: Vni) -> Result<(), Stopped> {
        self.ask(|reply| Command::Attend(vni, reply)).await
    }

    pub async fn leave_network(&self, vni: Vni) -> Result<(), Stopped> {
        self.ask(|reply| Command::LeaveNetwork(vni, reply)).await
    }

    /// Takes part in a network while the returned value exists, unless this node takes part anyway.
    pub async fn visit(&self, vni: Vni) -> Result<Subscription, Stopped> {
        let is_new = self.ask(|reply| Command::Subscription(vni, reply)).await?;
        Ok(Subscription {
            vni,
            is_new,
            commands: self.commands.clone(),
        })
    }

    /// Admits exactly these nodes, which the managers know. Once this returns, nothing from any other node is accepted.
    pub async fn set_members(&self, members: BTreeMap<NodeId, SocketAddr>) -> Result<(), Stopped> {
        self.ask(|reply| Command::SetMembers(members, reply)).await
    }

    /// Counts only the claims for which this view has a lease.
    pub async fn set_leases(&self, view: Arc<ClusterView>) -> Result<(), Stopped> {
        self.ask(|reply| Command::SetLeases(view, reply)).await
    }

    /// Accepts exactly these keys, and seals with the primary one.
    pub async fn set_keys(&self, keys: KeyRing) -> Result<(), Stopped> {
        self.ask(|reply| Command::SetKeys(keys, reply)).await
    }

    /// Watches exactly these nodes closely.
    pub async fn watch(&self, nodes: BTreeSet<NodeId>) -> Result<(), Stopped> {
        self.ask(|reply| Command::Watch(nodes, reply)).await
    }

    /// The nodes that take part in a network, as far as known here. Complete if this node takes part itself.
    pub async fn attendees(&self, vni: Vni) -> Result<BTreeSet<NodeId>, Stopped> {
        self.ask(|reply| Command::Attendees(vni, reply)).await
    }

    /// Everything that is known of the other nodes now. Copies every claim: for single queries, not for tracking
    /// changes.
    pub async fn observed(&self) -> Result<Observed, Stopped> {
        self.ask(Command::Observe).await
    }

    /// Other nodes that have an endpoint of this name in a network, as far as known here.
    pub async fn named(&self, vni: Vni, name: String) -> Result<BTreeSet<NodeId>, Stopped> {
        self.ask(|reply| Command::Named(vni, name, reply)).await
    }

    /// Number of known addresses of other nodes' endpoints.
    pub async fn claims_known(&self) -> Result<u64, Stopped> {
        self.ask(Command::CountClaims).await
    }

    /// Number of nodes that answer no longer, but do not count as failed yet.
    pub async fn suspects(&self) -> Result<u64, Stopped> {
        self.ask(Command::CountSuspects).await
    }

    /// Sends one node a message for its agent, not for its gossip. It may be lost.
    pub async fn say(&self, to: NodeId, message: Vec<u8>) -> Result<(), Stopped> {
        self.ask(|reply| Command::Say(to, message, reply)).await
    }

    /// Sets the channel for such messages from other nodes. Messages are lost while it is full.
    pub async fn listen(&self, asides: mpsc::Sender<UserMessage>) -> Result<(), Stopped> {
        self.ask(|reply| Command::Listen(asides, reply)).await
    }

    /// Sets the channel for nodes whose hosts must be probed because their agents do not answer. Each is reported every
    /// quarter of a second as long as that is so. Reports are lost while the channel is full.
    pub async fn report_suspect_hosts(&self, hosts: mpsc::Sender<NodeId>) -> Result<(), Stopped> {
        self.ask(|reply| Command::ReportSuspectHosts(hosts, reply))
            .await
    }

    /// The host of a node has answered a probe.
    pub async fn host_answered(&self, node: NodeId) -> Result<(), Stopped> {
        self.ask(|reply| Command::HostAnswered(node, reply)).await
    }

    /// Announces that this node leaves, and ends the gossip.
    pub async fn leave(&self) -> Result<(), Stopped> {
        self.ask(Command::Leave).await
    }

    /// The states of the other nodes.
    pub fn states(&self) -> watch::Receiver<BTreeMap<NodeId, NodeState>> {
        self.states.clone()
    }

    /// The addresses of nodes that no longer gossip where the managers expect them.
    pub fn observed_addresses(&self) -> watch::Receiver<BTreeMap<NodeId, SocketAddr>> {
        self.observed_addresses.clone()
    }

    /// What was received, sent and refused.
    pub fn counters(&self) -> GossipCounters {
        self.shared_counters.read()
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    async fn ask<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<T>) -> Command,
    ) -> Result<T, Stopped> {
        let (reply, answer) = oneshot::channel();
        self.commands
            .send(command(reply))
            .map_err(|_ended| Stopped)?;
        answer.await.map_err(|_ended| Stopped)
    }
}
