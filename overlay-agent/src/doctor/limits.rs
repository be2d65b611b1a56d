//! Subnets and bridges that are nearly full.

use overlay_api::types::Check;
use overlay_metrics::{Limit, LimitKind};
use overlay_model::count;

use super::{finding, is_nearly_full, some_of};
use crate::host_network::docker_bridges::MAX_PORTS;

/// `waiting` is the number of tasks to which Docker has given no addresses.
pub(super) fn nearly_full(limits: &[Limit], waiting: u64) -> Vec<Check> {
    let of = |kinds: &[LimitKind]| -> Vec<&Limit> {
        let limits = limits.iter().filter(|it| kinds.contains(&it.kind));
        limits
            .filter(|it| is_nearly_full(it.used, it.size))
            .collect()
    };
    let subnets = own_subnets(&of(&[LimitKind::Ipv4Subnet, LimitKind::Ipv6Subnet]));
    let ingress = of(&[LimitKind::Ingress])
        .first()
        .map(|it| ingress(it, waiting));
    let bridges = bridges(&of(&[LimitKind::Bridge]));
    [subnets, ingress, bridges].into_iter().flatten().collect()
}

/// Bridges that have nearly as many ports as the kernel's `backlog` has places.
pub(super) fn flooding(limits: &[Limit], backlog: usize) -> Option<Check> {
    let bridges = limits.iter().filter(|it| it.kind == LimitKind::Bridge);
    let fullest = bridges.max_by_key(|it| it.used)?;
    let (Limit { used, network, .. }, places) = (fullest, backlog as u64);
    (backlog <= MAX_PORTS && is_nearly_full(*used, places)).then(|| {
        finding(
            *used > places,
            "bridge ports",
            format!(
                "the bridge of Docker's network {network} has {used} ports; beyond {backlog}, the oldest containers get no ARP requests"
            ),
            "run `sysctl -w net.core.netdev_max_backlog=4096`, and add that setting to a file in /etc/sysctl.d",
        )
    })
}

/// Released addresses of these subnets are reused at once.
fn own_subnets(limits: &[&Limit]) -> Option<Check> {
    let remedy = "remove services, or use a network with a larger --subnet: each task and each virtual IP takes an address, \
                  and without a free one no task starts";
    summary(limits, "addresses", "in use in network", remedy)
}

fn bridges(limits: &[&Limit]) -> Option<Check> {
    let remedy = "a container cannot start when its bridge is full; move services to networks of this driver, and list their ports in the \
                  label overlay.publish instead of `ports:`";
    summary(
        limits,
        "bridge ports",
        "ports in use on this host's bridge of Docker's network",
        remedy,
    )
}

fn summary(limits: &[&Limit], name: &str, text: &str, remedy: &str) -> Option<Check> {
    let describe = |it: &&Limit| format!("{} of {} {text} {}", it.used, it.size, it.network);
    let found: Vec<String> = limits.iter().map(describe).collect();
    let is_full = limits.iter().any(|it| it.used >= it.size);
    (!found.is_empty()).then(|| finding(is_full, name, some_of(&found), remedy))
}

fn ingress(limit: &Limit, waiting: u64) -> Check {
    let Limit {
        network,
        used,
        size,
        ..
    } = limit;
    let is_outage = waiting > size.saturating_sub(*used);
    let mut detail =
        format!("{used} of {size} addresses in use in Docker's ingress network {network}");
    if is_outage {
        detail = format!("{detail}, so {} cannot start", count(waiting, "task"));
    }
    let remedy = "each task of a service with `ports:` takes one of them; list the ports in the label overlay.publish instead, \
                  or recreate the ingress network with a larger --subnet";
    finding(is_outage, "ingress network", detail, remedy)
}

#[cfg(test)]
mod tests {
    use overlay_api::types::CheckVerdict::{Fail, Warn};

    use super::*;

    #[test]
    fn a_limit_warns_when_it_is_near_and_fails_when_tasks_cannot_start() {
        use LimitKind::*;
        for (kind, used, size, waiting, expected) in [
            (Ingress, 200, 253, 5, None),
            (Ingress, 240, 253, 5, Some(Warn)),
            (Ingress, 253, 253, 0, Some(Warn)),
            (Ingress, 253, 253, 1, Some(Fail)),
            (Bridge, 895, 1023, 0, None),
            (Bridge, 1000, 1023, 0, Some(Warn)),
            (Bridge, 1023, 1023, 0, Some(Fail)),
            (Ipv4Subnet, 240, 253, 0, Some(Warn)),
            (Ipv6Subnet, 253, 253, 0, Some(Fail)),
        ] {
            let limit = Limit {
                kind,
                network: "blue".to_owned(),
                used,
                size,
            };

            let verdict = nearly_full(&[limit], waiting).pop().map(|it| it.verdict);

            assert_eq!(verdict, expected, "{kind:?} with {used}");
        }
    }

    #[test]
    fn a_bridge_warns_before_it_outgrows_the_backlog() {
        for (used, backlog, expected) in [
            (787, 1000, None),
            (900, 1000, Some(Warn)),
            (1001, 1000, Some(Fail)),
            (1001, 4096, None),
        ] {
            let bridge = Limit {
                kind: LimitKind::Bridge,
                network: "docker_gwbridge".to_owned(),
                used,
                size: 1023,
            };

            assert_eq!(flooding(&[bridge], backlog).map(|it| it.verdict), expected);
        }
    }
}
