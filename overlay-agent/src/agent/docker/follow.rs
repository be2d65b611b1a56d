//! Tells a swarm that was formed by hand to follow Docker's.

use std::collections::BTreeSet;

use overlay_api::ApiError;
use overlay_cluster::state::Change;
use overlay_docker::engine::Engine;
use overlay_model::{Member, NodeId};

use super::attached::refused;
use crate::{agent::Agent, swarm::Access};

impl Agent {
    /// Links this node to its node in Docker's swarm. It then links all others.
    pub(crate) async fn follow_docker(&self) -> Result<(), ApiError> {
        let access = self.manager()?;
        if self.docker.is_none() || !self.settings.docker.is_for_swarm {
            return Err(ApiError::conflict(
                "the plugin for Docker's swarm is not enabled on this host",
            )
            .with_help("run `overlay-agent enable-plugin` on every host"));
        }
        let own = async {
            Engine::connect(&self.settings.docker.engine)
                .await?
                .local_node()
                .await
        };
        let own = own.await.map_err(|error| refused(&error))?;
        let Some(id) = own.id.filter(|_| own.is_manager) else {
            return Err(
                ApiError::conflict("this host is not a manager of Docker's swarm")
                    .with_help("run this command on a host that is a manager of both swarms"),
            );
        };
        access.link(access.local.node, &id).await
    }
}

impl Access {
    /// Makes a node follow one of Docker's swarm.
    pub(crate) async fn link(&self, node: NodeId, docker_node: &str) -> Result<(), ApiError> {
        let add = [(Member::OF_DOCKER.to_owned(), docker_node.to_owned())].into();
        let remove = BTreeSet::new();
        let change = Change::SetLabels { node, add, remove };
        self.managers.change(change).await.map(drop)
    }
}
