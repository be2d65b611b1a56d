//! Creates, finds and removes the networks of a swarm.

use std::collections::BTreeSet;

use overlay_api::{
    ApiError, refusals,
    types::{NetworkCreate, NetworkCreated, NetworkUpdate},
};
use overlay_cluster::state::{
    Change, CreateNetwork, Family, Reply, check_direct_routing, check_new_network,
    check_node_options, encrypts_nevertheless, normalise, only_docker_encrypts, without_effect,
};
use overlay_model::{
    ClusterNetwork, ClusterService, NetworkId, NodeId, SHORT_ID, policy::Direction, spelling,
};

use super::{Agent, temporary_network::followed_by};
use crate::member::{Access, claims_in, host_routes};

impl Agent {
    /// The networks of the cluster, whether it has managers or is static.
    pub(crate) fn networks(&self) -> Vec<ClusterNetwork> {
        self.networks_where(|_| true)
    }

    pub(crate) fn networks_where(
        &self,
        is_wanted: impl Fn(&ClusterNetwork) -> bool,
    ) -> Vec<ClusterNetwork> {
        let is_wanted = |known: &&ClusterNetwork| is_wanted(known);
        if let Ok(access) = self.access() {
            let view = access.view.borrow();
            return view.networks.values().filter(is_wanted).cloned().collect();
        }
        let Ok(plane) = self.plane() else {
            return Vec::new();
        };
        let desired = plane.shared.desired();
        desired.networks.iter().filter(is_wanted).cloned().collect()
    }

    pub(crate) fn network(&self, name: &str) -> Result<ClusterNetwork, ApiError> {
        let found = self
            .networks_where(|known| known.network.name == name)
            .pop();
        found.ok_or_else(|| refusals::no_network(name))
    }

    /// Has the managers create a network.
    pub(crate) async fn create_network(
        &self,
        mut call: NetworkCreate,
    ) -> Result<NetworkCreated, ApiError> {
        let access = self.access()?;
        let surprise = encrypts_nevertheless(&call.options);
        read_options(&mut call)?;
        let families = [(Family::Ipv4, call.ipv4), (Family::Ipv6, call.ipv6)];
        let families = families.into_iter().filter(|(_, is_wanted)| *is_wanted);
        let families = families.map(|(family, _)| family).collect();
        let warnings = [
            without_effect(&call.options),
            only_docker_encrypts(&call.options),
            surprise,
        ];
        // Docker's swarm chooses subnets without a look at the hosts, and has already accepted this network.
        let host_routes = if call.labels.contains_key(ClusterService::OF_DOCKER) {
            Vec::new()
        } else {
            host_routes()?
        };
        let request = CreateNetwork {
            id: NetworkId::from_random(rand::random()),
            name: call.name,
            subnets: call.subnets,
            ranges: call.ranges,
            gateways: call.gateways,
            kept: call.reserved.into_values().collect(),
            families,
            internal: call.internal,
            attachable: call.attachable,
            ingress: call.ingress,
            labels: call.labels,
            options: call.options,
            host_routes,
            creator: None,
        };
        match access
            .change(Change::CreateNetwork(Box::new(request)))
            .await?
        {
            Reply::Network { id, .. } => Ok(NetworkCreated {
                id,
                warnings: warnings.into_iter().flatten().collect(),
            }),
            Reply::Done | Reply::Leases(_) | Reply::Reaped(_) | Reply::Service { .. } => Err(
                ApiError::unavailable("unexpected response from the managers: no network ID"),
            ),
        }
    }

    /// Has the managers change the policy or the direct routing of a network. Only on a manager.
    pub(crate) async fn update_network(
        &self,
        call: NetworkUpdate,
    ) -> Result<ClusterNetwork, ApiError> {
        let access = self.manager()?;
        let known = find_network(&access, &call.name)?;
        if let Some(original) = followed_by(&known, &access.view.borrow()) {
            let (name, original) = (&known.network.name, &original.network.name);
            let error = format!("network {name} follows network {original} during its migration");
            return Err(ApiError::conflict(error).with_help(format!("update {original} instead")));
        }
        let network = known.id;
        let mut options = call.options;
        for direction in Direction::BOTH {
            if let Some(list) = options.remove(direction.label()) {
                options.entry(direction.key().to_owned()).or_insert(list);
            }
        }
        for (option, value) in &mut options {
            if let Some(value) = value {
                normalise(option, value);
            }
        }
        let set = options
            .iter()
            .filter_map(|(name, value)| Some((name.clone(), value.clone()?)))
            .collect();
        check_node_options(&set)
            .and_then(|()| check_direct_routing(&set, known.encrypted, known.ingress))
            .map_err(|refusal| ApiError::bad_request(refusal.to_string()))?;
        access
            .change(Change::UpdateNetwork { network, options })
            .await?;
        find_network(&access, &network.to_string())
    }

    /// Has the managers remove a network if nobody uses it. A worker may only remove those that it has created.
    pub(crate) async fn remove_unused(&self, network: &ClusterNetwork) -> Result<(), ApiError> {
        self.remove_unless_used(network, |_| true).await
    }

    /// The same if only the endpoints of some nodes count.
    pub(crate) async fn remove_unless_used(
        &self,
        network: &ClusterNetwork,
        counts: impl Fn(NodeId) -> bool,
    ) -> Result<(), ApiError> {
        let (access, plane) = (self.access()?, self.plane()?);
        let claims = claims_in(&access, &plane.shared, &[network.network.vni].into()).await;
        let endpoints: BTreeSet<_> = claims
            .into_iter()
            .filter(|(node, _)| counts(*node))
            .map(|(node, claim)| (node, claim.endpoint))
            .collect();
        let change = Change::RemoveNetwork {
            network: network.id,
            endpoints: endpoints.len() as u64,
        };
        access.change(change).await.map(drop)
    }

    /// The name of the network that a user gave by name or identifier. Other text stays as it is: the network of an
    /// endpoint may be gone.
    pub(crate) fn network_name(&self, reference: String) -> String {
        // A mistyped name such as `db` must not lead into the network whose identifier begins so.
        if reference.len() < SHORT_ID {
            return reference;
        }
        let found = self
            .access()
            .and_then(|access| find_network(&access, &reference));
        found.map_or(reference, |found| found.network.name)
    }
}

/// Gives the options of a new network their stored form, and refuses mistakes in them.
pub(crate) fn read_options(call: &mut NetworkCreate) -> Result<(), ApiError> {
    spelling::adopt_labels(&mut call.options, &mut call.labels);
    for (option, value) in &mut call.options {
        normalise(option, value);
    }
    check_new_network(&call.options, &call.subnets, call.ingress)
        .map_err(|refusal| ApiError::bad_request(refusal.to_string()))
}

/// The network of this name, identifier, or unique beginning of that. Docker's identifier will do, too.
pub(crate) fn find_network(access: &Access, name: &str) -> Result<ClusterNetwork, ApiError> {
    let view = access.view.borrow();
    if let Some(network) = view.network(name) {
        return Ok(network.clone());
    }
    let alike = view.networks.values();
    let mut alike = alike.filter(|network| {
        let id = network.id.to_string();
        !name.is_empty() && id.starts_with(name) || is_dockers_id(name, network.docker_network())
    });
    match (alike.next(), alike.next()) {
        (Some(network), None) => Ok(network.clone()),
        (Some(_), Some(_)) => Err(ApiError::bad_request(format!(
            "network {name} is ambiguous: more than one ID starts with it"
        ))
        .with_help("use a longer prefix, or the network name")),
        (None, _) => Err(refusals::no_network(name)),
    }
}

/// Whether a reference is the identifier that Docker has for an object, whole or as short as Docker prints it.
pub(crate) fn is_dockers_id(reference: &str, id: Option<&str>) -> bool {
    reference.len() >= SHORT_ID && id.is_some_and(|id| id.starts_with(reference))
}
