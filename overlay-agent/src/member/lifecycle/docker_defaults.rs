//! Defaults that avoid conflicts with Docker's swarm on the same host. Docker cannot change its manager and gossip
//! ports, and allocates subnets from 10.0.0.0 upwards.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use overlay_cluster::{node::LocalNode, state::Pool};
use overlay_config::SwarmSettings;

/// Docker's ports for managers and for gossip.
pub(super) const CONTROL_PORT: u16 = 2377;
const GOSSIP_PORT: u16 = 7946;

/// UDP port of VXLAN; Docker's is 4789.
pub(super) const DATA_PATH_PORT: u16 = 4788;

/// Replaces each of Docker's ports with the next higher one.
pub(super) fn avoid_docker_ports(mut settings: SwarmSettings) -> SwarmSettings {
    if settings.listen.port() == CONTROL_PORT {
        settings.listen.set_port(CONTROL_PORT + 1);
        settings.control_port = CONTROL_PORT + 1;
    }
    if settings.gossip_port == GOSSIP_PORT {
        settings.gossip_port = GOSSIP_PORT + 1;
    }
    settings
}

/// The settings for a node that gets other addresses: it goes on avoiding those of Docker's ports that it has avoided.
pub(super) fn keep_avoiding(settings: &SwarmSettings, node: &LocalNode) -> SwarmSettings {
    let (mut kept, avoiding) = (settings.clone(), avoid_docker_ports(settings.clone()));
    let before = node.configured.as_ref();
    if node.listen.port() == CONTROL_PORT + 1
        && before.is_none_or(|before| before.listen.port() == CONTROL_PORT)
    {
        kept.listen = avoiding.listen;
    }
    if node.gossip.port() == GOSSIP_PORT + 1
        && before.is_none_or(|before| before.gossip_port == GOSSIP_PORT)
    {
        kept.gossip_port = avoiding.gossip_port;
    }
    kept
}

/// The upper half of the default pool.
pub(super) fn pool() -> Pool {
    Pool {
        net: Ipv4Net::new_assert(Ipv4Addr::new(10, 128, 0, 0), 9).into(),
        mask_length: Pool::default_ipv4().mask_length,
    }
}
