//! A membership that belongs to a node of Docker's swarm: it only runs on that node, and can be rebuilt.

use std::{path::PathBuf, time::Duration};

use overlay_api::{ApiError, types::Addresses};
use overlay_cluster::{
    consensus::generation,
    lock::Key,
    node::{
        DockerNode, LocalNode,
        backup::{Backup, Successor, Survivors, kept},
    },
    pki::Credentials,
};
use overlay_docker::files;
use overlay_model::{Availability, ClusterView, NodeId, chain};
use tracing::{info, warn};

use super::{Lifecycle, relocate::configured, restore::new_node};
use crate::member::{
    addresses::{self, NodeAddresses},
    advice, greeting,
    running::MemberError,
};

/// How long a host without a log waits for the workers' backups. They ask for a manager every few seconds.
const WORKER_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a manager at this node's former address may take to answer.
const ORIGINAL_TIMEOUT: Duration = Duration::from_secs(3);

/// What a manager of Docker's swarm rebuilds ours from.
pub(crate) struct Rebuild {
    /// The state in Docker's store.
    pub(crate) copy: Option<Backup>,
    /// Gives the newest state the services that Docker has now. The copy lacks them.
    pub(crate) complete: Box<dyn FnOnce(&mut Backup) + Send>,
    /// Docker's store has granted it to this host.
    pub(crate) generation: u64,
    /// Whether the workers may have a newer state than this host's log.
    pub(crate) is_set_back: bool,
    /// For a host that is no member yet.
    pub(crate) addresses: Addresses,
    pub(crate) docker: DockerNode,
}

pub(crate) enum Rebuilt {
    Done,
    /// Nothing was built, because the state has this generation already. It comes from a clock that was ahead.
    Later(u64),
}

/// The ID of the Docker node to which a membership belongs, and Docker's data directory.
fn docker_node_of(
    local: &LocalNode,
    view: impl FnOnce() -> Option<ClusterView>,
) -> Option<(String, PathBuf)> {
    if let Some(docker) = &local.docker {
        return Some((docker.id.clone(), docker.root.clone()));
    }
    let id = view()?.members.get(&local.node)?.docker_node()?.to_owned();
    Some((id, files::DEFAULT_ROOT.into()))
}

impl Lifecycle {
    /// The ID of the Docker node to which this host's membership belongs, whether that runs or not.
    pub(crate) fn docker_node(&self) -> Option<String> {
        let disk = self.disk();
        let (id, _) = match self.access() {
            Ok(access) => docker_node_of(&access.node.local(), || {
                Some(ClusterView::clone(&access.view.borrow()))
            }),
            Err(_) => docker_node_of(&disk.node().ok()??, || {
                (!disk.is_locked()).then(|| disk.view())?
            }),
        }?;
        Some(id)
    }

    /// A copy of this host's files must not speak in its name.
    pub(super) fn check_docker_node(&self, local: &LocalNode) -> Result<(), MemberError> {
        if self.context.settings.docker.is_for_swarm
            && let Some((id, root)) = docker_node_of(local, || self.disk().view())
            && self.confirmed.lock().as_ref() != Some(&id)
            && files::node_id(&root).as_ref() != Some(&id)
        {
            return Err(MemberError::OtherDockerNode { id });
        }
        Ok(())
    }

    /// A manager that finds itself at another address, or without its own, may be on a copy of the disk, while the original runs on.
    pub(super) async fn check_no_original(
        before: &LocalNode,
        now: &LocalNode,
        credentials: &Credentials,
    ) -> Result<(), MemberError> {
        let original = before.control;
        if before.docker.is_some()
            && before.is_manager
            && (original.ip() != now.control.ip() || !addresses::is_local(now.source()))
            && let Some(client) = greeting::client(credentials.clone())
        {
            let answer = client.health(before.node, original, ORIGINAL_TIMEOUT).await;
            if answer.err().is_none_or(|error| error.refusal().is_some()) {
                return Err(MemberError::Copy { original });
            }
        }
        Ok(())
    }

    /// Docker's API has named this host's node ID. Resumes a membership that has waited for that.
    pub(crate) async fn confirm(&self, id: &str) {
        let before = self.confirmed.lock().replace(id.to_owned());
        // Another failure would close the DNS server's sockets, just before Docker's key arrives.
        let may_resume = self.disk().has_node() && !self.disk().is_locked();
        if before.as_deref() != Some(id) && self.access().is_err() && may_resume {
            self.try_resume().await;
        }
    }

    /// Whether the membership cannot be resumed from this host's files alone.
    pub(crate) fn is_incomplete(&self) -> bool {
        let error = self.resume_error.borrow();
        self.disk().has_node() && error.as_ref().is_some_and(|error| error.is_incomplete)
    }

    /// Unlocks this manager and resumes its membership. False if it has another key.
    pub(crate) async fn unlock_with(&self, key: &Key) -> bool {
        // Resuming hits the same error and reports it with a remedy.
        let fits = self.disk().unlock(key).unwrap_or(true);
        if fits {
            self.try_resume().await;
        }
        fits
    }

    /// Ends the membership without a word to the managers: another host may be the real node.
    pub(crate) async fn abandon(&self) -> Result<(), ApiError> {
        let mut member = self.member.lock().await;
        self.detach_all().await?;
        self.stop(member.take()).await;
        for warning in self.clear()? {
            warn!("{warning}");
        }
        self.resume_error.send_replace(None);
        Ok(())
    }

    /// Makes this host the only manager, with the newest of Docker's copy, its own log, and the workers' backups. A member
    /// keeps its identity and its endpoints.
    pub(crate) async fn rebuild(&self, request: Rebuild) -> Result<Rebuilt, ApiError> {
        let mut member = self.member.lock().await;
        let before = match self.access() {
            Ok(access) => Some(access.node.local()),
            Err(_) => self.disk().node().ok().flatten(),
        };
        let node_addresses = match &before {
            Some(saved) => NodeAddresses::of(saved),
            None => self.first_addresses(&request.addresses, &request.docker)?,
        };
        let mut newest = request.copy;
        let has_log = self.disk().has_log();
        if !has_log && let Some(copy) = newest.take() {
            newest = Some(self.newer_from_workers(copy, node_addresses).await?);
        }
        self.stop(member.take()).await;
        if let Some(own) = before
            .as_ref()
            .and_then(|saved| self.own_backup(saved.node))
        {
            let newer = own.or_newer(newest);
            newest = Some(newer.map_err(|error| ApiError::conflict(chain(&error)))?);
        }
        let Some(mut backup) = newest else {
            self.clear()?;
            return Err(ApiError::conflict(
                "no usable copy of the cluster's state is left",
            ));
        };
        if has_log && request.is_set_back {
            backup = self.newer_from_workers(backup, node_addresses).await?;
        }
        if generation(backup.about.index) >= request.generation {
            return Ok(Rebuilt::Later(generation(backup.about.index)));
        }
        (request.complete)(&mut backup);
        // At another address, this host may be a copy of a node that still runs. The others ignore a node they do not know.
        let node = (backup.members())
            .filter(|member| member.docker_node() == Some(&request.docker.id))
            .find(|member| before.is_none() && member.control == node_addresses.control)
            .map(|member| member.id);
        let before = before.filter(|saved| backup.has_node(saved.node));
        let node = before.as_ref().map(|saved| saved.node).or(node);
        if before.is_none() {
            self.clear_leftovers()?;
        }
        let successor = Successor {
            node: node.unwrap_or_else(new_node),
            host: self.host(node_addresses, Availability::Active),
            listen: node_addresses.listen,
            epoch: before.as_ref().and_then(|saved| saved.epoch),
        };
        let takeover = backup.rebuild(request.generation, successor, self.context.clock.now());
        let mut takeover = takeover.map_err(|error| ApiError::conflict(chain(&error)))?;
        takeover.local.behind = node_addresses.behind;
        takeover.local.configured = Some(configured(&self.swarm));
        let saved = before.as_ref().and_then(|saved| saved.docker.clone());
        takeover.local.docker = saved.or(Some(request.docker));
        let (running, replaced) = self.start_restored(&takeover, before.is_none()).await?;
        *member = Some(running);
        // The new log has all of it.
        if let Some(log) = replaced.filter(|log| overlay_files::remove(log).is_err()) {
            for warning in advice::moved_state(Some(log)) {
                warn!("{warning}");
            }
        }
        info!(generation = request.generation, "rebuilt the cluster");
        Ok(Rebuilt::Done)
    }

    fn own_backup(&self, node: NodeId) -> Option<Backup> {
        if !self.disk().has_log() {
            return None;
        }
        Backup::of_log(self.disk(), node, self.context.clock.now()).unwrap_or_else(|error| {
            warn!(error = chain(&error), "could not read this manager's log");
            None
        })
    }

    /// Docker's copy is as old as the backup from which Docker's swarm may have been restored.
    async fn newer_from_workers(
        &self,
        copy: Backup,
        addresses: NodeAddresses,
    ) -> Result<Backup, ApiError> {
        let own = kept(self.disk()).and_then(|own| copy.clone().or_kept(&own).ok());
        let backup = own.unwrap_or(copy);
        if !backup.has_workers() {
            return Ok(backup);
        }
        let tls = self.successor_tls(&backup, new_node(), addresses.control)?;
        let listener = Self::listen(addresses.listen).await?;
        let clock = self.context.clock.clone();
        let heard = Survivors::newest(backup, listener, tls, clock, WORKER_TIMEOUT).await;
        Ok(heard.newest)
    }
}
