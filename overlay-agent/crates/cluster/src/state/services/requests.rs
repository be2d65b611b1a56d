//! Requests to create and change services.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use overlay_model::{
    EndpointMode, HealthCheck, NetworkId, PortSpec, Protocol, PublishMode, ServiceId,
};
use serde::{Deserialize, Serialize};

/// `service create`.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct CreateService {
    /// 128 random bits as an identifier.
    pub id: ServiceId,
    pub name: String,
    /// `--network`; none: the ingress network.
    pub networks: Vec<NetworkId>,
    pub mode: EndpointMode,
    /// `--publish`.
    pub ports: Vec<PortSpec>,
    /// `--drain`, seconds.
    pub drain_s: u32,
    /// `--health-…`.
    pub health: Option<HealthCheck>,
    pub labels: BTreeMap<String, String>,
    /// `--opt`.
    pub options: BTreeMap<String, String>,
}

/// `service update`; fields that are left out do not change.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct ServiceEdit {
    pub add_networks: Vec<NetworkId>,
    /// `--network-rm`; a service without one is on the ingress network.
    pub remove_networks: Vec<NetworkId>,
    /// `--publish-add`.
    pub add_ports: Vec<PortSpec>,
    /// `--publish-rm`.
    pub remove_ports: Vec<PortPattern>,
    pub add_labels: BTreeMap<String, String>,
    pub remove_labels: BTreeSet<String>,
    pub mode: Option<EndpointMode>,
    /// `--health-…`, `--no-healthcheck`.
    pub health: HealthEdit,
    /// `--drain`, seconds.
    pub drain_s: Option<u32>,
    /// `--opt`: new ones, or old ones with other values.
    pub options: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub enum HealthEdit {
    #[default]
    Keep,
    Remove,
    Set(HealthCheck),
}

/// Selects published ports to remove: as in Docker by the target port, the protocol and the mode.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct PortPattern {
    /// The target port; of a range the first one.
    pub target: u16,
    /// How many target ports follow it.
    #[serde(default)]
    pub following: u16,
    pub protocol: Protocol,
    pub mode: PublishMode,
    pub published: Option<u16>,
    /// The host's address, if given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
}
