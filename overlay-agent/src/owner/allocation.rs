//! Allocates the addresses, MAC address and MTU of a new endpoint. Changes nothing in the kernel.

use std::net::IpAddr;

use ipnet::IpNet;
use overlay_api::{ApiError, advice::restart_agent, types::AttachRequest};
use overlay_config::Cluster;
use overlay_kernel::netlink::Namespace;
use overlay_model::{ClusterNetwork, Desired, MacAddress, Network, OverlayAddress};
use tracing::warn;

use super::{
    Owner,
    addresses::{AddressRequest, Addresses, Chosen, NoAddress, Origin, now},
};
use crate::shared::Directory;

/// What an endpoint gets in a network.
#[derive(Debug)]
pub(crate) struct Allocation {
    pub(crate) network: ClusterNetwork,
    pub(crate) chosen: Chosen,
    pub(crate) mac: MacAddress,
    /// Largest layer-3 packet, bytes.
    pub(crate) mtu: u32,
    /// Its position in the transit pools; `None` if it has no outside access.
    pub(crate) transit: Option<u32>,
}

impl Owner {
    /// Checks that the endpoint name is unused in the network, and that the namespace is not already attached to it.
    pub(crate) fn check_unique(
        &self,
        request: &AttachRequest,
        namespace: Option<&Namespace>,
    ) -> Result<(), ApiError> {
        let desired = self.shared.desired();
        let Some(known) = desired.network(&request.network) else {
            return Err(self.no_network(&request.network));
        };
        let network = &known.network;
        let directory = self.shared.directory();
        if directory.named(&network.name, &request.name).is_some() {
            return Err(ApiError::conflict(format!(
                "endpoint {} already exists in network {}",
                request.name, network.name
            ))
            .with_help("choose another name, or detach the existing endpoint first"));
        }
        let Some(namespace) = namespace.map(Namespace::id) else {
            return Ok(());
        };
        if let Some(other) = directory.of_namespace(namespace, network.vni) {
            return Err(ApiError::conflict(format!(
                "{} is already attached to network {} as endpoint {}",
                request.netns.display(),
                network.name,
                other.name
            ))
            .with_help("a namespace can have only one endpoint per network; detach the existing endpoint first"));
        }
        let own = Namespace::current().map_err(|error| ApiError::internal(&error))?;
        if own.id() == namespace {
            let path = request.netns.display();
            return Err(ApiError::bad_request(format!(
                "{path} is the agent's own network namespace"
            ))
            .with_help("specify the network namespace of a container"));
        }
        Ok(())
    }

    /// Chooses the requested addresses of a network, else free ones. They are taken once the endpoint is in the
    /// directory; the owner does nothing else until then.
    pub(crate) fn allocate(
        &self,
        network: &str,
        requested: &[IpAddr],
        mac: Option<MacAddress>,
    ) -> Result<Allocation, NoAddress> {
        let desired = self.shared.desired();
        let known = desired
            .network(network)
            .ok_or_else(|| self.no_network(network))?;
        let network = &known.network;
        let directory = self.shared.directory();
        let choose = |addresses: Addresses<'_>| addresses.choose(requested);
        let chosen = self.with_addresses(&desired, network, &directory, choose)?;
        self.check_capacity(&directory, &chosen)?;
        let mac = choose_mac(mac, &chosen)?;
        let tables = self.reconciler.tables();
        let entry = tables.and_then(|tables| tables.networks.get(&network.vni));
        let mtu = entry
            .map(|entry| entry.mtu)
            .or(network.mtu)
            .ok_or_else(|| {
                ApiError::conflict(format!(
                    "network {} is not set up in the data plane yet",
                    network.name
                ))
                .with_help("retry after the next audit, or run `overlay repair`")
            })?;
        let pools = self.shared.transit_pools();
        let transit = pools.and_then(|pools| directory.free_transit(pools));
        if pools.is_some() && transit.is_none() {
            warn!(
                network = network.name,
                "outside.transit_pools is exhausted; the new endpoint has no outside access"
            );
        }
        Ok(Allocation {
            network: known.clone(),
            chosen,
            mac,
            mtu,
            transit,
        })
    }

    /// Reserves one address for an endpoint that will be created later.
    pub(crate) fn reserve_address(
        &self,
        network: &str,
        requested: AddressRequest,
    ) -> Result<IpNet, NoAddress> {
        let desired = self.shared.desired();
        let known = desired.network(network);
        let network = &known.ok_or_else(|| self.no_network(network))?.network;
        let directory = self.shared.directory();
        let choose = |addresses: Addresses<'_>| addresses.choose_one(requested);
        let chosen = self.with_addresses(&desired, network, &directory, choose)?;
        drop(directory);
        let (vni, address) = (network.vni, chosen.addr());
        self.shared
            .directory_mut()
            .reserve(OverlayAddress { vni, address });
        Ok(chosen)
    }

    /// Frees an address that was reserved and not used.
    pub(crate) fn release_address(&self, place: OverlayAddress) {
        self.shared.directory_mut().release(place);
    }

    fn with_addresses<T>(
        &self,
        desired: &Desired,
        network: &Network,
        directory: &Directory,
        choose: impl FnOnce(Addresses<'_>) -> T,
    ) -> T {
        let exact = |place: OverlayAddress| self.reconciler.exact(place);
        choose(Addresses {
            desired,
            network,
            directory,
            listed_at: &|place| desired.node_at(exact(place)?.node),
            origin: match self.shared.settings.cluster {
                Cluster::Static(_) => Origin::File,
                Cluster::Swarm(_) if self.shared.has_scarce_leases(network.vni) => {
                    Origin::ScarceManagers
                }
                Cluster::Swarm(_) => Origin::Managers,
            },
            cooldown: &self.cooldown,
            now: now(),
        })
    }

    fn no_network(&self, name: &str) -> ApiError {
        let desired = self.shared.desired();
        let networks = desired.networks.iter();
        let names: Vec<&str> = networks.map(|known| known.network.name.as_str()).collect();
        let help = match self.shared.settings.cluster {
            _ if !names.is_empty() => format!("available networks: {}", names.join(", ")),
            Cluster::Static(_) => {
                "no networks are configured; add one under cluster.networks".to_owned()
            }
            Cluster::Swarm(_) => "run `overlay network ls` to list networks".to_owned(),
        };
        ApiError::not_found(format!("network {name} not found")).with_help(help)
    }

    fn check_capacity(&self, directory: &Directory, chosen: &Chosen) -> Result<(), ApiError> {
        let limit = self.shared.settings.limits.endpoints as usize;
        if directory.addresses() + chosen.addresses().count() <= limit {
            return Ok(());
        }
        Err(ApiError::conflict(format!(
            "endpoint address limit reached on this node: {} of {limit} in use",
            directory.addresses()
        ))
        .with_help(format!(
            "increase datapath.limits.endpoints and {}",
            restart_agent()
        )))
    }
}

fn choose_mac(requested: Option<MacAddress>, chosen: &Chosen) -> Result<MacAddress, ApiError> {
    match (requested, chosen.addresses().next()) {
        (Some(mac), _) if mac.is_unicast() => Ok(mac),
        (Some(mac), _) => Err(ApiError::bad_request(format!(
            "invalid MAC address `{mac}`: expected a unicast address"
        ))
        .with_help("choose an address whose first byte is even, such as 02:42:0a:01:00:05")),
        (None, Some(address)) => Ok(MacAddress::derived(address)),
        (None, None) => Err(ApiError::bad_request("an endpoint must have an IP address")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_address_is_refused() {
        let chosen = Chosen {
            ipv4: Some(([10, 1, 0, 5].into(), 24)),
            ipv6: None,
        };

        assert!(choose_mac(Some("03:00:00:00:00:01".parse().unwrap()), &chosen).is_err());
        assert_eq!(
            choose_mac(None, &chosen).unwrap().to_string(),
            "02:42:0a:01:00:05"
        );
    }
}
