//! Requests about Docker's swarm. All but [`Engine::local_node`] fail unless this host is one of its managers, and it has
//! a leader.

use std::collections::BTreeMap;

use serde_json::json;

use super::{
    Engine, EngineConfig, EngineError, EngineNode, EngineService, EngineTask, EngineTokens,
    Listing, LocalNode, escaped, filters, if_found, replies,
};

/// The identifier of an image that cannot exist. Docker asks no registry for an image that is named so.
const NO_IMAGE: &str = "sha256:0000000000000000000000000000000000000000000000000000000000000000";

/// How often Docker restarts the task of an empty service, which takes at least a second each time.
///
/// With such a limit, Docker keeps all ended tasks of a service. Without one, it deletes an old task after each restart, and
/// if that coincides with the removal of the service, the leader's dockerd crashes. Docker 29.1 has the missing check:
/// <https://github.com/moby/moby/blob/docker-v29.1.0/vendor/github.com/moby/swarmkit/v2/manager/orchestrator/service.go>
const RESTARTS: u32 = 180;

/// A config must have content: "overlay", in base64.
const CONFIG_DATA: &str = "b3ZlcmxheQ==";

impl Engine {
    pub async fn local_node(&self) -> Result<LocalNode, EngineError> {
        self.get("/info").await.map(replies::local_node)
    }

    /// `None` if the reply lacks them, as behind a proxy that hides them.
    pub async fn join_tokens(&self) -> Result<Option<EngineTokens>, EngineError> {
        self.get("/swarm").await.map(replies::tokens)
    }

    /// Empty without autolock.
    pub async fn unlock_key(&self) -> Result<String, EngineError> {
        self.get("/swarm/unlockkey").await.map(replies::unlock_key)
    }

    pub async fn nodes(&self) -> Result<Listing<EngineNode>, EngineError> {
        self.list("/nodes", replies::node).await
    }

    pub async fn managers(&self) -> Result<Vec<EngineNode>, EngineError> {
        let path = format!("/nodes?{}", filters(&json!({"role": ["manager"]})));
        Ok(self.list(&path, replies::node).await?.objects)
    }

    pub async fn services(&self) -> Result<Listing<EngineService>, EngineError> {
        self.list("/services?status=true", replies::service).await
    }

    /// Running tasks that Docker's managers are about to stop, of these services or else of all. They are signalled three
    /// seconds later.
    pub async fn ending_tasks(&self, services: &[&str]) -> Result<Vec<EngineTask>, EngineError> {
        let mut wanted = json!({"desired-state": ["shutdown", "remove"]});
        if !services.is_empty() {
            wanted["service"] = json!(services);
        }
        let filters = filters(&wanted);
        let mut tasks = self.tasks(&filters).await?;
        tasks.retain(|task| task.is_running);
        Ok(tasks)
    }

    /// The tasks that are to run, and the containers of `docker run` on the swarm's networks.
    pub async fn wanted_tasks(&self) -> Result<Vec<EngineTask>, EngineError> {
        let wanted =
            json!({"desired-state": ["running"], "runtime": ["", "container", "attachment"]});
        self.tasks(&filters(&wanted)).await
    }

    /// The tasks of a service, with those that have ended.
    pub async fn tasks_of(&self, service: &str) -> Result<Vec<EngineTask>, EngineError> {
        self.tasks(&filters(&json!({"service": [service]}))).await
    }

    async fn tasks(&self, filters: &str) -> Result<Vec<EngineTask>, EngineError> {
        let path = format!("/tasks?{filters}");
        Ok(self.list(&path, replies::task).await?.objects)
    }

    /// Creates a service that runs nothing, but makes one node call the driver of a network, every second for at least
    /// three minutes.
    pub async fn create_empty_service(
        &self,
        name: &str,
        node: &str,
        network: &str,
    ) -> Result<(), EngineError> {
        let request = json!({
            "Name": name,
            "TaskTemplate": {
                "ContainerSpec": {"Image": NO_IMAGE},
                "Placement": {"Constraints": [format!("node.id=={node}")]},
                "RestartPolicy": {"Condition": "any", "Delay": 1_000_000_000, "MaxAttempts": RESTARTS},
                "Networks": [{"Target": network}],
            },
            "EndpointSpec": {"Mode": "dnsrr"},
        });
        self.post("/services/create", Some(request)).await
    }

    pub async fn remove_service(&self, id: &str) -> Result<(), EngineError> {
        self.delete("services", id).await
    }

    pub async fn config(&self, name: &str) -> Result<Option<EngineConfig>, EngineError> {
        let path = format!("/configs/{}", escaped(name));
        Ok(if_found(self.get(&path).await)?.map(replies::config))
    }

    /// Creates a config that has only labels. Fails with the status 409 if one has this name.
    pub async fn create_config(
        &self,
        name: &str,
        labels: &BTreeMap<String, String>,
    ) -> Result<(), EngineError> {
        let request = json!({"Name": name, "Labels": labels, "Data": CONFIG_DATA});
        self.post("/configs/create", Some(request)).await
    }

    pub async fn remove_config(&self, id: &str) -> Result<(), EngineError> {
        self.delete("configs", id).await
    }

    /// Replaces the labels of a config. Fails if it has changed since it was read.
    pub async fn relabel_config(
        &self,
        config: &EngineConfig,
        labels: &BTreeMap<String, String>,
    ) -> Result<(), EngineError> {
        let (id, version) = (escaped(&config.id), config.version);
        let request = json!({"Name": config.name, "Labels": labels});
        let path = format!("/configs/{id}/update?version={version}");
        self.post(&path, Some(request)).await
    }
}
