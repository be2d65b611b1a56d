//! A node that does not answer cannot give back the addresses of tasks that have ended, and Docker uses them again. The
//! leader moves their leases when another node asks for one.

use std::{collections::BTreeSet, future::pending};

use overlay_cluster::{manager::Manager, state::Change};
use overlay_docker::engine::Engine;
use overlay_model::NodeId;
use tracing::info;

use super::{Failure, plan::Nodes};
use crate::member::{Access, Lifecycle};

/// Completes when this host leads, and a node has asked for such an address.
pub(super) async fn contested(lifecycle: &Lifecycle) {
    match lifecycle.access().ok().and_then(|access| access.manager()) {
        Some(manager) => manager.contested().await,
        None => pending().await,
    }
}

/// Moves each such lease to the node to which Docker has given the address.
pub(super) async fn reassign(
    engine: &Engine,
    (access, manager): (&Access, &Manager),
    nodes: &Nodes,
) -> Result<(), Failure> {
    let mut leases: Vec<_> = manager
        .consensus()
        .with_state(|state| state.docker_leases().collect());
    let ready = nodes.ours.iter().filter(|ours| ours.is_ready);
    let ready: BTreeSet<NodeId> = ready.map(|ours| ours.member.id).collect();
    leases.retain(|(_, _, holder)| !ready.contains(holder));
    let owners = nodes.address_owners(&engine.wanted_tasks().await?);
    for (network, address, holder) in leases {
        let Some(&node) = owners.get(&address).filter(|owner| **owner != holder) else {
            continue;
        };
        info!(%address, %node, "Docker has given an address to another node; moving its lease");
        let release = Change::GiveBack {
            node: holder,
            network,
            blocks: [address.into()].into(),
        };
        let lease = Change::LeaseAddress {
            node,
            network,
            address,
        };
        for change in [release, lease] {
            access.managers.change(change).await?;
        }
    }
    Ok(())
}
