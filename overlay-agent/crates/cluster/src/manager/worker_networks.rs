//! Limits on the networks that workers create and remove. Docker's commands for that work on every host.

use ipnet::IpNet;
use overlay_model::{ClusterNetwork, NodeId};

use crate::{
    server::{ErrorKind, ServerError},
    state::{Change, CreateNetwork, State},
};

/// All subnets of one family together may be as large as one with this prefix length. Docker's default pools give /16
/// and /64 at most.
const IPV4_PREFIX: u8 = 16;
const IPV6_PREFIX: u8 = 56;

/// Every node gets a network's definition, so its size is limited: subnets, ranges and addresses together, and bytes of
/// all options and labels.
const MAX_ADDRESSES: usize = 256;
const MAX_OPTIONS: usize = 4096;

/// Checks that `worker` may create this network.
pub(super) fn check(
    state: &State,
    worker: NodeId,
    spec: &CreateNetwork,
) -> Result<(), ServerError> {
    const ON_A_MANAGER: &str = "create it on a manager with `overlay network create --attachable`";
    let refuse = |error: String, help: String| {
        Err(ServerError::new(ErrorKind::Forbidden, error).with_help(help))
    };
    if let Some(what) = excess(spec) {
        let error = format!("a worker cannot create a network with {what}");
        return refuse(error, ON_A_MANAGER.to_owned());
    }
    let limit = state.worker_networks();
    // A repeated request finds its own network.
    let others = state.networks_of(worker).filter(|id| *id != spec.id);
    if others.count() < limit as usize {
        return Ok(());
    }
    let error = match limit {
        0 => "workers cannot create networks in this cluster".to_owned(),
        _ => format!("this worker has reached the limit on networks per worker ({limit})"),
    };
    let help = format!(
        "{ON_A_MANAGER}, or raise the limit there with `overlay swarm update --worker-networks`"
    );
    refuse(error, help)
}

/// Refuses the removal of a network that `worker` has not created.
pub(super) fn check_removal(
    state: &State,
    worker: NodeId,
    change: &Change,
) -> Result<(), ServerError> {
    let Change::RemoveNetwork { network, .. } = change else {
        return Ok(());
    };
    if state.networks_of(worker).any(|id| id == *network) {
        return Ok(());
    }
    let error = "a worker can only remove networks that it has created";
    Err(ServerError::new(ErrorKind::Forbidden, error)
        .with_help("remove it on a manager with `overlay network rm`"))
}

/// What a request has beyond that which Docker needs.
fn excess(spec: &CreateNetwork) -> Option<String> {
    let size = |bits: u8, prefix: u8| {
        1_u128
            .checked_shl((bits - prefix).into())
            .unwrap_or(u128::MAX)
    };
    let is_larger = |bits: u8, prefix: u8| {
        let sizes = spec
            .subnets
            .iter()
            .filter(|net| net.max_prefix_len() == bits)
            .map(IpNet::prefix_len)
            .map(|own| size(bits, own));
        sizes.fold(0, u128::saturating_add) > size(bits, prefix)
    };
    let addresses = spec.subnets.len() + spec.ranges.len() + spec.gateways.len() + spec.kept.len();
    let options = spec.options.iter().chain(&spec.labels);
    let mut labels = spec.labels.keys();
    if !labels.all(|name| name.starts_with(ClusterNetwork::COMPOSE_LABELS)) {
        Some("labels other than those of Docker Compose".to_owned())
    } else if is_larger(32, IPV4_PREFIX) {
        Some(format!("more IPv4 addresses than a /{IPV4_PREFIX}"))
    } else if is_larger(128, IPV6_PREFIX) {
        Some(format!("more IPv6 addresses than a /{IPV6_PREFIX}"))
    } else if addresses > MAX_ADDRESSES {
        Some(format!(
            "more than {MAX_ADDRESSES} subnets, ranges and reserved addresses"
        ))
    } else if options
        .map(|(key, value)| key.len() + value.len())
        .sum::<usize>()
        > MAX_OPTIONS
    {
        Some(format!(
            "more than {MAX_OPTIONS} bytes of options and labels"
        ))
    } else {
        None
    }
}
