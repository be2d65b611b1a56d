//! The IPv4 ranges that this host has given to Docker.

use std::{fs, net::IpAddr, path::Path};

use ipnet::IpNet;
use overlay_kernel::netlink::{Error, Socket, with_host_files};
use serde_json::Value;

/// The bridge of the containers on Docker's overlay driver, and the default bridge.
pub(crate) const BRIDGES: [&str; 2] = ["docker_gwbridge", "docker0"];

const SETTINGS: &str = "/etc/docker/daemon.json";

#[derive(Debug, Default)]
pub(super) struct DockerRanges {
    /// The host's address on the first bridge.
    pub(super) host: Option<IpAddr>,
    /// The subnets of the bridges, the best first. Only a transit pool in one of them is known to hide no neighbour.
    pub(super) subnets: Vec<IpNet>,
    /// `default-address-pools`, which may overlap the host's real networks. They are only read to recognise a transit pool that
    /// 0.5.0 or the administrator has put there.
    pub(super) address_pools: Vec<IpNet>,
}

impl DockerRanges {
    /// There are none until Docker has made a bridge. Routes of ours from before a reboot would make it choose another subnet.
    pub(super) fn read(socket: &mut Socket) -> Result<Self, Error> {
        let bridges = [bridge(socket, BRIDGES[0])?, bridge(socket, BRIDGES[1])?];
        if bridges == [None; 2] {
            return Ok(Self::default());
        }
        Ok(Self::new(bridges, &settings()))
    }

    fn new([gateway, default]: [Option<IpNet>; 2], settings: &Value) -> Self {
        // With that setting, the rest of the bridge's subnet belongs to others.
        let whole = default.filter(|_| settings["fixed-cidr"].as_str().is_none_or(str::is_empty));
        let pools = settings["default-address-pools"]
            .as_array()
            .into_iter()
            .flatten();
        let pools = pools.filter_map(|pool| pool["base"].as_str()?.parse().ok().map(IpNet::V4));
        let subnets = gateway.into_iter().chain(whole);
        Self {
            host: gateway.or(default).map(|it| it.addr()),
            subnets: subnets.map(|it| it.trunc()).collect(),
            address_pools: pools.map(|it| it.trunc()).collect(),
        }
    }
}

/// Those of dockerd; null if they cannot be read.
pub(super) fn settings() -> Value {
    let text = with_host_files(|| fs::read(SETTINGS).unwrap_or_default()).unwrap_or_default();
    serde_json::from_slice(&text).unwrap_or_default()
}

/// The first IPv4 address of a bridge, with its prefix length.
pub(crate) fn bridge(socket: &mut Socket, name: &str) -> Result<Option<IpNet>, Error> {
    let mut addresses = addresses(socket, name)?.into_iter();
    Ok(addresses.find(|it| it.addr().is_ipv4()))
}

/// The addresses of a bridge, with their prefix lengths; none if it does not exist.
pub(super) fn addresses(socket: &mut Socket, name: &str) -> Result<Vec<IpNet>, Error> {
    let Some(link) = socket.find_link(name)? else {
        return Ok(Vec::new());
    };
    let addresses = socket.addresses(link.ifindex)?.into_iter();
    let addresses = addresses.filter_map(|it| IpNet::new(it.address, it.prefix_length).ok());
    Ok(addresses.collect())
}

/// The names of a bridge's ports. Netlink would send all their attributes and statistics.
pub(crate) fn ports(bridge: &str) -> impl Iterator<Item = String> + use<> {
    let entries = fs::read_dir(Path::new("/sys/class/net").join(bridge).join("brif"));
    let entries = entries.into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_whole_subnets_of_bridges_count() {
        let bridges = ["10.9.1.1/24", "172.17.0.1/16"].map(|it| it.parse().ok());
        let of = |settings| format!("{:?}", DockerRanges::new(bridges, &settings).subnets);
        let pools = json!([{"base": "10.9.0.0/16", "size": 24}, {"base": "fd00::/48", "size": 64}]);

        assert_eq!(
            of(json!({"default-address-pools": pools})),
            "[10.9.1.0/24, 172.17.0.0/16]"
        );
        assert_eq!(
            of(json!({"fixed-cidr": "172.17.200.0/24"})),
            "[10.9.1.0/24]"
        );
    }
}
