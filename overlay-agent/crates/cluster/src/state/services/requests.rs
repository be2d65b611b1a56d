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
    /// Its name.
    pub name: String,
    /// `--network`; none: the ingress network.
    pub networks: Vec<NetworkId>,
    /// `--endpoint-mode`.
    pub mode: EndpointMode,
    /// `--publish`.
    pub ports: Vec<PortSpec>,
    /// `--drain`, seconds.
    pub drain_s: u32,
    /// `--health-…`.
    pub health: Option<HealthCheck>,
    /// `--label`.
    pub labels: BTreeMap<String, String>,
    /// `--opt`.
    pub options: BTreeMap<String, String>,
}

/// `service update`; fields that are left out do not change.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct ServiceEdit {
    /// `--network-add`.
    pub add_networks: Vec<NetworkId>,
    /// `--network-rm`; a service without one is on the ingress network.
    pub remove_networks: Vec<NetworkId>,
    /// `--publish-add`.
    pub add_ports: Vec<PortSpec>,
    /// `--publish-rm`.
    pub remove_ports: Vec<PortPattern>,
    /// `--label-add`.
    pub add_labels: BTreeMap<String, String>,
    /// `--label-rm`.
    pub remove_labels: BTreeSet<String>,
    /// `--endpoint-mode`.
    pub mode: Option<EndpointMode>,
    /// `--health-…`, `--no-healthcheck`.
    pub health: HealthEdit,
    /// `--drain`, seconds.
    pub drain_s: Option<u32>,
    /// `--opt`: new ones, or old ones with other values.
    pub options: BTreeMap<String, String>,
}

/// A change of the health check.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub enum HealthEdit {
    /// Do not change it.
    #[default]
    Keep,
    /// Remove it.
    Remove,
    /// Replace it by this one.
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
    /// The protocol.
    pub protocol: Protocol,
    /// The publish mode.
    pub mode: PublishMode,
    /// The published port, if given.
    pub published: Option<u16>,
    /// The host's address, if given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
}
