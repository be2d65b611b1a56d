//! For which subnets and peers direct routing is tried.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use overlay_model::{Desired, Encap, UnderlayRoute, Vni, subnet::overlap};

/// Why the packets of a network with direct routing take the tunnel to a peer.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Obstacle {
    #[error("the subnet overlaps a subnet of network {0}")]
    OtherNetwork(String),
    #[error("the subnet overlaps the host's route to {0}")]
    HostRoute(IpNet),
    #[error("datapath.encap is set to device")]
    Configured,
    #[error("the host has no route to the node")]
    NoRoute,
    #[error("the host's IPsec policies apply to the node")]
    Ipsec,
    #[error("the interface to the node is not Ethernet")]
    NoEthernet,
    #[error("the node is behind router {0}")]
    Router(IpAddr),
    #[error(
        "the host's firewall would see the packets, because bridge {0} passes them to iptables"
    )]
    Bridge(String),
    #[error("waiting for the first probe to return")]
    Probing,
    #[error(
        "probes do not return: a source check or a firewall drops them, or the node does not accept direct routing"
    )]
    NoReply,
    #[error(
        "connections to {destination} got no answer without the tunnel; direct routing pauses for {pause_s} s"
    )]
    Unanswered {
        destination: SocketAddr,
        pause_s: u64,
    },
    #[error("{0}")]
    Failed(String),
}

/// A subnet of a network with direct routing.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct DirectSubnet {
    pub vni: Vni,
    pub subnet: IpNet,
    pub gateway: IpAddr,
}

pub fn subnets(desired: &Desired) -> impl Iterator<Item = DirectSubnet> {
    let networks = desired.networks.iter().filter(|it| it.has_direct_routing());
    networks.map(|it| &it.network).flat_map(|network| {
        let pairs = network.subnets.iter().zip(&network.gateways);
        pairs.map(|(&subnet, &gateway)| DirectSubnet {
            vni: network.vni,
            subnet,
            gateway,
        })
    })
}

impl DirectSubnet {
    /// Fails unless its addresses can only mean this network. Managers keep all subnets unique, and the node of a static
    /// cluster knows all networks.
    pub fn check(&self, desired: &Desired, host_routes: &[IpNet]) -> Result<(), Obstacle> {
        let overlapping =
            |others: &[IpNet]| others.iter().copied().find(|it| overlap(*it, self.subnet));
        let mut networks = desired.networks.iter().map(|it| &it.network);
        if let Some(other) =
            networks.find(|it| it.vni != self.vni && overlapping(&it.subnets).is_some())
        {
            return Err(Obstacle::OtherNetwork(other.name.clone()));
        }
        overlapping(host_routes).map_or(Ok(()), |route| Err(Obstacle::HostRoute(route)))
    }
}

/// The interface on whose link the peer is.
pub fn check_route(
    peer: IpAddr,
    route: Option<&UnderlayRoute>,
    encap: Encap,
) -> Result<u32, Obstacle> {
    match route {
        _ if encap == Encap::Device => Err(Obstacle::Configured),
        None => Err(Obstacle::NoRoute),
        Some(route) if route.has_host_policy() => Err(Obstacle::Ipsec),
        Some(route) if !route.is_ethernet => Err(Obstacle::NoEthernet),
        Some(route) if route.next_hop != peer => Err(Obstacle::Router(route.next_hop)),
        Some(route) => Ok(route.ifindex),
    }
}
