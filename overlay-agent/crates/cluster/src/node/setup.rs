//! Prepares the files that a node starts from: for a new swarm, for a join, or after a restart.
//!
//! The agent may be killed, or its disk may be full, at any write:
//!
//! | step | order of writes | after an interruption |
//! |---|---|---|
//! | init | certificate, log, view, `node.json` | finished from the view on; undone before |
//! | join | `joining.json`, the request, certificate, `node.json` | the request is repeated, and gives the same node |
//! | restore | certificate, log, view, `node.json` | a node of the swarm finishes from the log on; otherwise as init |

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use futures_util::future::BoxFuture;
use overlay_model::{Availability, RequestId, Role, chain};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tracing::{info, warn};

use super::{Disk, DiskError, LocalNode, NodeError, backup::reissue_credentials, disk::JOINING};
use crate::{
    client::{self, Client, ClientOptions, NewNode},
    manager::{Bootstrap, ManagerReply, ManagerRequest},
    pki::{Clock, Credentials, FileError, JoinToken, SecretKey, tls::Tls},
    server::TypedToken,
    state::{Autolock, Secret},
};

/// Writes and reads the files with which a node starts.
#[derive(Clone, Debug)]
pub struct Setup {
    pub disk: Disk,
    pub clock: Clock,
    pub options: ClientOptions,
}

/// A node that is ready to start.
#[derive(Clone, Debug)]
pub struct Prepared {
    pub local: LocalNode,
    pub credentials: Credentials,
    /// The address at which a manager has just seen it join.
    pub seen: Option<IpAddr>,
}

/// The contents of `joining.json`.
#[derive(Serialize, Deserialize)]
struct Joining {
    id: RequestId,
    token: TypedToken,
    /// PEM.
    key: Secret<String>,
    availability: Availability,
    local: LocalNode,
}

impl Setup {
    /// Saves what the first node of a swarm needs before its start. The disk must be [clear](Disk::clear).
    pub fn init(&self, bootstrap: &Bootstrap) -> Result<(), NodeError> {
        let key = bootstrap.unlock_key.clone();
        self.disk.set_lock(&Autolock { key, index: 0 })?;
        Ok(self.disk.certificates().save(&bootstrap.credentials)?)
    }

    /// Joins through the managers of `local`, whose identifier and role the managers replace. The disk must be
    /// [clear](Disk::clear). After an error this host is no node.
    pub fn join(
        &self,
        token: &JoinToken,
        local: LocalNode,
        availability: Availability,
    ) -> BoxFuture<'_, Result<Prepared, NodeError>> {
        let token = token.into();
        Box::pin(async move {
            let joining = Joining {
                id: RequestId::from_random(rand::random()),
                token,
                key: Secret::new(SecretKey::generate()?.to_pem().to_string()),
                availability,
                local,
            };
            self.disk.save_formatted(JOINING, &joining)?;
            let new = self.ask(&joining).await.inspect_err(|_| self.undo())?;
            let saved = self.save(joining.local, &new);
            if saved.is_err() {
                self.withdraw(new.credentials, new.managers).await;
            }
            saved
        })
    }

    /// Deletes the files of an init or a join that has failed.
    pub fn undo(&self) {
        if let Err(error) = self.disk.destroy() {
            warn!(
                error = chain(&error),
                "could not clean up after the failed init or join"
            );
        }
    }

    /// Undoes a join that the managers have accepted. If its files cannot be deleted, the node stays, and starts later.
    pub fn withdraw(
        &self,
        credentials: Credentials,
        managers: Vec<SocketAddr>,
    ) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.undo();
            let tls = Tls::new(credentials, self.clock.clone()).ok();
            let Some(tls) = tls.filter(|_| !self.disk.has_node()) else {
                return;
            };
            let (_tls, tls) = watch::channel(Arc::new(tls));
            let client = Client::new(tls, managers, self.options.clone());
            let (id, leave) = (
                RequestId::from_random(rand::random()),
                ManagerRequest::Leave { force: true },
            );
            if let Err(error) = client.request::<_, ManagerReply>(id, &leave).await {
                warn!(
                    error = chain(&error),
                    "the managers still list this host; remove it with `overlay node rm --force`"
                );
            }
        })
    }

    /// The node that an earlier agent has left, if there is one. Finishes an interrupted join, and repairs what other
    /// files allow. Otherwise it writes nothing.
    pub fn resume(&self) -> BoxFuture<'_, Result<Option<Prepared>, NodeError>> {
        Box::pin(async move {
            if let Err(error) = self.disk.sweep() {
                warn!(
                    error = chain(&error),
                    "could not remove the files of a previous cluster membership"
                );
            }
            if !self.disk.has_node() {
                return Ok(None);
            }
            if self.disk.is_locked() {
                self.disk.lock_index()?;
                return Err(NodeError::Locked);
            }
            let local = match self.disk.node() {
                Ok(Some(local)) => {
                    self.forget_join();
                    local
                }
                Ok(None) => match self.disk.load(JOINING)? {
                    Some(joining) => return self.join_again(joining).await,
                    None => self.rebuild()?,
                },
                Err(error @ DiskError::Damaged { .. }) => self.rebuild().or(Err(error))?,
                Err(error) => return Err(error.into()),
            };
            let credentials = self.credentials(&local)?;
            Ok(Some(Prepared {
                local,
                credentials,
                seen: None,
            }))
        })
    }

    /// This node's certificate. A manager that has lost it issues itself a new one.
    pub fn credentials(&self, local: &LocalNode) -> Result<Credentials, NodeError> {
        if self.disk.is_locked() {
            return Err(NodeError::Locked);
        }
        let lost = match self.disk.certificates().load() {
            Ok(Some(credentials)) => return Ok(credentials),
            Ok(None) => NodeError::NoCertificate,
            Err(error @ (FileError::Contents { .. } | FileError::Encrypted { .. })) => error.into(),
            Err(error) => return Err(error.into()),
        };
        if !self.disk.has_log() {
            return Err(lost);
        }
        let made = reissue_credentials(&self.disk, local.node, self.clock.now())
            .map_err(|error| NodeError::Reissue(error.into()))?;
        warn!(
            error = chain(&lost),
            "this manager reissued its own certificate"
        );
        if let Err(error) = self.disk.certificates().save(&made) {
            warn!(
                error = chain(&error),
                "could not save the reissued certificate; it will be issued again at the next start"
            );
        }
        Ok(made)
    }

    async fn ask(&self, joining: &Joining) -> Result<NewNode, NodeError> {
        let request = client::Join {
            id: joining.id,
            token: joining.token.parse()?,
            key: SecretKey::from_pem(joining.key.expose())?,
            host: joining.local.host(joining.availability),
        };
        let managers = joining.local.managers.clone();
        client::join(request, managers, self.clock.clone(), self.options.clone())
            .await
            .map_err(|error| NodeError::Join(error.into()))
    }

    fn save(&self, local: LocalNode, new: &NewNode) -> Result<Prepared, NodeError> {
        let identity = new.credentials.identity();
        let local = LocalNode {
            node: identity.node,
            is_manager: identity.role == Role::Manager,
            managers: new.managers.clone(),
            ..local
        };
        self.disk
            .set_lock(&new.autolock.clone().unwrap_or_default())?;
        self.disk.certificates().save(&new.credentials)?;
        self.disk.save_node(&local)?;
        self.forget_join();
        Ok(Prepared {
            local,
            credentials: new.credentials.clone(),
            seen: Some(new.seen),
        })
    }

    async fn join_again(&self, joining: Joining) -> Result<Option<Prepared>, NodeError> {
        info!("resuming an interrupted `overlay swarm join`");
        match self.ask(&joining).await {
            Ok(new) => self.save(joining.local, &new).map(Some),
            Err(NodeError::Join(error)) if !error.is_final() => Err(NodeError::Join(error)),
            Err(error) => {
                warn!(
                    error = chain(&error),
                    "could not complete the interrupted join; run `overlay swarm join` again"
                );
                self.disk.destroy()?;
                Ok(None)
            }
        }
    }

    fn forget_join(&self) {
        if let Err(error) = self.disk.remove(JOINING) {
            warn!(
                error = chain(&error),
                "could not remove the join token from disk; will retry at the next start"
            );
        }
    }

    /// What `node.json` said, from the certificate and the view. The node saves it when it runs.
    fn rebuild(&self) -> Result<LocalNode, NodeError> {
        let credentials = self
            .disk
            .certificates()
            .load()?
            .ok_or(NodeError::NoIdentity)?;
        let view = self.disk.view().ok_or(NodeError::NoIdentity)?;
        let own = view
            .members
            .get(&credentials.identity().node)
            .ok_or(NodeError::NoIdentity)?;
        warn!(
            "node.json is missing or damaged; rebuilt it from the certificate and the saved cluster state"
        );
        Ok(LocalNode {
            node: own.id,
            hostname: own.hostname.clone(),
            // The user may have chosen not to listen on all addresses.
            listen: own.control,
            control: own.control,
            gossip: own.gossip,
            data_path: own.data_path,
            behind: None,
            managers: super::managers(&view),
            is_manager: self.disk.has_log(),
            epoch: None,
            configured: None,
            docker: None,
        })
    }
}
