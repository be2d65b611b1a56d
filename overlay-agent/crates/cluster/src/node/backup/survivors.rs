//! Contacts the surviving nodes during a restore: some workers may have a newer state than the backup.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, SocketAddr, UdpSocket},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use overlay_model::{NodeId, RequestId, Role, chain};
use parking_lot::Mutex;
use serde::de::IgnoredAny;
use tokio::{
    sync::watch::{self, Receiver},
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::{Backup, Sealed, keeper::KEEPERS};
use crate::{
    client::{Client, ClientOptions, Timing},
    consensus::RaftCall,
    pki::{Clock, JoinTokens, tls::Tls},
    server::{
        Caller, Changes, ErrorKind, Host, Joined, Joining, KnownAgents, Limits, Managers,
        MemberStatus, Privilege, Released, Relocated, Renewed, Server, ServerError,
    },
    underlay::Listener,
};

/// Timeout for a live manager to respond.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Looks for a node of the backup that responds as a manager, which it may have become later: then the swarm is not lost.
/// `own` is the address of the new manager, and is skipped.
pub async fn find_live_manager(
    backup: &Backup,
    own: SocketAddr,
    tls: Receiver<Arc<Tls>>,
    options: ClientOptions,
) -> Option<SocketAddr> {
    let asking = backup
        .members()
        .map(|member| member.control)
        .filter(|manager| *manager != own)
        .map(|manager| {
            let timing = Timing {
                connect: TIMEOUT,
                total: TIMEOUT,
                ..options.timing
            };
            let options = ClientOptions {
                timing,
                ..options.clone()
            };
            let client = Client::new(tls.clone(), vec![manager], options);
            async move {
                let asked = timeout(TIMEOUT, client.sealed_backup(u64::MAX)).await;
                let answers = match asked {
                    Ok(Ok(_)) => true,
                    // A refusal is a response, too.
                    Ok(Err(error)) => error.refusal().is_some(),
                    Err(_elapsed) => false,
                };
                answers.then_some(manager)
            }
        });
    join_all(asking).await.into_iter().flatten().next()
}

/// Sends every node an empty datagram from this address, which belonged to a manager before: neighbours update their
/// ARP or NDP entry when this host asks for their addresses. Otherwise they may send to the old host for most of a
/// minute.
pub fn announce_address(backup: &Backup, from: IpAddr) {
    let sent = || -> io::Result<()> {
        let socket = UdpSocket::bind((from, 0))?;
        socket.set_nonblocking(true)?;
        for gossip in backup.members().map(|member| member.gossip) {
            if gossip.is_ipv4() == from.is_ipv4() {
                socket.send_to(&[], gossip)?;
            }
        }
        Ok(())
    };
    if let Err(error) = sent() {
        debug!(
            error = chain(&error),
            "could not announce the manager's address to the nodes"
        );
    }
}

/// Listens on the address of the new manager, and receives the backups that workers have kept.
pub struct Survivors {
    collected: Mutex<CollectedBackups>,
    known_agents: Arc<KnownAgents>,
    is_complete: watch::Sender<bool>,
}

/// What the workers have sent.
#[derive(Clone, Debug)]
pub struct CollectedBackups {
    pub newest: Backup,
    /// The worker that sent it; `None`: it is the given backup.
    pub keeper: Option<NodeId>,
    /// The workers that have sent their backup, and so accept the new manager.
    pub nodes: BTreeSet<NodeId>,
    /// A node that has rejected the new manager's certificate.
    pub rejecting: Option<NodeId>,
}

impl CollectedBackups {
    /// Whether all workers that are known to keep a backup have sent it. A backup from before the first worker joined
    /// knows none, so one is always expected.
    fn is_complete(&self) -> bool {
        let members = self.newest.members();
        let workers = members.filter(|member| member.role == Role::Worker);
        self.nodes.len() >= workers.count().clamp(1, KEEPERS)
    }
}

impl Survivors {
    /// Waits until all workers that are known to keep a backup have sent it, or one rejects this host, at most
    /// for `time_limit`.
    pub async fn newest(
        backup: Backup,
        listener: impl Listener,
        tls: Receiver<Arc<Tls>>,
        clock: Clock,
        time_limit: Duration,
    ) -> CollectedBackups {
        let collected = CollectedBackups {
            rejecting: None,
            newest: backup,
            keeper: None,
            nodes: BTreeSet::new(),
        };
        let this = Arc::new(Self {
            is_complete: watch::Sender::new(false),
            collected: Mutex::new(collected),
            known_agents: Arc::default(),
        });
        let mut is_complete = this.is_complete.subscribe();
        let cancel = CancellationToken::new();
        let server = Server::new(Arc::clone(&this), tls, clock, Limits::default());
        let waiting = async {
            let all = timeout(time_limit, is_complete.wait_for(|is_complete| *is_complete)).await;
            info!(
                complete = all.is_ok(),
                "finished collecting sealed backups from the workers"
            );
            cancel.cancel();
        };
        tokio::join!(server.serve(listener, cancel.clone()), waiting);
        let collected = this.collected.lock();
        collected.clone()
    }

    fn refusal() -> ServerError {
        ServerError::unavailable("this manager is being restored from a backup")
    }
}

impl Managers for Survivors {
    type Request = IgnoredAny;
    type Reply = ();
    type Change = ();

    fn privilege(_request: &IgnoredAny) -> Privilege {
        Privilege::Node
    }

    /// The backup may not know a node that joined later, and a sealed backup authenticates itself.
    fn member_status(&self, _node: NodeId) -> MemberStatus {
        MemberStatus::Unknown
    }

    fn votes(&self, _node: NodeId) -> bool {
        false
    }

    fn known_agents(&self) -> &Arc<KnownAgents> {
        &self.known_agents
    }

    /// Copied machines can only be detected by managers, once there are any.
    fn registered_addresses(&self, _node: NodeId) -> Option<[IpAddr; 3]> {
        None
    }

    async fn tokens(&self) -> Result<JoinTokens, ServerError> {
        Err(Self::refusal())
    }

    async fn join(&self, _host: Joining) -> Result<Joined, ServerError> {
        Err(Self::refusal())
    }

    async fn renew(&self, _node: NodeId, _csr: String) -> Result<Renewed, ServerError> {
        Err(Self::refusal())
    }

    async fn release(&self, _node: NodeId, _holds_log: bool) -> Result<Released, ServerError> {
        Err(Self::refusal())
    }

    async fn relocate(
        &self,
        _node: NodeId,
        _host: Host,
        _from: SocketAddr,
    ) -> Result<Relocated, ServerError> {
        Err(Self::refusal())
    }

    async fn watch(&self, _node: NodeId, _after: Option<u64>) -> Result<Changes<()>, ServerError> {
        Err(Self::refusal())
    }

    async fn request(
        &self,
        _caller: Caller,
        _id: RequestId,
        _request: IgnoredAny,
    ) -> Result<(), ServerError> {
        Err(Self::refusal())
    }

    async fn sealed_backup(&self, _after: u64) -> Result<Bytes, ServerError> {
        let message = "this manager is being restored and is collecting sealed backups";
        Err(ServerError::new(ErrorKind::Conflict, message))
    }

    fn rejected_by(&self, client: IpAddr) {
        let mut collected = self.collected.lock();
        let mut members = collected.newest.members();
        let known = members
            .find(|member| [member.control.ip(), member.data_path].contains(&client))
            .map(|member| member.id);
        drop(members);
        if known.is_some() {
            collected.rejecting = known;
            self.is_complete.send_replace(true);
        }
    }

    fn expects_backups(&self) -> Result<(), ServerError> {
        Ok(())
    }

    fn take_backup(&self, from: NodeId, sealed: &[u8]) -> Result<(), ServerError> {
        let mut collected = self.collected.lock();
        let known = collected.newest.about.clone();
        let opened =
            Sealed::from_bytes(sealed).and_then(|sealed| sealed.open(&collected.newest.state));
        match opened {
            Ok(opened) if opened.about.swarm != known.swarm => {
                warn!(node = %from, "ignoring a sealed backup from a different cluster");
            }
            Ok(opened) if opened.about.index > known.index => {
                info!(node = %from, index = opened.about.index, "received a newer backup from a node");
                (collected.newest, collected.keeper) = (opened, Some(from));
            }
            Ok(_older) => {}
            Err(error) => {
                warn!(error = chain(&error), node = %from, "ignoring an unusable sealed backup");
            }
        }
        collected.nodes.insert(from);
        self.is_complete
            .send_replace(collected.is_complete() || collected.rejecting.is_some());
        Ok(())
    }

    async fn raft(
        &self,
        _from: NodeId,
        _call: RaftCall,
        _body: Bytes,
    ) -> Result<Bytes, ServerError> {
        Err(Self::refusal())
    }
}
