//! Builds the agent's configuration file for a static cluster. Hosts differ only in the key `node`.

use std::{
    net::{IpAddr, SocketAddr},
    path::Path,
};

use anyhow::{Context, Result};
use serde::Serialize;
use serde_json::{Value, json};

use crate::Machine;

/// The values of `datapath.encap`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Encap {
    Native,
    Device,
    Auto,
}

/// The values of `datapath.attach`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Attach {
    Tcx,
    Clsact,
}

/// The values of `datapath.interfaces`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Interfaces {
    Veth,
    Netkit,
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

/// An entry of `cluster.networks`.
#[derive(Clone, Debug, Serialize)]
pub struct Network(Value);

impl Network {
    pub fn new(name: &str, vni: u32, subnets: &[&str]) -> Self {
        let network = Self(json!({ "name": name, "vni": vni, "subnets": subnets }));
        if crate::lanes::is_everywhere() {
            network.direct_routing()
        } else {
            network
        }
    }

    #[must_use]
    pub fn direct_routing(self) -> Self {
        Self(set(self.0, "direct_routing", true))
    }

    #[must_use]
    pub fn internal(self) -> Self {
        Self(set(self.0, "internal", true))
    }

    /// The test must add the keys: see [`StaticConfig::external_keys`].
    #[must_use]
    pub fn encrypted(mut self) -> Self {
        if let Some(keys) = self.0.as_object_mut() {
            keys.remove("direct_routing");
        }
        Self(set(self.0, "encrypted", true))
    }

    #[must_use]
    pub fn mtu(self, mtu: u32) -> Self {
        Self(set(self.0, "mtu", mtu))
    }

    /// Takes one address for each subnet.
    #[must_use]
    pub fn gateway(self, gateway: &[IpAddr]) -> Self {
        Self(set(self.0, "gateway", gateway))
    }
}

/// An entry of `cluster.nodes`.
#[derive(Clone, Debug, Serialize)]
pub struct Node(Value);

impl Node {
    pub fn new(name: &str, address: IpAddr) -> Self {
        Self(json!({ "name": name, "address": address }))
    }

    pub fn on(machine: &Machine) -> Self {
        Self::new(&machine.name, machine.address())
    }

    /// Adds address blocks for the node's endpoints on `network`.
    #[must_use]
    pub fn blocks(mut self, network: &str, blocks: &[&str]) -> Self {
        for block in blocks {
            push(&mut self.0["blocks"][network], json!(block));
        }
        self
    }

    /// Adds a single address, which has priority over any block.
    #[must_use]
    pub fn endpoint(mut self, network: &str, address: IpAddr, mac: Option<&str>) -> Self {
        let mut endpoint = json!({ "network": network, "address": address });
        if let Some(mac) = mac {
            endpoint["mac"] = json!(mac);
        }
        push(&mut self.0["endpoints"], endpoint);
        self
    }

    /// Reads more single addresses from a file of lines `NETWORK ADDRESS [MAC]`.
    #[must_use]
    pub fn endpoints_from(self, file: &Path) -> Self {
        Self(set(self.0, "endpoints_from", file))
    }
}

/// The whole file. docs/reference/configuration.md describes its keys.
#[derive(Clone, Debug)]
pub struct StaticConfig(Value);

impl StaticConfig {
    pub fn new(nodes: Vec<Node>, networks: Vec<Network>) -> Self {
        Self(json!({ "cluster": { "mode": "static" } }))
            .set("cluster.nodes", nodes)
            .networks(networks)
            .encap(Encap::Auto)
            .port(4789)
            .limits(Limits::default())
    }

    #[must_use]
    pub fn networks(self, networks: Vec<Network>) -> Self {
        self.set("cluster.networks", networks)
    }

    #[must_use]
    pub fn encap(self, encap: Encap) -> Self {
        self.set("datapath.encap", encap)
    }

    #[must_use]
    pub fn attach(self, attach: Attach) -> Self {
        self.set("datapath.attach", attach)
    }

    #[must_use]
    pub fn interfaces(self, interfaces: Interfaces) -> Self {
        self.set("datapath.interfaces", interfaces)
    }

    #[must_use]
    pub fn port(self, port: u16) -> Self {
        self.set("datapath.port", port)
    }

    #[must_use]
    pub fn limits(self, limits: Limits) -> Self {
        self.set("datapath.limits", limits)
    }

    #[must_use]
    pub fn audit_interval(self, interval: &str) -> Self {
        self.set("audit_interval", interval)
    }

    /// Sets the timeouts of idle flows by protocol, such as `("udp", "1s")`.
    #[must_use]
    pub fn timeouts(self, timeouts: &[(&str, &str)]) -> Self {
        self.set(
            "services.timeouts",
            timeouts.iter().copied().collect::<Value>(),
        )
    }

    #[must_use]
    pub fn without_outside(self) -> Self {
        self.set("outside", json!({ "enabled": false }))
    }

    #[must_use]
    pub fn transit_pools(self, pools: &[&str]) -> Self {
        self.set(
            "outside",
            json!({ "enabled": true, "transit_pools": pools }),
        )
    }

    /// Leaves the xfrm states and policies of encrypted networks to the test.
    #[must_use]
    pub fn external_keys(self) -> Self {
        self.set("encryption.keys", "external")
    }

    #[must_use]
    pub fn without_dns(self) -> Self {
        self.set("dns", json!({ "enabled": false }))
    }

    /// Sets the resolver for names outside the cluster.
    #[must_use]
    pub fn upstream(self, resolver: SocketAddr) -> Self {
        self.set("dns", json!({ "enabled": true, "upstream": [resolver] }))
    }

    #[must_use]
    pub fn event_sample(self, sample: u32) -> Self {
        self.set("events.sample", sample)
    }

    #[must_use]
    pub fn socket_lb(self, socket_lb: bool) -> Self {
        self.set("services.socket_lb", socket_lb)
    }

    #[must_use]
    pub fn xdp(self, xdp: &str) -> Self {
        self.set("services.xdp", xdp)
    }

    /// The file's text for the node `name`.
    pub fn yaml_for(&self, name: &str) -> Result<String> {
        serde_yaml::to_string(&self.clone().set("node", name).0)
            .with_context(|| format!("writing the configuration of node {name}"))
    }

    fn set(self, path: &str, value: impl Serialize) -> Self {
        Self(set(self.0, path, value))
    }
}

/// Sets the key with this dotted path, and creates the maps above it.
fn set(mut root: Value, path: &str, value: impl Serialize) -> Value {
    *path.split('.').fold(&mut root, |map, key| &mut map[key]) = json!(value);
    root
}

fn push(list: &mut Value, item: Value) {
    match list.as_array_mut() {
        Some(items) => items.push(item),
        None => *list = Value::Array(vec![item]),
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

        let expected = "
node: a
datapath:
  encap: native
  port: 4789
  limits: {endpoints: 16384, routes: 65536, blocks: 16384, peers: 4096, networks: 4096, flows: 262144}
cluster:
  mode: static
  nodes: [{name: a, address: 192.0.2.1, blocks: {blue: [10.1.0.0/26, 'fd00:1::/120']}}]
  networks: [{name: blue, vni: 4096, subnets: [10.1.0.0/24]}]
";
        let parse = |text| serde_yaml::from_str::<Value>(text).expect("YAML");
        assert_eq!(parse(&yaml), parse(expected));
    }
}
