//! JSON messages between nodes and managers.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, SocketAddr},
};

use overlay_model::{Availability, NodeId, RequestId};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::{
    pki::{JoinToken, TokenError, TrustBundle},
    state::Autolock,
};

#[derive(Debug, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The same for every attempt of one join: repeated requests create only one node.
    pub id: RequestId,
    pub token: TypedToken,
    /// The certificate request, PKCS #10 in PEM.
    pub csr: String,
    pub host: Host,
    /// The newest [`COMMANDS`](super::COMMANDS) that it understands. Without it, the host is refused as outdated.
    #[serde(default)]
    pub commands: u32,
}

/// The properties of a host, as reported by itself.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Host {
    pub hostname: String,
    /// Source address of its encapsulated packets.
    pub data_path: IpAddr,
    /// The address where it gossips.
    pub gossip: SocketAddr,
    /// The address where it answers if it is a manager.
    pub control: SocketAddr,
    #[serde(default)]
    pub availability: Availability,
    /// Whether the host does not have `data_path` itself, but expects address translation to put it in the place of its
    /// own address.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_translated: bool,
}

/// The response to a host that has joined.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Joined {
    pub node: NodeId,
    /// Its certificate, PEM.
    pub certificate: String,
    /// The roots to trust.
    pub bundle: TrustBundle,
    pub managers: Vec<SocketAddr>,
    /// The address from which the host has asked, as the manager sees it.
    pub seen: IpAddr,
    /// For a manager, if autolock is on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub autolock: Option<Autolock>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RenewRequest {
    /// PKCS #10 in PEM.
    pub csr: String,
}

/// The new certificate, with the role that the managers have for the node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Renewed {
    /// PEM.
    pub certificate: String,
    /// The roots to trust.
    pub bundle: TrustBundle,
    /// For a manager, if autolock is on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub autolock: Option<Autolock>,
}

/// A node asks whether the managers no longer need its log.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ReleaseRequest {
    /// Whether it has a log. A node without one is removed from the voters, whatever its role is: it can start a new
    /// log then.
    pub holds_log: bool,
}

/// Whether the node's log is still needed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Released {
    /// The managers have agreed on a configuration without the node: its log can be deleted.
    Free,
    /// The node is a manager and continues with its log.
    Wanted,
}

/// The managers have stored the node's addresses.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Relocated {}

/// What a manager has just observed about itself.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Health {
    /// The managers that vote, according to its log.
    pub voters: BTreeSet<NodeId>,
    /// Whether it follows a leader, or leads a majority.
    pub has_leader: bool,
    /// Distinguishes its log from those of other swarms.
    pub epoch: Option<u64>,
    /// Why its log cannot be used.
    pub log_fault: Option<String>,
    /// Why its disk is not writable.
    pub disk_fault: Option<String>,
    /// The versions of the agents that are connected to it.
    pub versions: BTreeMap<NodeId, Option<String>>,
}

/// A request with an identifier, so that a repeated one is not executed again.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Numbered<R> {
    /// The same for every attempt.
    pub id: RequestId,
    pub request: R,
}

/// A change of the cluster's state.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Indexed<C> {
    /// Position in the managers' log after this change; a watcher continues from here.
    pub index: u64,
    pub change: C,
}

/// A line of the watch stream.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Line<C> {
    Change(Indexed<C>),
    /// There is no change; the manager is still connected.
    Heartbeat,
}

/// A token as a user typed it; it may be invalid.
#[derive(Clone, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct TypedToken(Zeroizing<String>);

impl TypedToken {
    pub fn parse(&self) -> Result<JoinToken, TokenError> {
        self.0.parse()
    }
}

impl From<&JoinToken> for TypedToken {
    fn from(token: &JoinToken) -> Self {
        Self(token.reveal())
    }
}

impl From<String> for TypedToken {
    fn from(text: String) -> Self {
        Self(Zeroizing::new(text))
    }
}

impl From<TypedToken> for String {
    fn from(token: TypedToken) -> Self {
        Self::clone(&token.0)
    }
}

impl fmt::Debug for TypedToken {
    /// Does not print the token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TypedToken(..)")
    }
}
