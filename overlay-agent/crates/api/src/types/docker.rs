//! Docker containers.

use std::net::IpAddr;

use overlay_model::MacAddress;
use reqwest::Method;
use serde::{Deserialize, Serialize};

use super::{EndpointInfo, EndpointOptions};
use crate::Call;

/// Attaches a running Docker container to another network, and again whenever it starts, until it is detached or
/// removed.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DockerAttach {
    /// The container's name or identifier.
    pub container: String,
    /// Name or identifier of the network.
    pub network: String,
    /// Requested addresses, at most one per family.
    #[serde(default)]
    pub addresses: Vec<IpAddr>,
    /// `None`: derived from the IP address.
    #[serde(default)]
    pub mac: Option<MacAddress>,
    /// Name or identifier of the service of which it is a task; the service is on the network.
    #[serde(default)]
    pub service: Option<String>,
    #[serde(flatten)]
    pub options: EndpointOptions,
}

impl Call for DockerAttach {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/docker/containers";
    const BODY: Option<&str> = Some("to attach a Docker container");
    type Reply = EndpointInfo;
}
