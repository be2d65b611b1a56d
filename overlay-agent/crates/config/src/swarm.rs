//! A host's own settings for swarm mode. Options of `overlay swarm init` and `join` override them.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::{
    datapath::port_at,
    name,
    node::underlay,
    problem::{Problem, ValueError, ValueErrors},
    typed,
};

const CONTROL_PORT: u64 = 2377;
pub(super) const GOSSIP_PORT: u64 = 7946;

/// The addresses and ports of a host in a swarm.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SwarmSettings {
    /// Listen address as a manager; the default port is `control_port`.
    pub listen: SocketAddr,
    /// Address at which other nodes reach it; `None`: chosen from the host's addresses.
    pub advertise: Option<IpAddr>,
    /// VXLAN tunnel endpoint address; `None`: `advertise`.
    pub data_path: Option<IpAddr>,
    /// UDP and TCP port of the gossip protocol.
    pub gossip_port: u16,
    /// TCP port of the managers.
    pub control_port: u16,
}

/// Checks the keys of swarm mode, and refuses those of static mode.
pub(super) fn check(
    cluster: &typed::Cluster,
    node: &str,
    errors: &mut ValueErrors,
) -> Option<SwarmSettings> {
    errors.keep(name::check_name(node).map_err(|problem| problem.at_key("node")));
    let others = [
        ("nodes", cluster.nodes.is_some()),
        ("networks", cluster.networks.is_some()),
    ];
    reject(&others, "static", errors);
    let control_port = cluster.control_port.unwrap_or(CONTROL_PORT);
    let control_port = errors.keep(port_at("cluster.control_port", control_port));
    let gossip_port = cluster.gossip_port.unwrap_or(GOSSIP_PORT);
    let gossip_port = errors.keep(port_at("cluster.gossip_port", gossip_port));
    let listen = listen(cluster.listen.as_deref(), control_port.unwrap_or_default());
    let listen = errors.keep(listen);
    let advertise = address("cluster.advertise", cluster.advertise.as_deref());
    let advertise = errors.keep(advertise);
    let data_path = address("cluster.data_path", cluster.data_path.as_deref());
    let data_path = errors.keep(data_path);
    Some(SwarmSettings {
        listen: listen?,
        advertise: advertise?,
        data_path: data_path?,
        gossip_port: gossip_port?,
        control_port: control_port?,
    })
}

/// Refuses the keys of swarm mode in static mode.
pub(super) fn reject_keys(cluster: &typed::Cluster, errors: &mut ValueErrors) {
    let keys = [
        ("listen", cluster.listen.is_some()),
        ("advertise", cluster.advertise.is_some()),
        ("data_path", cluster.data_path.is_some()),
        ("gossip_port", cluster.gossip_port.is_some()),
        ("control_port", cluster.control_port.is_some()),
    ];
    reject(&keys, "swarm", errors);
}

fn reject(keys: &[(&str, bool)], mode: &'static str, errors: &mut ValueErrors) {
    for (key, _) in keys.iter().filter(|(_, is_given)| *is_given) {
        errors.add(Problem::OtherMode { mode }.at_key(format!("cluster.{key}")));
    }
}

fn listen(text: Option<&str>, port: u16) -> Result<SocketAddr, ValueError> {
    let Some(text) = text else {
        return Ok(SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port));
    };
    let address = text.parse().map(|address| SocketAddr::new(address, port));
    address
        .or_else(|_no_address| text.parse())
        .map_err(|_no_socket| {
            Problem::NotASocketAddress {
                text: text.to_owned(),
                example: "192.0.2.1 or \"[2001:db8::1]:2377\"",
            }
            .at_key("cluster.listen")
        })
}

fn address(key: &str, text: Option<&str>) -> Result<Option<IpAddr>, ValueError> {
    let address = text.map(underlay).transpose();
    address.map_err(|problem| problem.at_key(key))
}
