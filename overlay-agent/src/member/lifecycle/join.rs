//! `swarm join`: adds this host to a swarm.

use std::{net::IpAddr, time::Duration};

use overlay_api::{
    ApiError,
    types::{SwarmJoin, SwarmJoined},
};
use overlay_cluster::{
    manager::Manager,
    node::{Begin, DockerNode, NodeError, Prepared},
    pki,
};
use overlay_model::{NodeId, Role};
use tokio::time::timeout;

use super::{Lifecycle, resolve};
use crate::member::{addresses, addresses::NodeAddresses, managers::api_error, running::Member};

/// How long `swarm join` waits for a new manager to become a voter. It can still become one later.
const VOTE_TIMEOUT: Duration = Duration::from_secs(10);

impl Lifecycle {
    /// `docker`: it joins for this node of Docker's swarm.
    pub(crate) async fn join(
        &self,
        request: SwarmJoin,
        docker: Option<DockerNode>,
    ) -> Result<SwarmJoined, ApiError> {
        let mut member = self.member.lock().await;
        self.ensure_not_member(member.as_ref())?;
        let token: pki::JoinToken = request
            .token
            .reveal()
            .parse()
            .map_err(|error: pki::TokenError| ApiError::bad_request(error.to_string()))?;
        let remotes = resolve(&request.remote).await?;
        let node_addresses = addresses::select(
            &request.addresses,
            &self.effective_settings(),
            request.gossip_port,
            remotes.first().copied(),
        )?;
        let (mut warnings, setup) = (self.clear_leftovers()?, self.setup());
        let placeholder = (NodeId::from_random(0), Role::Worker);
        let local = self.local(placeholder, node_addresses, remotes, docker);
        let joined = setup.join(&token, local, request.availability).await;
        let Prepared {
            local,
            credentials,
            seen,
        } = joined.map_err(|error| {
            if let NodeError::Join(error) = &error {
                api_error(error)
            } else {
                ApiError::internal(&error)
            }
        })?;
        warnings.extend(seen.and_then(|seen| nat_warning(node_addresses, seen)));
        let (identity, managers) = (credentials.identity(), local.managers.clone());
        let started =
            match Member::start(&self.context, local, credentials.clone(), Begin::Joined).await {
                Ok(started) => started,
                Err(error) => {
                    setup.withdraw(credentials, managers).await;
                    return Err(ApiError::internal(&error));
                }
            };
        let manager = started.access.manager();
        *member = Some(self.start(started));
        drop(member);
        if let Some(manager) = manager
            && timeout(VOTE_TIMEOUT, wait_for_vote(&manager))
                .await
                .is_err()
        {
            let port = node_addresses.control.port();
            warnings.push(format!(
                "this manager is not a voting member yet; check that the other managers can reach its TCP port {port}"
            ));
        }
        Ok(SwarmJoined {
            node_id: identity.node,
            role: identity.role,
            warnings,
        })
    }
}

async fn wait_for_vote(manager: &Manager) {
    let mut applied = manager.consensus().applied();
    while !manager.has_vote() && applied.changed().await.is_ok() {}
}

/// A warning if a manager sees this host at an address other than its data path address.
fn nat_warning(node_addresses: NodeAddresses, seen: IpAddr) -> Option<String> {
    let data_path = node_addresses.data_path;
    (seen.to_canonical() != data_path).then(|| {
        format!(
            "other nodes will send container traffic to {data_path}, but a manager sees this host as {seen}; if \
             there is NAT between them, containers on this node cannot reach other nodes: leave the cluster and rejoin \
             with --advertise-addr {seen}"
        )
    })
}
