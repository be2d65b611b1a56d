//! Our swarm takes its addresses from Docker's, and avoids Docker's ports and subnets.

use std::net::Ipv4Addr;

use ipnet::{IpNet, Ipv4Net};
use overlay_api::{
    ApiError,
    types::{Addresses, SwarmInit},
};
use overlay_cluster::node::DockerNode;
use overlay_config::SwarmSettings;
use overlay_docker::{
    engine::{self, LocalNode},
    files,
};
use overlay_model::subnet::overlap;

use crate::member::{any_address, docker_addresses};

/// Our usual port for VXLAN beside Docker, and the one to take if Docker has that.
const DATA_PATH_PORTS: (u16, u16) = (4788, 4789);

/// Docker's default pool. It takes subnets from the beginning.
const DOCKER_POOL: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(10, 0, 0, 0), 8);

/// Pools for our own networks, the usual one first.
const POOLS: [Ipv4Net; 3] = [
    Ipv4Net::new_assert(Ipv4Addr::new(10, 128, 0, 0), 9),
    Ipv4Net::new_assert(Ipv4Addr::new(10, 64, 0, 0), 10),
    Ipv4Net::new_assert(Ipv4Addr::new(172, 28, 0, 0), 14),
];

/// This host as a node of Docker's swarm.
pub(super) struct Host {
    pub(super) docker: DockerNode,
    /// For `init` and `join`.
    pub(super) addresses: Addresses,
}

impl Host {
    /// Fails if Docker's files cannot be read: without its data-path address, traffic might go past a VPN.
    pub(super) fn read(
        id: &str,
        own: &LocalNode,
        configured: &SwarmSettings,
    ) -> Result<Self, ApiError> {
        let options = files::swarm_options(&own.root).map_err(|error| {
            let root = own.root.display();
            ApiError::unavailable(format!(
                "could not read the swarm's settings below {root}: {error}"
            ))
            .with_help("let the agent read Docker's data directory")
        })?;
        Ok(Self {
            addresses: docker_addresses(own.address, options, configured, any_address),
            docker: DockerNode {
                id: id.to_owned(),
                root: own.root.clone(),
                advertise: own.address,
                data_path: options.data_path,
            },
        })
    }

    /// The request that forms a swarm beside Docker's.
    pub(super) fn init(&self, docker: &engine::SwarmSettings) -> SwarmInit {
        let chosen = docker
            .pools
            .iter()
            .filter(|pool| **pool != DOCKER_POOL.into());
        let is_free = |own: &IpNet| !chosen.clone().any(|pool| overlap(*pool, *own));
        SwarmInit {
            addresses: self.addresses.clone(),
            data_path_port: (docker.data_path_port == DATA_PATH_PORTS.0)
                .then_some(DATA_PATH_PORTS.1),
            address_pools: POOLS
                .map(IpNet::V4)
                .into_iter()
                .find(is_free)
                .into_iter()
                .collect(),
            autolock: docker.autolock,
            ..SwarmInit::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use overlay_api::types::{HostAddress, HostPort};
    use overlay_config::{Cluster, Settings};
    use overlay_docker::files::SwarmOptions;

    use super::*;

    fn host(advertise: &str, listen: &str, data_path: &str) -> Host {
        let settings = Settings::load(
            Some("/dev/null".as_ref()),
            PathBuf::from("/data"),
            PathBuf::from("/run"),
        );
        let Cluster::Swarm(configured) = settings.unwrap().cluster else {
            panic!("no swarm");
        };
        let (advertise, data_path) = (advertise.parse().ok(), data_path.parse().ok());
        let options = SwarmOptions {
            listen: listen.parse().ok(),
            data_path,
            local: None,
        };
        let (id, root) = (String::new(), PathBuf::new());
        Host {
            addresses: docker_addresses(advertise, options, &configured, || {
                Some([192, 0, 2, 9].into())
            }),
            docker: DockerNode {
                id,
                root,
                advertise,
                data_path,
            },
        }
    }

    fn address(text: &str) -> HostAddress {
        HostAddress::Address(text.parse().unwrap())
    }

    #[test]
    fn every_address_and_port_of_docker_is_followed_or_avoided() {
        let vpn = host("192.0.2.1", "192.0.2.1:2378", "198.51.100.1");
        let listen = HostPort {
            host: address("192.0.2.1"),
            port: Some(2377),
        };
        assert_eq!(vpn.addresses.listen, Some(listen));
        assert_eq!(vpn.addresses.data_path, Some(address("198.51.100.1")));

        let alone = host("127.0.0.1", "0.0.0.0:2377", "");
        assert_eq!(alone.addresses.data_path, Some(address("192.0.2.9")));

        let request = alone.init(&engine::SwarmSettings {
            autolock: true,
            data_path_port: 4788,
            pools: vec!["10.128.0.0/16".parse().unwrap()],
        });
        assert_eq!(
            (request.data_path_port, request.autolock),
            (Some(4789), true)
        );
        assert_eq!(request.address_pools, [IpNet::V4(POOLS[1])]);
    }
}
