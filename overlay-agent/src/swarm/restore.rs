//! Restores a swarm whose managers are lost: this node becomes its only manager.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use overlay_api::{
    ApiError, refusals,
    types::{Addresses, BackupFile, FormerManager, JoinToken, SwarmRestore, SwarmRestored},
};
use overlay_cluster::{
    client::ClientOptions,
    manager,
    node::{
        Begin, LocalNode, NodeError,
        backup::{
            Backup, Successor, Survivors, Takeover, announce_address, find_live_manager, kept,
        },
    },
    pki::tls::Tls,
    underlay::{Tcp, Underlay as _},
};
use overlay_model::{NodeId, chain};
use tokio::sync::watch;

use super::{
    addresses::{self, NodeAddresses},
    backup::content,
    lifecycle::{Lifecycle, Running},
    member::Member,
};

/// How long workers may take to contact this host. They retry every few seconds.
const WORKER_TIMEOUT: Duration = Duration::from_secs(20);

impl Lifecycle {
    /// Restores the swarm of a backup.
    pub(crate) async fn restore(&self, request: SwarmRestore) -> Result<SwarmRestored, ApiError> {
        let mut member = self.member.lock().await;
        let files: Vec<&[u8]> = request.files.iter().map(BackupFile::reveal).collect();
        let backup = Backup::newest(&files).map_err(|error| ApiError::conflict(chain(&error)))?;
        let before = self.former_node(&backup, member.as_ref())?;
        let backup = match kept(&self.context.disk) {
            // This node's own copy of the managers' backup may be newer.
            Some(own) if before.is_some() => backup.or_kept(&own).map_err(|_other_root| {
                ApiError::conflict("the swarm's root certificate was replaced after this backup, so its nodes would reject the restored manager")
                    .with_help("use a backup from after the last `overlay swarm ca --rotate`")
            })?,
            Some(_) | None => backup,
        };
        let node_addresses = match &before {
            Some(saved) if request.addresses == Addresses::default() => NodeAddresses {
                listen: saved.listen,
                control: saved.control,
                gossip: saved.gossip,
                data_path: saved.data_path,
                behind: saved.behind,
            },
            Some(_) | None => {
                addresses::select(&request.addresses, &self.swarm, request.gossip_port, None)?
            }
        };
        let successor = Successor {
            node: before.as_ref().map_or_else(new_node, |saved| saved.node),
            host: self.host(node_addresses, request.availability),
            listen: node_addresses.listen,
            epoch: before.as_ref().and_then(|saved| saved.epoch),
        };
        let (backup, keeper) = self.newest(backup, &successor).await?;
        let takeover = backup.take_over(successor, self.context.clock.now());
        let mut takeover = takeover.map_err(|error| ApiError::conflict(chain(&error)))?;
        takeover.local.behind = node_addresses.behind;
        if let Some(running) = member.take() {
            self.stop(running).await;
        }
        *member = Some(self.enter_restored(&takeover, before.is_none()).await?);
        self.restored(&backup, takeover, keeper)
    }

    /// This node, if it is a member of the restored swarm: it keeps its identity and its endpoints.
    fn former_node(
        &self,
        backup: &Backup,
        running: Option<&Running>,
    ) -> Result<Option<LocalNode>, ApiError> {
        let disk = &self.context.disk;
        let saved = disk.node().map_err(|error| ApiError::internal(&error))?;
        let Some(saved) = saved else {
            return Ok(None);
        };
        let credentials = disk.certificates().load().ok().flatten();
        let swarm = credentials.map(|credentials| credentials.identity().cluster);
        if swarm != Some(backup.about.swarm) {
            return Err(refusals::already_in_swarm());
        }
        if saved.is_manager && running.is_some() {
            return Err(
                ApiError::conflict("this node is a manager of the swarm, and has all that it knew").with_help(
                    "if the other managers are lost, `overlay swarm init --force-new-cluster` makes it the only one",
                ),
            );
        }
        Ok(Some(saved))
    }

    /// The newest backup: the given one, or a worker's newer one with that worker's name.
    async fn newest(
        &self,
        backup: Backup,
        successor: &Successor,
    ) -> Result<(Backup, Option<String>), ApiError> {
        let clock = self.context.clock.clone();
        let credentials = backup.credentials(successor.node, clock.now());
        let credentials = credentials.map_err(|error| ApiError::internal(&error))?;
        let tls =
            Tls::new(credentials, clock.clone()).map_err(|error| ApiError::internal(&error))?;
        let (_unchanging, tls) = watch::channel(Arc::new(tls));
        let own = successor.host.control;
        // First: it only works as long as this host has not asked for the nodes' Ethernet addresses.
        announce_address(&backup, own.ip());
        refuse_live_swarm(&backup, own, tls.clone()).await?;
        let address = successor.listen;
        let listener = Tcp.listen(address).await;
        let listener = listener
            .map_err(|source| ApiError::internal(&NodeError::Listen { address, source }))?;
        let (newest, keeper) =
            Survivors::newest(backup, listener, tls.clone(), clock, WORKER_TIMEOUT).await;
        if keeper.is_some() {
            // The newer state may have more nodes.
            refuse_live_swarm(&newest, own, tls).await?;
        }
        let keeper = keeper.map(|node| newest.name_of(node));
        Ok((newest, keeper))
    }

    /// Starts the restored node. If that fails, a new node is deleted, and an existing one tries again with its
    /// agent.
    async fn enter_restored(&self, takeover: &Takeover, is_new: bool) -> Result<Running, ApiError> {
        let disk = &self.context.disk;
        let starting = async {
            let written = takeover.write(disk);
            written.map_err(|error| ApiError::internal(&error))?;
            let (local, credentials) = (takeover.local.clone(), takeover.credentials.clone());
            let started = Member::start(&self.context, local, credentials, Begin::Restart).await;
            started.map_err(|error| ApiError::internal(&error))
        };
        match starting.await {
            Ok(started) => Ok(self.start(started)),
            Err(failure) => {
                if is_new && let Err(error) = disk.destroy() {
                    tracing::error!(%error, "remains of the failed attempt");
                }
                Err(failure)
            }
        }
    }

    fn restored(
        &self,
        backup: &Backup,
        takeover: Takeover,
        keeper: Option<String>,
    ) -> Result<SwarmRestored, ApiError> {
        let access = self.access()?;
        let tokens = access.manager().and_then(|manager| manager.join_tokens());
        let tokens = tokens.ok_or_else(refusals::no_leader)?;
        let managers = takeover.summary.managers.into_iter();
        Ok(SwarmRestored {
            node_id: access.local.node,
            worker_token: JoinToken::new(tokens.worker.reveal().to_string()),
            address: access.local.control,
            content: content(backup),
            keeper,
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

/// Fails if a node of the backup answers as a manager. `own` is this host's address.
async fn refuse_live_swarm(
    backup: &Backup,
    own: SocketAddr,
    tls: watch::Receiver<Arc<Tls>>,
) -> Result<(), ApiError> {
    let options = ClientOptions::tcp(manager::jitter());
    let Some(alive) = find_live_manager(backup, own, tls, options).await else {
        return Ok(());
    };
    let problem = format!("the swarm is not lost: its manager at {alive} answers");
    Err(ApiError::conflict(problem).with_help(
        "if the other managers are lost, `overlay swarm init --force-new-cluster` there makes it the only one; \
         if it is to be given up, stop its agent first",
    ))
}

fn new_node() -> NodeId {
    NodeId::from_random(rand::random())
}
