//! Chooses what a new endpoint gets in a network. Nothing in the kernel changes.

use std::net::IpAddr;

use ipnet::IpNet;
use overlay_api::{ApiError, types::AttachRequest};
use overlay_config::Cluster;
use overlay_kernel::netlink::Namespace;
use overlay_model::{ClusterNetwork, Desired, MacAddress, Network, Place};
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
    /// Its position in the transit pools; `None`: it has no external access.
    pub(crate) transit: Option<u32>,
}

impl Owner {
    /// Checks that the network has no endpoint of this name, and the namespace none in the network.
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
                "endpoint {} exists already in network {}",
                request.name, network.name
            ))
            .with_help("choose another name, or detach that one first"));
        }
        let Some(namespace) = namespace.map(Namespace::id) else {
            return Ok(());
        };
        if let Some(other) = directory.of_namespace(namespace, network.vni) {
            return Err(ApiError::conflict(format!(
                "{} is in network {} already, as endpoint {}",
                request.netns.display(),
                network.name,
                other.name
            ))
            .with_help("a namespace has one endpoint in a network; detach that one first"));
        }
        let own = Namespace::current().map_err(|error| ApiError::internal(&error))?;
        if own.id() == namespace {
            let path = request.netns.display();
            return Err(ApiError::bad_request(format!(
                "{path} is the agent's own network namespace"
            ))
            .with_help("give the namespace of a container"));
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
        let known = desired.network(network);
        let known = known.ok_or_else(|| self.no_network(network))?;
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
                ApiError::conflict(format!("network {} is not programmed yet", network.name))
                    .with_help("try again after the next audit, or run `overlay audit`")
            })?;
        let pools = self.shared.transit_pools();
        let transit = pools.and_then(|pools| directory.free_transit(pools));
        if pools.is_some() && transit.is_none() {
            warn!(
                network = network.name,
                "outside.transit_pools is used up: a new endpoint has no way out"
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

    /// Reserves one address for an endpoint that is still to come.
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
        self.shared.directory_mut().reserve(Place { vni, address });
        Ok(chosen)
    }

    /// Frees an address that was reserved and not used.
    pub(crate) fn release_address(&self, place: Place) {
        self.shared.directory_mut().release(place);
    }

    /// Chooses with everything that decides about a network's addresses.
    fn with_addresses<T>(
        &self,
        desired: &Desired,
        network: &Network,
        directory: &Directory,
        choose: impl FnOnce(Addresses<'_>) -> T,
    ) -> T {
        let exact = |place: Place| self.reconciler.exact(place);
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
            resting: &self.resting,
            now: now(),
        })
    }

    /// The error for a network that does not exist here.
    fn no_network(&self, name: &str) -> ApiError {
        let desired = self.shared.desired();
        let networks = desired.networks.iter();
        let names: Vec<&str> = networks.map(|known| known.network.name.as_str()).collect();
        let help = if names.is_empty() {
            "there is none; add one under cluster.networks".to_owned()
        } else {
            format!("there are: {}", names.join(", "))
        };
        ApiError::not_found(format!("there is no network {name}")).with_help(help)
    }

    fn check_capacity(&self, directory: &Directory, chosen: &Chosen) -> Result<(), ApiError> {
        let room = self.shared.settings.limits.endpoints as usize;
        if directory.addresses() + chosen.addresses().count() <= room {
            return Ok(());
        }
        Err(ApiError::conflict(format!(
            "this node has {} endpoint addresses, and room for {room}",
            directory.addresses()
        ))
        .with_help("raise datapath.limits.endpoints and restart the agent"))
    }
}

fn choose_mac(requested: Option<MacAddress>, chosen: &Chosen) -> Result<MacAddress, ApiError> {
    match (requested, chosen.addresses().next()) {
        (Some(mac), _) if mac.is_unicast() => Ok(mac),
        (Some(mac), _) => Err(ApiError::bad_request(format!(
            "{mac} cannot be the address of one interface"
        ))
        .with_help("choose one whose first byte is even, such as 02:42:0a:01:00:05")),
        (None, Some(address)) => Ok(MacAddress::derived(address)),
        (None, None) => Err(ApiError::bad_request("an endpoint needs an address")),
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
