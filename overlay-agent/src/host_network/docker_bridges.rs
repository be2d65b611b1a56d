//! The Linux bridges of Docker's own networks on this host.

use std::fs;

use overlay_docker::engine::EngineNetwork;
use overlay_kernel::netlink::{Namespace, Socket};

use super::docker_ranges;

/// The kernel's limit for one bridge.
pub(crate) const MAX_PORTS: usize = 1023;

/// Where dockerd keeps its network namespaces, with the default `exec-root`.
pub(crate) const NAMESPACES: &str = "/var/run/docker/netns";

/// `net.core.netdev_max_backlog`. A bridge floods a broadcast through a queue of this length, so further ports get no ARP requests
/// (<https://github.com/moby/moby/issues/44973>). Only the initial network namespace shows it; others assume the default.
pub(crate) fn backlog() -> usize {
    const DEFAULT: usize = 1000;
    let text = fs::read_to_string("/proc/sys/net/core/netdev_max_backlog");
    let length = text.ok().and_then(|text| text.trim().parse().ok());
    length.unwrap_or(DEFAULT)
}

/// `None` if the network has no bridge here.
pub(crate) fn count_ports(network: &EngineNetwork) -> Option<usize> {
    match network.driver.as_str() {
        "bridge" => {
            let named = network.options.get("com.docker.network.bridge.name");
            let name = named
                .cloned()
                .or(network.id.get(..12).map(|id| format!("br-{id}")))?;
            Some(docker_ranges::ports(&name).count())
        }
        // Its bridge is in a namespace named `NUMBER-ID`, cut to twelve characters.
        "overlay" => {
            let is_its = |file: &fs::DirEntry| {
                let name = file.file_name();
                let parts = name.to_str().and_then(|name| name.split_once('-'));
                parts.is_some_and(|(_, id)| !id.is_empty() && network.id.starts_with(id))
            };
            let file = fs::read_dir(NAMESPACES).ok()?.flatten().find(is_its)?;
            let namespace = Namespace::open(file.path()).ok()?;
            let links = Socket::open_in(&namespace).ok()?.links().ok()?;
            Some(links.iter().filter(|link| link.master.is_some()).count())
        }
        _ => None,
    }
}
