//! Our swarm takes its addresses from Docker's, and avoids Docker's ports and subnets.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::{IpNet, Ipv4Net};
use overlay_api::{
    ApiError,
    types::{Addresses, HostAddress, HostPort, SwarmInit},
};
use overlay_cluster::node::DockerNode;
use overlay_config::SwarmSettings;
use overlay_docker::{
    engine::{self, LocalNode},
    files::{self, SwarmOptions},
};
use overlay_model::subnet::overlap;

use crate::member::any_address;

/// Our usual ports beside Docker for managers and for VXLAN, each with the one to take if Docker has that.
const CONTROL_PORTS: (u16, u16) = (2378, 2377);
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
    /// For `init`, `join` and `relocate`.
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
            addresses: addresses(own.address, options, configured, any_address),
            docker: DockerNode {
                id: id.to_owned(),
                root: own.root.clone(),
                advertise: own.address,
                data_path: options.data_path,
            },
        })
    }

    /// Whether a member must change its addresses. `before` is what it has last taken from Docker.
    pub(super) fn has_moved(&self, before: Option<&DockerNode>, data_path: IpAddr) -> bool {
        let now = &self.docker;
        match before {
            Some(before) => (before.advertise, before.data_path) != (now.advertise, now.data_path),
            // 0.2.0, or a swarm that was formed by hand, may have ignored it.
            None => now.data_path.is_some_and(|chosen| chosen != data_path),
        }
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

/// Docker's addresses, unless the configuration names others.
fn addresses(
    advertise: Option<IpAddr>,
    docker: SwarmOptions,
    configured: &SwarmSettings,
    any_address: impl FnOnce() -> Option<IpAddr>,
) -> Addresses {
    let has_own = configured.advertise.is_some() || !configured.listen.ip().is_unspecified();
    let advertise = advertise.filter(|_| !has_own);
    // Such a host stays alone, but the data plane needs an address.
    let is_alone = docker
        .data_path
        .or(advertise)
        .is_some_and(|it| it.is_loopback());
    let data_path = if is_alone {
        any_address()
    } else {
        docker.data_path
    };
    let at = |address, port| HostPort {
        host: HostAddress::Address(address),
        port,
    };
    let listen = docker.listen.map(|listen| {
        let address = if has_own {
            configured.listen.ip()
        } else {
            listen.ip()
        };
        at(
            address,
            (listen.port() == CONTROL_PORTS.0).then_some(CONTROL_PORTS.1),
        )
    });
    Addresses {
        advertise: advertise.map(|address| at(address, None)),
        listen,
        data_path: data_path
            .filter(|_| configured.data_path.is_none())
            .map(HostAddress::Address),
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use overlay_config::{Cluster, Settings};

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
        };
        let (id, root) = (String::new(), PathBuf::new());
        Host {
            addresses: addresses(advertise, options, &configured, || {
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
        assert!(vpn.has_moved(None, [192, 0, 2, 1].into()));
        assert!(!vpn.has_moved(Some(&vpn.docker), [192, 0, 2, 1].into()));

        let alone = host("127.0.0.1", "0.0.0.0:2377", "");
        assert_eq!(alone.addresses.data_path, Some(address("192.0.2.9")));
        assert!(!alone.has_moved(None, [192, 0, 2, 9].into()));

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
