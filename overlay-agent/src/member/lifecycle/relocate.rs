//! Changes this node's addresses, on request or because its configuration or the host's addresses have changed. The
//! member restarts with the new addresses, keeps its endpoints, and reports the change to the managers.

use overlay_api::{
    ApiError,
    types::{Addresses, SwarmRelocate, SwarmRelocated},
};
use overlay_cluster::node::{Begin, Configured, LocalNode};
use overlay_config::SwarmSettings;
use overlay_model::chain;
use tokio::sync::MutexGuard;
use tracing::{error, info, warn};

use super::{Lifecycle, Running, docker_defaults::keep_avoiding, resolve};
use crate::member::{
    addresses::{self, NodeAddresses},
    running::{Member, MemberError},
};

impl Lifecycle {
    /// Changes the addresses of this node and of the managers.
    pub(crate) async fn relocate(
        &self,
        request: SwarmRelocate,
    ) -> Result<SwarmRelocated, ApiError> {
        let mut known = Vec::new();
        for manager in &request.managers {
            known.extend(resolve(manager).await?);
        }
        let mut member = self.member.lock().await;
        let before = match self.access() {
            Ok(access) => access.node.local(),
            Err(unavailable_error) => self.disk().node().ok().flatten().ok_or(unavailable_error)?,
        };
        known.extend(
            before
                .managers
                .iter()
                .filter(|old| !known.contains(old))
                .copied()
                .collect::<Vec<_>>(),
        );
        let port = Some(before.gossip.port());
        let manager = known
            .iter()
            .copied()
            .find(|manager| *manager != before.control);
        let settings = keep_avoiding(&self.swarm, &before);
        let node_addresses = if before.docker.is_none() {
            addresses::select(&request.addresses, &settings, port, manager)?
        } else if request.addresses == Addresses::default() {
            NodeAddresses::of(&before)
        } else {
            return Err(ApiError::conflict("this node takes its addresses from Docker Swarm")
                .with_help("change them there, or set `cluster.advertise` or `cluster.data_path` in agent.yaml and restart the agent"));
        };
        let now = LocalNode {
            managers: known,
            configured: Some(configured(&self.swarm)),
            ..with_addresses(before.clone(), node_addresses)
        };
        if now != before
            && let Err(error) = self.restart(&mut member, &before, now).await
        {
            // The node resumes its membership as it was.
            return Err(ApiError::internal(&error));
        }
        Ok(SwarmRelocated {
            address: node_addresses.control,
            data_path: node_addresses.data_path,
        })
    }

    /// Picks up a new host name, and restarts the member if it must change its addresses.
    pub(super) async fn sync_with_host(&self) {
        let mut member = self.member.lock().await;
        let Ok(access) = self.access() else { return };
        let name = self.context.settings.current_name();
        if let Some(name) = name.filter(|name| *name != access.node.local().hostname) {
            info!(name, "node name changed");
            access.node.rename(name);
        }
        let before = access.node.local();
        drop(access);
        let Some(now) = self.with_moved_address(&before) else {
            return;
        };
        if let Err(error) = self.restart(&mut member, &before, now).await {
            error!(
                error = chain(&error),
                "could not rejoin the cluster from the new address; retrying"
            );
        }
    }

    /// Applies the current host name and configured addresses. If the configuration is unchanged, uses the host's
    /// current address.
    pub(super) fn with_current_settings(&self, saved: LocalNode) -> LocalNode {
        let configured = configured(&self.swarm);
        let before = saved.configured.clone();
        let settings = keep_avoiding(&self.swarm, &saved);
        let local = LocalNode {
            hostname: self.hostname(),
            configured: Some(configured.clone()),
            ..saved
        };
        let is_reconfigured = before.is_some_and(|before| before != configured);
        if let Some(docker) = self.followed(&local) {
            return self.at_dockers_addresses(local, &docker, is_reconfigured);
        }
        if !is_reconfigured && addresses::is_local(local.source()) {
            return local;
        }
        if !is_reconfigured && local.behind.is_some() {
            return moved_behind_nat(&local).unwrap_or(local);
        }
        let port = (!is_reconfigured).then(|| local.gossip.port());
        match addresses::select_again(&settings, port, &local.managers) {
            Ok(Some(node_addresses)) => {
                log_move(&local, node_addresses);
                with_addresses(local, node_addresses)
            }
            Ok(None) => {
                warn!(
                    address = %local.data_path,
                    "the node's address is no longer assigned to this host, and there is no route to a manager yet"
                );
                local
            }
            Err(error) => {
                warn!(
                    %error,
                    address = %local.data_path,
                    "could not select a new node address; keeping the previous one"
                );
                local
            }
        }
    }

    /// The same node with the host's present address, if that is another one and is known.
    fn with_moved_address(&self, before: &LocalNode) -> Option<LocalNode> {
        // A missing address of Docker's may have been taken for that of NAT.
        let may_return = before.docker.is_some() && before.behind.is_some();
        if !may_return && addresses::is_local(before.source()) {
            return None;
        }
        if let Some(docker) = self.followed(before) {
            let now = self.at_dockers_addresses(before.clone(), &docker, false);
            return (now != *before).then_some(now);
        }
        if before.behind.is_some() {
            return moved_behind_nat(before);
        }
        let port = Some(before.gossip.port());
        let settings = keep_avoiding(&self.swarm, before);
        let node_addresses = addresses::select_again(&settings, port, &before.managers).ok()??;
        let now = with_addresses(before.clone(), node_addresses);
        (now != *before).then(|| {
            log_move(before, node_addresses);
            now
        })
    }

    pub(super) async fn restart(
        &self,
        member: &mut MutexGuard<'_, Option<Running>>,
        before: &LocalNode,
        now: LocalNode,
    ) -> Result<(), MemberError> {
        self.stop(member.take()).await;
        let credentials = self.credentials(&now)?;
        Self::check_no_original(before, &now, &credentials).await?;
        let started = Member::start(&self.context, now, credentials, Begin::Restart).await?;
        **member = Some(self.start(started));
        Ok(())
    }
}

/// The node behind NAT with the host's current address; other nodes still see the external one. `None` if it is
/// unchanged or unknown.
pub(super) fn moved_behind_nat(before: &LocalNode) -> Option<LocalNode> {
    let behind = addresses::source_to_managers(&before.managers);
    let has_moved = behind.is_some() && behind != before.behind;
    has_moved.then(|| LocalNode {
        behind,
        ..before.clone()
    })
}

pub(super) fn log_move(before: &LocalNode, now: NodeAddresses) {
    let (before, now) = (before.data_path, now.data_path);
    info!(%before, %now, "node address changed");
}

pub(super) fn configured(settings: &SwarmSettings) -> Configured {
    Configured {
        listen: settings.listen,
        advertise: settings.advertise,
        data_path: settings.data_path,
        gossip_port: settings.gossip_port,
    }
}

pub(super) fn with_addresses(local: LocalNode, node_addresses: NodeAddresses) -> LocalNode {
    LocalNode {
        listen: node_addresses.listen,
        control: node_addresses.control,
        gossip: node_addresses.gossip,
        data_path: node_addresses.data_path,
        behind: node_addresses.behind,
        ..local
    }
}
