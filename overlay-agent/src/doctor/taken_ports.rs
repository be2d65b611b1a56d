//! Processes of the host that have lost their clients. A service of Docker Swarm takes a port that is in use.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use overlay_api::types::Check;
use overlay_model::{Protocol, PublishMode, PublishedPort};

use super::{fail, some_of};
use crate::{
    host_network::port_users::{Listeners, owners},
    shared::Shared,
};

/// These only keep others from the port.
const OF_DOCKER: [&str; 2] = ["dockerd", "docker-proxy"];

pub(super) fn check(shared: &Shared, listeners: &Listeners) -> Option<Check> {
    let zone = shared.names.zone();
    let services = zone.view().services.values().filter(|it| it.is_of_docker());
    let ports = services.flat_map(|service| service.ports.iter().map(|port| (&service.name, port)));
    let protocols: BTreeSet<Protocol> = ports.clone().map(|(_, port)| port.protocol).collect();
    let mut taken = BTreeMap::new();
    for protocol in protocols {
        for socket in listeners.of(protocol) {
            let mut ports = ports.clone().filter(|(_, port)| port.protocol == protocol);
            if let Some((service, _)) = ports.find(|(_, port)| covers(port, socket.address)) {
                let port = socket.address.port();
                taken.insert(
                    socket.inode,
                    format!("service {service} has taken port {port}/{protocol}"),
                );
            }
        }
    }
    let inodes: Vec<u64> = taken.keys().copied().collect();
    let found: BTreeSet<String> = owners(&inodes)
        .filter(|(_, (pid, name))| {
            *pid != std::process::id() && !OF_DOCKER.contains(&name.as_str())
        })
        .map(|(inode, (pid, name))| format!("{} from process {pid} ({name})", taken[&inode]))
        .collect();
    let remedy =
        "publish a different port, or stop the process; until then its clients reach the service";
    (!found.is_empty()).then(|| fail("published ports", some_of(&Vec::from_iter(found)), remedy))
}

/// A socket at an IPv6 address, or at one like systemd-resolved's 127.0.0.53, is taken to be meant beside the service.
fn covers(port: &PublishedPort, socket: SocketAddr) -> bool {
    let ip = socket.ip();
    let is_there = match port.address.filter(|it| !it.is_unspecified()) {
        Some(only) => ip == only,
        None => matches!(ip, IpAddr::V4(ip) if ip == Ipv4Addr::LOCALHOST || !ip.is_loopback()),
    };
    port.mode == PublishMode::Ingress
        && port.ports().contains(&socket.port())
        && (ip.is_unspecified() || is_there)
}
