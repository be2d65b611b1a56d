//! The agent's configuration: parses the YAML file, checks it and returns typed settings.
//!
//! Only [`Settings::load`] and [`Settings::check`] access the file system; nothing here accesses the kernel.

mod datapath;
mod dns;
mod docker;
mod dotted;
mod duration;
mod encryption;
mod endpoint;
mod entries;
mod error;
mod load;
mod locate;
mod metrics;
mod name;
mod nesting;
mod network;
mod node;
mod outside;
mod problem;
mod services;
mod swarm;
#[cfg(test)]
mod tests;
mod text;
mod typed;

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

pub use dns::DnsSettings;
pub use docker::DockerSettings;
pub use duration::parse as parse_duration;
pub use encryption::{EncryptionSettings, Keys};
pub use error::SettingsError;
pub use name::check_name;
pub use outside::OutsideSettings;
use overlay_model::{
    Attach, Desired, Encap, Exact, FlowTimeouts, Interfaces, Limits, OverlayAddress, Xdp,
};
pub use problem::Problem;
pub use swarm::SwarmSettings;

pub const DEFAULT_FILE: &str = "/etc/overlay/agent.yaml";

/// A valid configuration: everything that can be checked in the file alone has been checked.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Settings {
    pub node: String,
    pub cluster: Cluster,
    pub encap: Encap,
    /// The requested way to attach programs.
    pub attach: Attach,
    /// The kind of interfaces for new endpoints.
    pub interfaces: Interfaces,
    /// UDP port of VXLAN. In a swarm the managers' setting is used instead.
    pub port: u16,
    /// TCP port of lanes: that of the gossip, once this node is in a swarm. No key sets it.
    pub lane_port: u16,
    /// The underlay address that other nodes see, if this node has joined a swarm from behind NAT. No key sets it.
    pub translated_address: Option<IpAddr>,
    /// Size of each map, in entries.
    pub limits: Limits,
    /// One of this many drops for the same reason is reported as an event; 0: none.
    pub event_sample: u32,
    pub services: Services,
    /// Time between audits.
    pub audit_interval: Duration,
    pub outside: OutsideSettings,
    pub encryption: EncryptionSettings,
    pub dns: DnsSettings,
    pub docker: DockerSettings,
    /// Where the agent serves metrics for Prometheus; `None`: nowhere.
    pub metrics: Option<SocketAddr>,
    /// The configuration file, which need not exist.
    pub file: PathBuf,
    /// Directory for state that must survive a reboot; absolute.
    pub data_dir: PathBuf,
    /// Directory for the socket and the pinned eBPF objects; absolute.
    pub run_dir: PathBuf,
}

impl Settings {
    /// The address by which other nodes know this one, whose own underlay address is `own`.
    pub fn advertised(&self, own: IpAddr) -> IpAddr {
        self.translated_address.unwrap_or(own)
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "they are keys of the file")]
pub struct Services {
    /// Whether to run the socket programs, if the kernel supports them.
    pub socket_lb: bool,
    /// Whether they also balance containers' connections to virtual IPs.
    pub container_sockets: bool,
    /// Whether to balance packets that were not balanced at a socket.
    pub packet_lb: bool,
    /// Whether clients of published ports skip the host's netfilter.
    pub skip_firewall: bool,
    /// Whether to handle published ports in the driver of the underlay device.
    pub xdp: Xdp,
    /// Timeouts of idle flows.
    pub timeouts: FlowTimeouts,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Cluster {
    /// The file describes all of them.
    Static(StaticCluster),
    /// The managers send them, once this node is part of a swarm.
    Swarm(SwarmSettings),
}

/// A cluster without managers, which never changes while the agent runs.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct StaticCluster {
    /// Nodes with their blocks, and networks.
    pub desired: Desired,
    /// Single addresses of endpoints, outside their node's blocks or with another Ethernet address. Copies of the
    /// settings share them: a million take 50 MB.
    pub exact: Arc<BTreeMap<OverlayAddress, Exact>>,
}
