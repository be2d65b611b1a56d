//! The agent's configuration file for a static cluster, which differs between hosts only in the node's name.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use serde::Serialize;

use crate::Machine;

/// The encapsulation of packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Encap {
    /// The BPF program.
    Native,
    /// The kernel's collect-metadata vxlan device.
    Device,
    /// The agent chooses.
    Auto,
}

/// How the agent attaches its programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Attach {
    /// TCX links (Linux 6.6).
    Tcx,
    /// Filters of a clsact queueing discipline.
    Clsact,
}

/// The kind of containers' interfaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Interfaces {
    /// veth pairs.
    Veth,
    /// netkit pairs (Linux 6.12).
    Netkit,
    /// netkit pairs where the kernel has them.
    Auto,
}

/// Sizes of the agent's maps, in entries.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Limits {
    pub endpoints: u32,
    pub routes: u32,
    pub blocks: u32,
    pub peers: u32,
    pub networks: u32,
    pub flows: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            endpoints: 16384,
            routes: 65536,
            blocks: 16384,
            peers: 4096,
            networks: 4096,
            flows: 262_144,
        }
    }
}

/// A network of the cluster.
#[derive(Clone, Debug, Serialize)]
pub struct Network {
    name: String,
    vni: u32,
    subnets: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    gateway: Vec<IpAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mtu: Option<u32>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    internal: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    encrypted: bool,
}

impl Network {
    /// A network with default gateway and MTU.
    pub fn new(name: &str, vni: u32, subnets: &[&str]) -> Self {
        let subnets = subnets.iter().map(|&subnet| subnet.to_owned()).collect();
        Self {
            name: name.to_owned(),
            vni,
            subnets,
            gateway: Vec::new(),
            mtu: None,
            internal: false,
            encrypted: false,
        }
    }

    /// Makes it an internal network.
    #[must_use]
    pub fn internal(self) -> Self {
        Self {
            internal: true,
            ..self
        }
    }

    /// Encrypts its traffic between nodes, with keys that the test adds: see [`StaticConfig::external_keys`].
    #[must_use]
    pub fn encrypted(self) -> Self {
        Self {
            encrypted: true,
            ..self
        }
    }

    /// Sets the inner MTU, in bytes.
    #[must_use]
    pub fn mtu(self, mtu: u32) -> Self {
        Self {
            mtu: Some(mtu),
            ..self
        }
    }

    /// Sets the gateway addresses, one for each subnet.
    #[must_use]
    pub fn gateway(self, gateway: &[IpAddr]) -> Self {
        Self {
            gateway: gateway.to_vec(),
            ..self
        }
    }
}

/// A single address of a node outside its blocks.
#[derive(Clone, Debug, Serialize)]
pub struct ExactEndpoint {
    /// Name of the network.
    pub network: String,
    /// The address.
    pub address: IpAddr,
    /// Its MAC, if that is not derived from the address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mac: Option<String>,
}

/// A node of the cluster.
#[derive(Clone, Debug, Serialize)]
pub struct Node {
    name: String,
    address: IpAddr,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    blocks: BTreeMap<String, Vec<String>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    endpoints: Vec<ExactEndpoint>,
    #[serde(skip_serializing_if = "Option::is_none")]
    endpoints_from: Option<PathBuf>,
}

impl Node {
    /// A node at `address` without address blocks.
    pub fn new(name: &str, address: IpAddr) -> Self {
        Self {
            name: name.to_owned(),
            address,
            blocks: BTreeMap::new(),
            endpoints: Vec::new(),
            endpoints_from: None,
        }
    }

    /// The node that runs on `machine`.
    pub fn on(machine: &Machine) -> Self {
        Self::new(&machine.name, machine.address())
    }

    /// Adds address blocks for its endpoints on `network`.
    #[must_use]
    pub fn blocks(mut self, network: &str, blocks: &[&str]) -> Self {
        let blocks = blocks.iter().map(|&block| block.to_owned());
        self.blocks
            .entry(network.to_owned())
            .or_default()
            .extend(blocks);
        self
    }

    /// Adds a single address, which has priority over any block.
    #[must_use]
    pub fn endpoint(mut self, network: &str, address: IpAddr, mac: Option<&str>) -> Self {
        let network = network.to_owned();
        self.endpoints.push(ExactEndpoint {
            network,
            address,
            mac: mac.map(str::to_owned),
        });
        self
    }

    /// Reads more single addresses from a file of lines `NETWORK ADDRESS [MAC]`.
    #[must_use]
    pub fn endpoints_from(self, file: &Path) -> Self {
        Self {
            endpoints_from: Some(file.to_owned()),
            ..self
        }
    }
}

/// The whole file.
#[derive(Clone, Debug, Serialize)]
pub struct StaticConfig {
    node: String,
    datapath: Datapath,
    #[serde(skip_serializing_if = "Option::is_none")]
    audit_interval: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    events: Option<Events>,
    #[serde(skip_serializing_if = "Option::is_none")]
    services: Option<Services>,
    #[serde(skip_serializing_if = "Option::is_none")]
    outside: Option<Outside>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encryption: Option<Encryption>,
    #[serde(skip_serializing_if = "Option::is_none")]
    dns: Option<Dns>,
    cluster: Cluster,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct Datapath {
    encap: Encap,
    #[serde(skip_serializing_if = "Option::is_none")]
    attach: Option<Attach>,
    #[serde(skip_serializing_if = "Option::is_none")]
    interfaces: Option<Interfaces>,
    port: u16,
    limits: Limits,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct Events {
    sample: u32,
}

#[derive(Clone, Debug, Serialize)]
struct Outside {
    enabled: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    transit_pools: Option<Vec<String>>,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct Encryption {
    keys: &'static str,
}

#[derive(Clone, Debug, Serialize)]
struct Dns {
    enabled: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    upstream: Vec<SocketAddr>,
}

#[derive(Clone, Debug, Default, Serialize)]
struct Services {
    #[serde(skip_serializing_if = "Option::is_none")]
    socket_lb: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    xdp: Option<&'static str>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    timeouts: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Serialize)]
struct Cluster {
    mode: &'static str,
    nodes: Vec<Node>,
    networks: Vec<Network>,
}

impl StaticConfig {
    /// A cluster of `nodes` with `networks`, port 4789, automatic encapsulation and default limits.
    pub fn new(nodes: Vec<Node>, networks: Vec<Network>) -> Self {
        Self {
            node: String::new(),
            datapath: Datapath {
                encap: Encap::Auto,
                attach: None,
                interfaces: None,
                port: 4789,
                limits: Limits::default(),
            },
            audit_interval: None,
            events: None,
            services: None,
            outside: None,
            encryption: None,
            dns: None,
            cluster: Cluster {
                mode: "static",
                nodes,
                networks,
            },
        }
    }

    /// Sets the networks.
    #[must_use]
    pub fn networks(mut self, networks: Vec<Network>) -> Self {
        self.cluster.networks = networks;
        self
    }

    /// Sets the encapsulation.
    #[must_use]
    pub fn encap(mut self, encap: Encap) -> Self {
        self.datapath.encap = encap;
        self
    }

    /// Sets how programs are attached; the agent chooses otherwise.
    #[must_use]
    pub fn attach(mut self, attach: Attach) -> Self {
        self.datapath.attach = Some(attach);
        self
    }

    /// Sets the kind of interfaces for new endpoints; the agent chooses otherwise.
    #[must_use]
    pub fn interfaces(mut self, interfaces: Interfaces) -> Self {
        self.datapath.interfaces = Some(interfaces);
        self
    }

    /// Sets the VXLAN UDP port.
    #[must_use]
    pub fn port(mut self, port: u16) -> Self {
        self.datapath.port = port;
        self
    }

    /// Sets the sizes of the maps.
    #[must_use]
    pub fn limits(mut self, limits: Limits) -> Self {
        self.datapath.limits = limits;
        self
    }

    /// Sets the audit interval, written like `1s`.
    #[must_use]
    pub fn audit_interval(self, interval: &str) -> Self {
        Self {
            audit_interval: Some(interval.to_owned()),
            ..self
        }
    }

    /// Sets the timeouts of idle flows for some protocols, written like `1s`.
    #[must_use]
    pub fn timeouts(self, timeouts: &[(&str, &str)]) -> Self {
        let timeouts = timeouts
            .iter()
            .map(|(protocol, time)| ((*protocol).to_owned(), (*time).to_owned()));
        let timeouts = timeouts.collect();
        Self {
            services: Some(Services {
                timeouts,
                ..self.services.unwrap_or_default()
            }),
            ..self
        }
    }

    /// Disables external access.
    #[must_use]
    pub fn without_outside(self) -> Self {
        Self {
            outside: Some(Outside {
                enabled: false,
                transit_pools: None,
            }),
            ..self
        }
    }

    /// Sets the ranges of transit addresses.
    #[must_use]
    pub fn transit_pools(self, pools: &[&str]) -> Self {
        let pools = pools.iter().map(|&pool| pool.to_owned()).collect();
        Self {
            outside: Some(Outside {
                enabled: true,
                transit_pools: Some(pools),
            }),
            ..self
        }
    }

    /// Leaves the xfrm states and policies of encrypted networks to the test.
    #[must_use]
    pub fn external_keys(self) -> Self {
        Self {
            encryption: Some(Encryption { keys: "external" }),
            ..self
        }
    }

    /// Disables the DNS server.
    #[must_use]
    pub fn without_dns(self) -> Self {
        Self {
            dns: Some(Dns {
                enabled: false,
                upstream: Vec::new(),
            }),
            ..self
        }
    }

    /// Sets the resolver for names outside the cluster.
    #[must_use]
    pub fn upstream(self, resolver: SocketAddr) -> Self {
        Self {
            dns: Some(Dns {
                enabled: true,
                upstream: vec![resolver],
            }),
            ..self
        }
    }

    /// Reports one of `sample` drops for the same reason as an event.
    #[must_use]
    pub fn event_sample(self, sample: u32) -> Self {
        Self {
            events: Some(Events { sample }),
            ..self
        }
    }

    /// Switches balancing by sockets on or off.
    #[must_use]
    pub fn socket_lb(self, socket_lb: bool) -> Self {
        Self {
            services: Some(Services {
                socket_lb: Some(socket_lb),
                ..self.services.unwrap_or_default()
            }),
            ..self
        }
    }

    /// Sets whether XDP handles published ports in the driver of the underlay device: `auto`, `on` or `off`.
    #[must_use]
    pub fn xdp(self, xdp: &'static str) -> Self {
        Self {
            services: Some(Services {
                xdp: Some(xdp),
                ..self.services.unwrap_or_default()
            }),
            ..self
        }
    }

    /// The YAML text for the node `name`.
    pub fn yaml_for(&self, name: &str) -> Result<String> {
        let own = Self {
            node: name.to_owned(),
            ..self.clone()
        };
        serde_yaml::to_string(&own)
            .with_context(|| format!("writing the configuration of node {name}"))
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn yaml_has_the_keys_of_the_agent_and_leaves_out_the_unset() {
        let node = Node::new("a", Ipv4Addr::new(192, 0, 2, 1).into())
            .blocks("blue", &["10.1.0.0/26", "fd00:1::/120"]);
        let config = StaticConfig::new(
            vec![node],
            vec![Network::new("blue", 4096, &["10.1.0.0/24"])],
        );

        let yaml = config
            .encap(Encap::Native)
            .yaml_for("a")
            .expect("serializable");

        let expected = "\
node: a
datapath:
  encap: native
  port: 4789
  limits:
    endpoints: 16384
    routes: 65536
    blocks: 16384
    peers: 4096
    networks: 4096
    flows: 262144
cluster:
  mode: static
  nodes:
  - name: a
    address: 192.0.2.1
    blocks:
      blue:
      - 10.1.0.0/26
      - fd00:1::/120
  networks:
  - name: blue
    vni: 4096
    subnets:
    - 10.1.0.0/24
";
        assert_eq!(yaml, expected);
    }
}
