//! Docker containers.

use std::net::IpAddr;

use hyper::Method;
use overlay_model::{MacAddress, PortSpec, SourceCheck, policy::Rules};
use serde::{Deserialize, Serialize};

use super::EndpointInfo;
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
    /// Additional DNS names in this network.
    #[serde(default)]
    pub aliases: Vec<String>,
    /// Ports published on this node.
    #[serde(default)]
    pub ports: Vec<PortSpec>,
    /// `None`: as the network's option says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_check: Option<SourceCheck>,
    /// Who may connect to it, and to whom it may connect.
    #[serde(default, skip_serializing_if = "Rules::is_empty")]
    pub rules: Rules,
}

impl Call for DockerAttach {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/docker/containers";
    const BODY: Option<&str> = Some("to attach a Docker container");
    type Reply = EndpointInfo;
}
