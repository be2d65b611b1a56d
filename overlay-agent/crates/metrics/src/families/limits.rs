//! How full subnets and Docker's bridges are.

use super::traffic::LIMIT;
use crate::{Limit, LimitKind, family::Family};

/// Those of the fullest limits.
pub(super) fn families(limits: &[Limit]) -> [Family; 2] {
    let mut used = Family::new(
        "overlay_limit_used",
        "Addresses of a subnet, or ports of one of Docker's bridges, that are in use",
    );
    let mut size = Family::new(
        "overlay_limit_size",
        "Addresses that a subnet has for tasks and services, or ports that a bridge can have",
    );
    let mut fullest = Vec::from_iter(limits);
    fullest.sort_by_key(|it| it.size.saturating_mul(100) / it.used.max(1));
    for limit in fullest.into_iter().take(LIMIT) {
        let kind = match limit.kind {
            LimitKind::Ipv4Subnet => "ipv4-subnet",
            LimitKind::Ipv6Subnet => "ipv6-subnet",
            LimitKind::Ingress => "ingress",
            LimitKind::Bridge => "bridge",
        };
        let labels = [
            ("limit", kind.to_owned()),
            ("network", limit.network.clone()),
        ];
        used.add(labels.clone(), limit.used);
        // The text format has no larger integers.
        size.add(labels, limit.size.min(i64::MAX.cast_unsigned()));
    }
    [used, size]
}
