//! Managers in memory: one cluster with any number of managers.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard},
};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use overlay_model::{NodeId, RequestId, Role, chain};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::{
    Caller, Changes, ErrorKind, Host, Indexed, Joined, Joining, KnownAgents, Managers,
    MemberStatus, Privilege, RaftCall, Released, Relocated, Renewed, ServerError, removed,
};
use crate::pki::{
    JoinToken, JoinTokens, LIFETIME,
    testing::{NOW, World},
};

/// The state that all managers share.
pub(crate) struct Cluster {
    state: Mutex<State>,
    last: watch::Sender<u64>,
    pub(crate) known_agents: Arc<KnownAgents>,
}

pub(crate) struct State {
    pub(crate) world: World,
    pub(crate) tokens: JoinTokens,
    pub(crate) roles: BTreeMap<NodeId, Role>,
    pub(crate) removed: BTreeSet<NodeId>,
    pub(crate) leader: Option<SocketAddr>,
    pub(crate) managers: Vec<SocketAddr>,
    /// Executed requests, each once.
    pub(crate) done: Vec<(NodeId, FakeRequest)>,
    replies: BTreeMap<RequestId, String>,
    joined: BTreeMap<RequestId, Joined>,
    changes: Vec<String>,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum FakeRequest {
    Lease(String),
    CreateNetwork(String),
}

/// One manager of the cluster.
pub(crate) struct FakeManager {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) address: SocketAddr,
}

impl Cluster {
    pub(crate) fn new() -> Arc<Self> {
        let world = World::new();
        let digest = world.authority.digest();
        let tokens = JoinTokens {
            worker: JoinToken::from_random(digest, 11),
            manager: JoinToken::from_random(digest, 12),
            invited: [].into(),
        };
        Arc::new(Self {
            state: Mutex::new(State {
                world,
                tokens,
                roles: BTreeMap::new(),
                removed: BTreeSet::new(),
                leader: None,
                managers: Vec::new(),
                done: Vec::new(),
                replies: BTreeMap::new(),
                joined: BTreeMap::new(),
                changes: Vec::new(),
            }),
            last: watch::Sender::new(0),
            known_agents: Arc::default(),
        })
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// The first change has the index 1.
    pub(crate) fn publish(&self, change: &str) {
        let mut state = self.state();
        state.changes.push(change.to_owned());
        self.last.send_replace(state.changes.len() as u64);
    }

    fn changes_after(self: Arc<Self>, index: u64) -> Changes<String> {
        let receiver = self.last.subscribe();
        stream::unfold(
            (self, receiver, index),
            async |(cluster, mut last, index)| {
                last.wait_for(|last| *last > index).await.ok()?;
                let index = index + 1;
                let change = cluster.state().changes[index as usize - 1].clone();
                Some((Indexed { index, change }, (cluster, last, index)))
            },
        )
        .boxed()
    }
}

impl FakeManager {
    fn led(&self) -> Result<MutexGuard<'_, State>, ServerError> {
        let state = self.cluster.state();
        if state.leader == Some(self.address) {
            Ok(state)
        } else {
            Err(ServerError::not_leader(state.leader))
        }
    }
}

impl Managers for FakeManager {
    type Request = FakeRequest;
    type Reply = String;
    type Change = String;

    fn privilege(request: &FakeRequest) -> Privilege {
        match request {
            FakeRequest::Lease(_) => Privilege::Node,
            FakeRequest::CreateNetwork(_) => Privilege::Manager,
        }
    }

    fn member_status(&self, node: NodeId) -> MemberStatus {
        let state = self.cluster.state();
        if state.removed.contains(&node) {
            return MemberStatus::Removed;
        }
        let role = state.roles.get(&node).copied();
        role.map_or(MemberStatus::Unknown, MemberStatus::Member)
    }

    fn votes(&self, _node: NodeId) -> bool {
        false
    }

    fn known_agents(&self) -> &Arc<KnownAgents> {
        &self.cluster.known_agents
    }

    /// Every node has the address 127.0.0.2.
    fn registered_addresses(&self, node: NodeId) -> Option<[IpAddr; 3]> {
        let state = self.cluster.state();
        let is_known = state.roles.contains_key(&node) && !state.removed.contains(&node);
        is_known.then_some([Ipv4Addr::new(127, 0, 0, 2).into(); 3])
    }

    async fn tokens(&self) -> Result<JoinTokens, ServerError> {
        Ok(self.led()?.tokens.clone())
    }

    async fn join(&self, host: Joining) -> Result<Joined, ServerError> {
        let mut state = self.led()?;
        if let Some(joined) = state.joined.get(&host.id) {
            return Ok(joined.clone());
        }
        let node = NodeId::from_random(1_000 + state.joined.len() as u128);
        let authority = &state.world.authority;
        let issued = authority.issue(&host.csr, node, host.role, NOW, LIFETIME);
        let joined = Joined {
            autolock: None,
            node,
            certificate: issued
                .map_err(|error| ServerError::new(ErrorKind::Malformed, chain(&error)))?,
            bundle: state.world.bundle.clone(),
            managers: state.managers.clone(),
            seen: [192, 0, 2, 1].into(),
        };
        state.roles.insert(node, host.role);
        state.joined.insert(host.id, joined.clone());
        Ok(joined)
    }

    async fn renew(&self, node: NodeId, csr: String) -> Result<Renewed, ServerError> {
        let state = self.led()?;
        if state.removed.contains(&node) {
            return Err(removed());
        }
        let role = state.roles.get(&node).copied().unwrap_or(Role::Worker);
        let authority = &state.world.authority;
        let issued = authority.issue(&csr, node, role, NOW, LIFETIME);
        Ok(Renewed {
            autolock: None,
            certificate: issued
                .map_err(|error| ServerError::new(ErrorKind::Malformed, chain(&error)))?,
            bundle: state.world.bundle.clone(),
        })
    }

    async fn release(&self, node: NodeId, holds_log: bool) -> Result<Released, ServerError> {
        let role = self.led()?.roles.get(&node).copied();
        let is_wanted = holds_log && role == Some(Role::Manager);
        Ok(if is_wanted {
            Released::Wanted
        } else {
            Released::Free
        })
    }

    async fn relocate(
        &self,
        _node: NodeId,
        _host: Host,
        _from: SocketAddr,
    ) -> Result<Relocated, ServerError> {
        self.led().map(|_state| Relocated {})
    }

    async fn watch(
        &self,
        _node: NodeId,
        after: Option<u64>,
    ) -> Result<Changes<String>, ServerError> {
        Ok(Arc::clone(&self.cluster).changes_after(after.unwrap_or(0)))
    }

    async fn request(
        &self,
        caller: Caller,
        id: RequestId,
        request: FakeRequest,
    ) -> Result<String, ServerError> {
        let mut state = self.led()?;
        if let Some(reply) = state.replies.get(&id) {
            return Ok(reply.clone());
        }
        state.done.push((caller.node, request.clone()));
        let reply = format!("{} did {request:?}", caller.role);
        state.replies.insert(id, reply.clone());
        Ok(reply)
    }

    async fn raft(&self, from: NodeId, call: RaftCall, body: Bytes) -> Result<Bytes, ServerError> {
        let mut answer = format!("{call:?} from {from}: ").into_bytes();
        answer.extend_from_slice(&body);
        Ok(answer.into())
    }
}
