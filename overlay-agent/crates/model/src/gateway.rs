//! Whose gateway leads a container of Docker's to the outside, and publishes its own ports.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{MacAddress, PublishedPort};

/// The setting of a host.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[derive(strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum HostGateway {
    /// `docker_gwbridge`, as with Docker's overlay driver.
    Docker,
    /// `ovgw`.
    Overlay,
}

/// The gateway of an endpoint, and why it is not Docker's.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum GatewayChoice {
    /// `docker_gwbridge`.
    Docker,
    /// `ovgw`, by the setting of the host when the container started.
    Overlay,
    /// `ovgw`, because the container is on a network with IPv6.
    OverlayIpv6,
    /// `ovgw`, because `docker_gwbridge` or its subnet was nearly full.
    OverlayOverflow,
    /// `ovgw`, because release 0.6.0 has started the task with one UDP port both in `mode: host` and in the routing mesh.
    OverlaySharedPort,
    /// `ovgw`, because Docker is older than version 28.
    OverlayOldDocker,
    /// `ovgw`, because the container got outside access while it was running with a network policy.
    OverlayRunning,
}

impl GatewayChoice {
    /// Why a host that prefers Docker's gateway has not chosen it, as a clause.
    pub fn exception(self) -> Option<&'static str> {
        Some(match self {
            Self::Docker | Self::Overlay => return None,
            Self::OverlayIpv6 => "it is on a network with IPv6",
            Self::OverlayOverflow => "docker_gwbridge or its subnet was nearly full",
            Self::OverlaySharedPort => {
                "release 0.6.0 has started it with one UDP port both in `mode: host` and in the routing mesh"
            }
            Self::OverlayOldDocker => "Docker is older than version 28",
            Self::OverlayRunning => {
                "it got outside access while it was running with a network policy"
            }
        })
    }
}

/// What Docker has told about a container that joins a network.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Joining {
    pub occasion: Occasion,
    /// The ports that its gateway publishes; 0 stands for a port that is chosen later.
    pub ports: Vec<PublishedPort>,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Occasion {
    #[default]
    Start,
    /// `docker network connect` for a running container.
    Connect,
    /// The agent replaces a lost endpoint. Docker does not know of that, so the container keeps its gateway.
    Repair,
}

/// A container's interface on `docker_gwbridge`.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct BridgePort {
    /// Index of the host end.
    pub ifindex: u32,
    pub addresses: Vec<IpAddr>,
    /// Of the container's end. Release 0.6.0 did not save it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mac: Option<MacAddress>,
}
