//! The interface between the server and its manager.

use std::{
    future::{Future, ready},
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use bytes::Bytes;
use futures_util::stream::BoxStream;
use overlay_model::{NodeId, RequestId, Role};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    ErrorKind, Health, Host, Indexed, Joined, KnownAgents, RaftCall, Released, Relocated, Renewed,
    ServerError,
};
use crate::pki::JoinTokens;

/// A stream of changes. It ends when this manager is out of date, which sends the watcher to another one.
pub type Changes<C> = BoxStream<'static, Indexed<C>>;

/// The status of a node, as far as this manager knows.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum MemberStatus {
    Member(Role),
    /// It was removed. Its certificate is no longer accepted.
    Removed,
    /// It is unknown here. A manager that is behind does not know new nodes, and a new manager knows none, so the
    /// certificate decides.
    Unknown,
    /// It is unknown here, and this manager may be behind: only consensus is allowed.
    UnknownWhileBehind,
}

/// Which clients may send a request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Privilege {
    /// Any node, about itself.
    Node,
    Manager,
}

/// An authenticated client.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Caller {
    pub node: NodeId,
    /// Its role: the lower of the one in its certificate and the one that the managers have for it.
    pub role: Role,
}

/// A host with a valid join token.
#[derive(Clone, Debug)]
pub struct Joining {
    /// The same for every attempt.
    pub id: RequestId,
    /// The role that the token grants.
    pub role: Role,
    /// PKCS #10 in PEM, not validated yet.
    pub csr: String,
    pub host: Host,
    /// Its source address.
    pub from: SocketAddr,
    /// The newest [`COMMANDS`](super::COMMANDS) that it understands; 0: it does not say.
    pub commands: u32,
}

/// The manager behind the server. A manager that does not lead refuses what the leader must decide, with
/// [`ServerError::not_leader`].
pub trait Managers: Send + Sync + 'static {
    /// A request to the state machine.
    type Request: DeserializeOwned + Send + 'static;
    type Reply: Serialize + Send + 'static;
    /// A change sent to watchers.
    type Change: Serialize + Send + 'static;

    fn privilege(request: &Self::Request) -> Privilege;

    /// The status of a node according to this manager; no other manager is asked.
    fn member_status(&self, node: NodeId) -> MemberStatus;

    /// Whether the managers still need a node's vote, whatever its role is.
    fn votes(&self, node: NodeId) -> bool;

    /// Records what nodes report about themselves.
    fn known_agents(&self) -> &Arc<KnownAgents>;

    /// The addresses that the managers have for a node; `None` if it is not a known node.
    fn registered_addresses(&self, node: NodeId) -> Option<[IpAddr; 3]>;

    /// The valid join tokens: only the leader knows them.
    fn tokens(&self) -> impl Future<Output = Result<JoinTokens, ServerError>> + Send;

    /// Creates a node. The same identifier, key and role give the same node.
    fn join(&self, host: Joining) -> impl Future<Output = Result<Joined, ServerError>> + Send;

    /// Issues a new certificate for the key of `csr` (PKCS #10 in PEM, not validated yet), with the node's current
    /// role. The caller has checked neither membership nor the validity period of the node's certificate: the
    /// implementation must use the agreed state and refuse all but members.
    fn renew(
        &self,
        node: NodeId,
        csr: String,
    ) -> impl Future<Output = Result<Renewed, ServerError>> + Send;

    /// Removes a node from the voters if it is to be no manager or has no log. Returns when the managers have agreed on
    /// that.
    fn release(
        &self,
        node: NodeId,
        holds_log: bool,
    ) -> impl Future<Output = Result<Released, ServerError>> + Send;

    /// Records a node's host name and addresses. `from` is its source address.
    fn relocate(
        &self,
        node: NodeId,
        host: Host,
        from: SocketAddr,
    ) -> impl Future<Output = Result<Relocated, ServerError>> + Send;

    /// Changes after an index. Without an index, or if it is too old, the first change contains the whole state.
    fn watch(
        &self,
        node: NodeId,
        after: Option<u64>,
    ) -> impl Future<Output = Result<Changes<Self::Change>, ServerError>> + Send;

    /// Executes the request of an authorised caller. The same identifier does nothing more and gets the same reply.
    fn request(
        &self,
        caller: Caller,
        id: RequestId,
        request: Self::Request,
    ) -> impl Future<Output = Result<Self::Reply, ServerError>> + Send;

    /// A sealed backup of the current state; empty if it contains nothing newer than `after`.
    fn sealed_backup(
        &self,
        _after: u64,
    ) -> impl Future<Output = Result<Bytes, ServerError>> + Send {
        ready(Ok(Bytes::new()))
    }

    /// Whether this manager needs the sealed backups that nodes keep.
    ///
    /// # Errors
    /// It does not.
    fn expects_backups(&self) -> Result<(), ServerError> {
        let message = "this manager is not being restored";
        Err(ServerError::new(ErrorKind::NotFound, message))
    }

    /// Accepts the sealed backup that a node has kept.
    fn take_backup(&self, _from: NodeId, _sealed: &[u8]) -> Result<(), ServerError> {
        self.expects_backups()
    }

    /// What this manager observes about itself; no other manager is asked.
    fn health(&self) -> impl Future<Output = Result<Health, ServerError>> + Send {
        ready(Err(ServerError::unavailable(
            "this manager has no Raft log",
        )))
    }

    /// Reports that the client at this address has rejected this manager's certificate.
    fn rejected_by(&self, _client: IpAddr) {}

    /// Passes a message of another manager to consensus.
    fn raft(
        &self,
        from: NodeId,
        call: RaftCall,
        body: Bytes,
    ) -> impl Future<Output = Result<Bytes, ServerError>> + Send;
}
