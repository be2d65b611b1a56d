//! The endpoints of the swarm.

use std::collections::BTreeMap;

use overlay_api::types::{EndpointInfo, EndpointState, NodeEndpoint};
use overlay_model::{Attachment, Claim, ClusterView, MacAddress, NodeId, PublishedPort, Vni};

use super::{local, nodes::hostname};
use crate::{
    agent::Agent,
    member::{Access, all_claims, known_claims},
    shared::Shared,
};

/// An endpoint that has just been attached, with warnings about its names.
pub(crate) async fn attached(
    agent: &Agent,
    shared: &Shared,
    endpoint: &Attachment,
) -> EndpointInfo {
    let mut info = EndpointInfo::new(endpoint, EndpointState::Up, local::pools(shared));
    if let Ok(access) = agent.access() {
        info.warnings = duplicate_name_warnings(&access, shared, endpoint).await;
    }
    info
}

/// The endpoints of one node, sorted by network and name.
pub(crate) async fn of_node(access: &Access, shared: &Shared, node: NodeId) -> Vec<NodeEndpoint> {
    let claims = if node == access.local.node {
        known_claims(access, shared).await
    } else {
        all_claims(access, shared).await
    };
    let claims = claims.into_iter().filter(|(owner, _)| *owner == node);
    from_claims(access, shared, claims)
}

/// The endpoints of all nodes, sorted by network and name.
pub(crate) async fn all(access: &Access, shared: &Shared) -> Vec<NodeEndpoint> {
    let claims = all_claims(access, shared).await;
    from_claims(access, shared, claims.into_iter())
}

fn from_claims(
    access: &Access,
    shared: &Shared,
    claims: impl Iterator<Item = (NodeId, Claim)>,
) -> Vec<NodeEndpoint> {
    let view = access.view.borrow().clone();
    let mut found: BTreeMap<(Vni, String), NodeEndpoint> = BTreeMap::new();
    for (owner, claim) in claims {
        let network = view.networks.get(&claim.vni);
        let network = network.map_or_else(
            || claim.vni.to_string(),
            |network| network.network.name.clone(),
        );
        let mac = claim
            .mac
            .unwrap_or_else(|| MacAddress::derived(claim.address));
        let endpoint = found
            .entry((claim.vni, claim.endpoint.clone()))
            .or_insert_with(|| NodeEndpoint {
                id: claim.endpoint.clone(),
                name: claim.name.clone(),
                network,
                addresses: Vec::new(),
                mac,
                node: hostname(access, owner),
                ports: ports(shared, &view, &claim),
            });
        endpoint.addresses.push(claim.address);
    }
    let mut endpoints: Vec<NodeEndpoint> = found.into_values().collect();
    endpoints.sort_by(|a, b| (&a.network, &a.name).cmp(&(&b.network, &b.name)));
    endpoints
}

/// Ports at which an endpoint is reached from outside, as far as this node knows.
fn ports(shared: &Shared, view: &ClusterView, claim: &Claim) -> Vec<PublishedPort> {
    let directory = shared.directory();
    let own = directory.get(&claim.endpoint);
    let own = own.map_or_else(Vec::new, |endpoint| endpoint.ports.clone());
    let service = claim.task.and_then(|task| view.services.get(&task.service));
    let of_service = service.into_iter().flat_map(|service| &service.ports);
    own.into_iter().chain(of_service.cloned()).collect()
}

/// Warns of endpoints of other nodes that have the name of one here. What a node that has just come to
/// the network has not heard of yet is not found.
async fn duplicate_name_warnings(
    access: &Access,
    shared: &Shared,
    here: &Attachment,
) -> Vec<String> {
    // The gossip knows their nodes, but reads all claims to find them.
    let addresses = shared
        .names
        .zone()
        .endpoints_named(here.vni, &here.name)
        .to_vec();
    if addresses
        .iter()
        .all(|address| here.addresses().any(|own| own == *address))
    {
        return Vec::new();
    }
    let named = access.gossip.named(here.vni, here.name.clone()).await;
    let warn = |node: NodeId| {
        format!(
            "node {} also has an endpoint named {} in network {}: the name resolves to the addresses of both",
            hostname(access, node),
            here.name,
            here.network
        )
    };
    named.unwrap_or_default().into_iter().map(warn).collect()
}
