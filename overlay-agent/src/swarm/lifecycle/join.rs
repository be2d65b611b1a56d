//! `swarm join`: makes this host a node of a swarm.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use overlay_api::{
    ApiError, refusals,
    types::{SwarmJoin, SwarmJoined},
};
use overlay_cluster::{
    client::{Client, ClientOptions, Join, join},
    manager::{self, ManagerRequest},
    node::Begin,
    pki::{self, Credentials, SecretKey, tls::Tls},
};
use overlay_model::{ClusterView, RequestId};
use tokio::sync::watch;
use tracing::warn;

use super::{Lifecycle, resolve};
use crate::swarm::{
    addresses::{self, NodeAddresses},
    managers::{ManagersClient, api_error},
};

impl Lifecycle {
    /// Joins a swarm.
    pub(crate) async fn join(&self, request: SwarmJoin) -> Result<SwarmJoined, ApiError> {
        let mut member = self.member.lock().await;
        if member.is_some() || self.context.disk.has_node() {
            return Err(refusals::already_in_swarm());
        }
        let token: pki::JoinToken = request
            .token
            .reveal()
            .parse()
            .map_err(|error: pki::TokenError| ApiError::bad_request(error.to_string()))?;
        let remotes = resolve(&request.remote).await?;
        let node_addresses = addresses::select(
            &request.addresses,
            &self.clear_settings(),
            request.gossip_port,
            remotes.first().copied(),
        )?;
        let key = SecretKey::generate().map_err(|error| ApiError::internal(&error))?;
        let request = Join {
            id: RequestId::from_random(rand::random()),
            token,
            key,
            host: self.host(node_addresses, request.availability),
        };
        let clock = self.context.clock.clone();
        let joined = join(
            request,
            remotes,
            clock,
            ClientOptions::tcp(manager::jitter()),
        )
        .await;
        let joined = joined.map_err(|error| api_error(&error))?;
        let role = joined.credentials.identity().role;
        let local = self.local(&joined.credentials, node_addresses, joined.managers.clone());
        let node_id = local.node;
        let credentials = joined.credentials.clone();
        let warnings = joined
            .seen
            .and_then(|seen| seen_elsewhere(node_addresses, seen));
        match self
            .begin_membership(local, joined.credentials, Begin::Joined)
            .await
        {
            Ok(running) => *member = Some(running),
            Err(error) => {
                self.withdraw_join(credentials, joined.managers).await;
                return Err(error);
            }
        }
        Ok(SwarmJoined {
            node_id,
            role,
            warnings: warnings.into_iter().collect(),
        })
    }

    /// Tells the managers that this node has joined but could not start.
    async fn withdraw_join(&self, credentials: Credentials, managers: Vec<SocketAddr>) {
        let Ok(tls) = Tls::new(credentials, self.context.clock.clone()) else {
            return;
        };
        let (_tls, tls) = watch::channel(Arc::new(tls));
        let client = Client::new(tls, managers, ClientOptions::tcp(manager::jitter()));
        let (_view, view) = watch::channel(Arc::new(ClusterView::default()));
        let leaving = ManagersClient::new(client, view);
        if let Err(error) = leaving.ask(ManagerRequest::Leave { force: true }).await {
            warn!(%error, "the managers have a node now that is none; `overlay node rm --force` takes it out");
        }
    }
}

/// A warning for a host that a manager sees at an address where the others do not look for it.
fn seen_elsewhere(node_addresses: NodeAddresses, seen: IpAddr) -> Option<String> {
    let data_path = node_addresses.data_path;
    (seen.to_canonical() != data_path).then(|| {
        format!(
            "the other nodes send containers' packets to {data_path}, but a manager sees this host at {seen}: if there \
             is address translation between them, containers here reach nobody; then leave, and join with \
             --advertise-addr {seen}"
        )
    })
}
