//! `swarm init --restore`: restores a swarm whose managers are lost, with this node as its only manager.

use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use overlay_api::{
    ApiError, refusals,
    types::{Addresses, BackupFile, FormerManager, JoinToken, SwarmRestore, SwarmRestored},
};
use overlay_cluster::{
    client::ClientOptions,
    manager,
    node::{
        Begin, DiskError, LocalNode, NodeError,
        backup::{
            Backup, CollectedBackups, Successor, Survivors, Takeover, announce_address,
            find_live_manager, kept,
        },
    },
    pki::tls::Tls,
    underlay::{Listener, Tcp, Underlay as _},
};
use overlay_model::{NodeId, chain};
use tokio::sync::watch;

use super::{Lifecycle, Running};
use crate::member::{
    addresses::{self, NodeAddresses},
    advice,
    backup::content,
    running::Member,
};

/// How long workers may take to contact this host. They retry every few seconds.
const WORKER_TIMEOUT: Duration = Duration::from_secs(20);

impl Lifecycle {
    /// Restores the swarm of a backup.
    pub(crate) async fn restore(&self, request: SwarmRestore) -> Result<SwarmRestored, ApiError> {
        let mut member = self.member.lock().await;
        let files: Vec<&[u8]> = request.files.iter().map(BackupFile::reveal).collect();
        let backup = Backup::newest(&files).map_err(|error| ApiError::conflict(chain(&error)))?;
        let before = self.existing_node(&backup)?;
        let backup = match kept(&self.context.disk) {
            // This node's own copy of the managers' backup may be newer.
            Some(own) if before.is_some() => backup.or_kept(&own).map_err(|_other_root| {
                let problem = "the cluster's root certificate was rotated after this backup was created, so its nodes \
                               would reject the restored manager";
                outdated_root_error(problem.to_owned())
            })?,
            Some(_) | None => backup,
        };
        let node_addresses = match &before {
            Some(saved) if request.addresses == Addresses::default() => NodeAddresses::of(saved),
            Some(_) | None => self.successor_addresses(&request, &backup)?,
        };
        let successor = Successor {
            node: before.as_ref().map_or_else(new_node, |saved| saved.node),
            host: self.host(node_addresses, request.availability),
            listen: node_addresses.listen,
            epoch: before.as_ref().and_then(|saved| saved.epoch),
        };
        let heard = self.newest_backup(backup, &successor).await?;
        let takeover = heard.newest.take_over(successor, self.context.clock.now());
        let mut takeover = takeover.map_err(|error| ApiError::conflict(chain(&error)))?;
        takeover.local.behind = node_addresses.behind;
        takeover.local.docker = before.as_ref().and_then(|saved| saved.docker.clone());
        self.stop(member.take()).await;
        let (running, kept) = self.start_restored(&takeover, before.is_none()).await?;
        *member = Some(running);
        self.restored(&heard, takeover, kept)
    }

    /// Avoids Docker's ports, except the one at which the nodes look for a lost manager.
    fn successor_addresses(
        &self,
        request: &SwarmRestore,
        backup: &Backup,
    ) -> Result<NodeAddresses, ApiError> {
        let mut settings = self.effective_settings();
        let avoiding = addresses::select(&request.addresses, &settings, request.gossip_port, None)?;
        settings.listen = self.swarm.listen;
        let usual = addresses::select(&request.addresses, &settings, request.gossip_port, None)?;
        Ok(if backup.has_manager_at(usual.control) {
            usual
        } else {
            avoiding
        })
    }

    /// This node, if it is a member of the restored swarm: it keeps its identity and its endpoints.
    fn existing_node(&self, backup: &Backup) -> Result<Option<LocalNode>, ApiError> {
        let access = self.access().ok();
        let saved = match (&access, self.disk().node()) {
            (Some(access), _) => Some(access.node.local()),
            (None, Ok(saved)) => saved,
            (None, Err(DiskError::Damaged { .. })) => None,
            (None, Err(error)) => return Err(ApiError::internal(&error)),
        };
        let Some(saved) = saved else {
            return Ok(None);
        };
        let is_member = match self.disk().certificates().load() {
            Ok(Some(credentials)) => credentials.identity().cluster == backup.about.swarm,
            Ok(None) | Err(_) => backup.has_node(saved.node),
        };
        if !is_member {
            return Err(refusals::already_in_swarm());
        }
        if access.is_some_and(|access| access.manager().is_some()) {
            return Err(
                ApiError::conflict("this node is already a manager of the cluster, and its state is intact").with_help(
                    "if the other managers are permanently lost, run `overlay swarm init --force-new-cluster` to \
                     make this node the only manager",
                ),
            );
        }
        Ok(Some(saved))
    }

    /// The newest backup: the given one, or a worker's newer one.
    async fn newest_backup(
        &self,
        backup: Backup,
        successor: &Successor,
    ) -> Result<CollectedBackups, ApiError> {
        let clock = self.context.clock.clone();
        let own = successor.host.control;
        let tls = self.successor_tls(&backup, successor.node, own)?;
        ensure_no_live_manager(&backup, own, tls.clone()).await?;
        let listener = Self::listen(successor.listen).await?;
        let heard = Survivors::newest(backup, listener, tls.clone(), clock, WORKER_TIMEOUT).await;
        if let Some(node) = heard.rejecting {
            return Err(outdated_root_error(format!(
                "node {} rejected the certificate from this backup: either the cluster's root certificate was rotated \
                 after the backup was created, or a clock is wrong",
                heard.newest.name_of(node)
            )));
        }
        if heard.keeper.is_some() {
            // The newer state may have more nodes.
            ensure_no_live_manager(&heard.newest, own, tls).await?;
        }
        Ok(heard)
    }

    /// A manager's certificate for this host, whose address `own` the nodes may know as another host's.
    pub(super) fn successor_tls(
        &self,
        backup: &Backup,
        node: NodeId,
        own: SocketAddr,
    ) -> Result<watch::Receiver<Arc<Tls>>, ApiError> {
        let clock = self.context.clock.clone();
        let credentials = backup
            .credentials(node, clock.now())
            .map_err(|error| ApiError::internal(&error))?;
        let tls = Tls::new(credentials, clock).map_err(|error| ApiError::internal(&error))?;
        // Must come first: it only works before this host has resolved the nodes' MAC addresses.
        announce_address(backup, own.ip());
        Ok(watch::channel(Arc::new(tls)).1)
    }

    pub(super) async fn listen(address: SocketAddr) -> Result<Box<dyn Listener>, ApiError> {
        let listener = Tcp.listen(address).await;
        listener.map_err(|source| ApiError::internal(&NodeError::Listen { address, source }))
    }

    /// Starts the restored node, and returns where a previous Raft log was moved. On failure, a new node is deleted,
    /// and an existing one is retried by its agent.
    pub(super) async fn start_restored(
        &self,
        takeover: &Takeover,
        is_new: bool,
    ) -> Result<(Running, Option<PathBuf>), ApiError> {
        let now = self.context.clock.now();
        // Before anything can fail, so that undoing deletes nothing of an earlier membership.
        let earlier = if is_new {
            self.disk().clear(now)
        } else {
            Ok(None)
        };
        let earlier = earlier.map_err(|error| ApiError::internal(&error))?;
        let starting = async {
            let kept = takeover
                .write(self.disk(), now)
                .map_err(|error| ApiError::internal(&error))?;
            let (local, credentials) = (takeover.local.clone(), takeover.credentials.clone());
            let started = Member::start(&self.context, local, credentials, Begin::Restart)
                .await
                .map_err(|error| ApiError::internal(&error))?;
            Ok((self.start(started), earlier.or(kept)))
        };
        starting.await.inspect_err(|_| {
            if is_new {
                self.setup().undo();
            }
        })
    }

    fn restored(
        &self,
        heard: &CollectedBackups,
        takeover: Takeover,
        kept: Option<PathBuf>,
    ) -> Result<SwarmRestored, ApiError> {
        let access = self.access()?;
        let tokens = access
            .manager()
            .and_then(|manager| manager.join_tokens())
            .ok_or_else(refusals::no_leader)?;
        let managers = takeover.summary.managers.into_iter();
        Ok(SwarmRestored {
            node_id: access.local.node,
            worker_token: JoinToken::new(tokens.worker.reveal().to_string()),
            address: access.local.control,
            content: content(&heard.newest),
            keeper: heard.keeper.map(|node| heard.newest.name_of(node)),
            workers_heard: heard.nodes.len() as u64,
            warnings: advice::moved_state(kept),
            former_managers: managers
                .map(|member| FormerManager {
                    id: member.id,
                    hostname: member.hostname,
                    address: member.control,
                })
                .collect(),
            is_found: takeover.summary.is_found,
        })
    }
}

/// Fails if a node in the backup responds as a manager. `own` is this host's address.
async fn ensure_no_live_manager(
    backup: &Backup,
    own: SocketAddr,
    tls: watch::Receiver<Arc<Tls>>,
) -> Result<(), ApiError> {
    let options = ClientOptions::tcp(manager::jitter());
    let Some(alive) = find_live_manager(backup, own, tls, options).await else {
        return Ok(());
    };
    let problem = format!("the cluster is still running: its manager at {alive} is responding");
    Err(ApiError::conflict(problem).with_help(
        "if the other managers are permanently lost, run `overlay swarm init --force-new-cluster` on that manager to \
         make it the only one; to abandon it instead, stop its agent first",
    ))
}

fn outdated_root_error(problem: String) -> ApiError {
    ApiError::conflict(problem).with_help(
        "use a backup created after the last `overlay swarm ca --rotate`; if there is none, run `overlay swarm leave \
         --force` on every node, restore this backup, and rejoin the nodes",
    )
}

pub(super) fn new_node() -> NodeId {
    NodeId::from_random(rand::random())
}
