//! Networks, services and containers' endpoints as they are read in order to be written again. Keys that this release does not know
//! are kept, so these requests use Docker's newest API version.

use std::collections::BTreeMap;

use ipnet::IpNet;
use reqwest::Method;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Map, Value, json};

use super::{ContainerId, Engine, EngineError, escaped, exchange, fetch, replies};

type Labels = BTreeMap<String, String>;

#[derive(Clone, Debug, Default, Eq, PartialEq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct WholeNetwork {
    pub id: String,
    pub scope: String,
    pub ingress: bool,
    pub config_from: Labels,
    #[serde(flatten)]
    pub spec: NetworkSpec,
}

/// What `docker network create` takes.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkSpec {
    pub name: String,
    /// Empty until Docker Swarm has allocated the network.
    pub driver: String,
    #[serde(rename = "IPAM")]
    pub ipam: IpamSpec,
    #[serde(rename = "EnableIPv6")]
    pub has_ipv6: bool,
    pub internal: bool,
    pub attachable: bool,
    pub options: Labels,
    pub labels: Labels,
}

#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IpamSpec {
    pub config: Vec<SubnetSpec>,
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SubnetSpec {
    pub subnet: String,
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

impl NetworkSpec {
    pub fn subnets(&self) -> impl Iterator<Item = IpNet> {
        let config = self.ipam.config.iter();
        config.filter_map(|it| it.subnet.parse().ok())
    }

    /// Replaces the subnets, with their gateways and ranges.
    pub fn set_subnet(&mut self, subnet: IpNet) {
        self.ipam.config = vec![SubnetSpec {
            subnet: subnet.to_string(),
            rest: Map::new(),
        }];
    }
}

#[derive(Clone, Debug, Default, Eq, PartialEq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct WholeService {
    #[serde(rename = "ID")]
    pub id: String,
    pub version: Version,
    pub spec: ServiceSpec,
    /// Empty if the service was never updated.
    pub previous_spec: ServiceSpec,
    pub update_status: UpdateStatus,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Version {
    pub index: u64,
}

/// Docker clears it with each update, and sets it when it begins to replace tasks.
#[derive(Clone, Debug, Default, Eq, PartialEq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UpdateStatus {
    pub state: String,
    pub message: String,
}

impl UpdateStatus {
    pub fn has_failed(&self) -> bool {
        self.state == "paused" || self.state.starts_with("rollback")
    }

    pub fn is_complete(&self) -> bool {
        ["", "completed"].contains(&self.state.as_str())
    }
}

#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceSpec {
    pub name: String,
    pub labels: Labels,
    pub task_template: TaskSpec,
    /// Where clients before Docker 1.13 have put them. [`Engine::whole_services`] moves them.
    #[serde(skip_serializing)]
    networks: Vec<Attachment>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskSpec {
    pub networks: Vec<Attachment>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

/// A service's place on a network.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Attachment {
    /// The network's identifier.
    pub target: String,
    pub aliases: Vec<String>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

impl ServiceSpec {
    pub fn attachment(&self, network: &str) -> Option<&Attachment> {
        let mut all = self.task_template.networks.iter();
        all.find(|it| it.target == network)
    }

    pub fn is_job(&self) -> bool {
        let mode = self.rest.get("Mode").and_then(Value::as_object);
        mode.is_some_and(|it| it.keys().any(|name| name.ends_with("Job")))
    }

    pub fn has_ports(&self) -> bool {
        !self.ports().is_empty()
    }

    /// Whether it has ports in the routing mesh.
    pub fn has_mesh_ports(&self) -> bool {
        self.ports().iter().any(|it| it["PublishMode"] != "host")
    }

    fn ports(&self) -> &[Value] {
        let endpoint = self.rest.get("EndpointSpec");
        let ports = endpoint.and_then(|it| it["Ports"].as_array());
        ports.map_or(&[], Vec::as_slice)
    }

    /// Whether an update starts a task before it stops the former one.
    pub fn starts_first(&self) -> bool {
        let config = self.rest.get("UpdateConfig");
        config.is_some_and(|it| it["Order"] == "start-first")
    }

    /// How many tasks an update replaces at once; 0 stands for all.
    pub fn parallelism(&self) -> u64 {
        let config = self.rest.get("UpdateConfig");
        config.map_or(1, |it| it["Parallelism"].as_u64().unwrap_or(0))
    }

    pub fn image(&self) -> &str {
        self.container("Image").as_str().unwrap_or_default()
    }

    /// The service's labels, and those of its containers.
    pub fn all_labels(&self) -> Labels {
        let mut labels = Labels::deserialize(self.container("Labels")).unwrap_or_default();
        labels.extend(self.labels.clone());
        labels
    }

    fn container(&self, key: &str) -> &Value {
        let spec = self.task_template.rest.get("ContainerSpec");
        spec.map_or(&Value::Null, |it| &it[key])
    }

    fn modernise(&mut self) {
        let former = std::mem::take(&mut self.networks);
        if self.task_template.networks.is_empty() {
            self.task_template.networks = former;
        }
    }
}

/// What `docker network connect` takes, except for addresses.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EndpointSpec {
    pub aliases: Vec<String>,
    links: Vec<String>,
    driver_opts: Labels,
    gw_priority: i64,
}

/// A container's image as it was named, and its endpoints by the names of their networks.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Connections {
    pub image: String,
    /// The network with which it was created, as that was named. Docker connects and starts it only while that exists.
    pub first_network: String,
    pub endpoints: BTreeMap<String, EndpointSpec>,
}

impl Engine {
    /// As [`Self::networks`].
    pub async fn whole_networks(&self) -> Result<Vec<WholeNetwork>, EngineError> {
        self.all("/networks").await
    }

    pub async fn create_whole_network(&self, spec: &NetworkSpec) -> Result<(), EngineError> {
        self.send("/networks/create", json!(spec)).await
    }

    pub async fn whole_services(&self) -> Result<Vec<WholeService>, EngineError> {
        let mut services: Vec<WholeService> = self.all("/services").await?;
        for service in &mut services {
            service.spec.modernise();
            service.previous_spec.modernise();
        }
        Ok(services)
    }

    /// Fails if the service has changed since it was read. It keeps its credentials for the registry.
    pub async fn update_service(
        &self,
        service: &WholeService,
        spec: &ServiceSpec,
    ) -> Result<(), EngineError> {
        let (id, version) = (escaped(&service.id), service.version.index);
        let path = format!("/services/{id}/update?version={version}");
        self.send(&path, json!(spec)).await
    }

    pub async fn connections(&self, id: &ContainerId) -> Result<Connections, EngineError> {
        let path = format!("/containers/{}/json", escaped(id.as_str()));
        let reply: Value = replies::read(exchange(&self.socket, Method::GET, &path, None).await?)?;
        let networks = Option::deserialize(&reply["NetworkSettings"]["Networks"])?;
        Ok(Connections {
            image: String::deserialize(&reply["Config"]["Image"])?,
            first_network: String::deserialize(&reply["HostConfig"]["NetworkMode"])?,
            endpoints: networks.unwrap_or_default(),
        })
    }

    /// The container need not run.
    pub async fn connect_container(
        &self,
        id: &ContainerId,
        network: &str,
        endpoint: &EndpointSpec,
    ) -> Result<(), EngineError> {
        let request = json!({"Container": id.as_str(), "EndpointConfig": endpoint});
        let path = format!("/networks/{}/connect", escaped(network));
        self.send(&path, request).await
    }

    /// The container need not run.
    pub async fn disconnect_container(
        &self,
        id: &ContainerId,
        network: &str,
    ) -> Result<(), EngineError> {
        let path = format!("/networks/{}/disconnect", escaped(network));
        self.send(&path, json!({"Container": id.as_str()})).await
    }

    async fn all<T: DeserializeOwned>(&self, path: &str) -> Result<Vec<T>, EngineError> {
        let reply = fetch(&self.socket, Method::GET, path, None).await?;
        let items = replies::items(&reply)?.map(|item| item.and_then(replies::read));
        Ok(items.collect::<Result<_, _>>()?)
    }

    async fn send(&self, path: &str, body: Value) -> Result<(), EngineError> {
        let reply = exchange(&self.socket, Method::POST, path, Some(body)).await;
        reply.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_is_written_as_it_was_read() {
        let written = json!({
            "Name": "web",
            "Labels": {"tier": "front"},
            "Mode": {"Global": {}},
            "Unknown": [1],
            "TaskTemplate": {
                "ContainerSpec": {"Image": "nginx", "StopGracePeriod": 9_007_199_254_740_993_u64},
                "Networks": [{"Target": "n", "Aliases": ["www"], "DriverOpts": {"a": "b"}}],
            },
        });

        let spec: ServiceSpec = replies::read(written.clone()).unwrap();

        assert_eq!(json!(spec), written);
        assert!(!spec.is_job() && !spec.has_ports() && !spec.starts_first());
    }

    #[test]
    fn the_networks_of_an_old_client_move_to_the_task() {
        let mut spec: ServiceSpec = replies::read(json!({"Networks": [{"Target": "n"}]})).unwrap();

        spec.modernise();

        assert!(spec.attachment("n").is_some() && json!(spec).get("Networks").is_none());
    }
}
