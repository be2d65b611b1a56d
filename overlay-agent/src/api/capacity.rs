//! Whether the eBPF maps can hold a service before the managers store it. The sizes are those of this node: nodes with
//! smaller ones leave out what does not fit, and `overlay doctor` says so there.

use std::{collections::BTreeSet, net::IpAddr};

use overlay_api::ApiError;
use overlay_model::{
    ClusterNetwork, ClusterService, ClusterView, Limits, PortPrefix, PortSpec, Protocol,
    PublishedPort,
};

use crate::host_network::MAX_SOCKETS;

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Entries {
    vips: usize,
    ports: usize,
    ranges: usize,
    clients: usize,
}

impl Entries {
    /// What ports and virtual addresses in these networks take.
    pub(crate) fn new<'a>(
        ports: &[PortSpec],
        networks: impl Iterator<Item = &'a ClusterNetwork>,
    ) -> Self {
        let vips = networks.map(|network| network.network.subnets.len());
        let ports = ports.iter().map(|spec| Self::of_port(&spec.at(1)));
        let vips = Self {
            vips: vips.sum(),
            ..Self::default()
        };
        ports.fold(vips, Self::and)
    }

    fn of_service(service: &ClusterService) -> Self {
        let vips = Self {
            vips: service.networks.values().map(Vec::len).sum(),
            ..Self::default()
        };
        let ports = service.ports.iter().map(Self::of_port);
        ports.fold(vips, Self::and)
    }

    /// A port at all addresses has an entry for each family.
    fn of_port(port: &PublishedPort) -> Self {
        let all = [IpAddr::from([0; 4]), IpAddr::from([0; 16])];
        let families = port.address.map_or(2, |_| 1);
        let key = port.key(all[0]);
        let prefixes = if key.is_range() {
            PortPrefix::all_of(&key, &BTreeSet::new()).count()
        } else {
            0
        };
        Self {
            vips: 0,
            ports: families,
            ranges: prefixes * families,
            clients: port.from.len(),
        }
    }

    fn and(self, other: Self) -> Self {
        Self {
            vips: self.vips + other.vips,
            ports: self.ports + other.ports,
            ranges: self.ranges + other.ranges,
            clients: self.clients + other.clients,
        }
    }
}

/// Fails if a range is too long to be reserved by sockets, where programs at `bind` cannot do it.
pub(crate) fn check_ranges(ports: &[PortSpec], are_binds_checked: bool) -> Result<(), ApiError> {
    let is_too_long = |spec: &&PortSpec| {
        let needs_sockets = !are_binds_checked || spec.protocol == Protocol::Sctp;
        needs_sockets && spec.following >= MAX_SOCKETS
    };
    let Some(spec) = ports.iter().find(is_too_long) else {
        return Ok(());
    };
    let count = u32::from(spec.following) + 1;
    let problem = format!(
        "a range of {count} {} ports is too large for this node",
        spec.protocol
    );
    Err(ApiError::conflict(problem).with_help(format!(
        "publish at most {MAX_SOCKETS} ports at once; larger TCP and UDP ranges require socket load balancing \
         (services.socket_lb)"
    )))
}

/// Fails if the new entries do not fit beside those of all services.
pub(crate) fn check(limits: &Limits, view: &ClusterView, new: Entries) -> Result<(), ApiError> {
    let services = view.services.values();
    let present = services.map(|service| Entries::of_service(service));
    let all = present.fold(new, Entries::and);
    for (what, key, added, count, limit) in [
        ("virtual IPs", "vips", new.vips, all.vips, limits.vips),
        (
            "published ports",
            "ports",
            new.ports,
            all.ports,
            limits.ports,
        ),
        ("port ranges", "ports", new.ranges, all.ranges, limits.ports),
        (
            "allowed client subnets",
            "ports",
            new.clients,
            all.clients,
            limits.ports,
        ),
    ] {
        if added > 0 && count > limit as usize {
            let problem = format!(
                "too many {what}: all services together would need {count} map entries, and the limit is {limit}"
            );
            let help = format!(
                "raise datapath.limits.{key} on every node and restart its agent, or publish fewer ports; a port \
                 range needs only a few entries, whatever its size"
            );
            return Err(ApiError::conflict(problem).with_help(help));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use overlay_model::{PublishMode, ServiceId};

    use super::*;

    fn spec(published: u16, following: u16) -> PortSpec {
        PortSpec {
            protocol: Protocol::Udp,
            published: Some(published),
            target: published,
            mode: PublishMode::Ingress,
            address: None,
            following,
            from: BTreeSet::new(),
        }
    }

    fn limits(ports: u32) -> Limits {
        Limits {
            endpoints: 1,
            routes: 1,
            blocks: 1,
            peers: 1,
            networks: 1,
            vips: 1,
            ports,
            backends: 1,
            slots: 1,
            flows: 1,
            new_flows: 1,
            sockets: 1,
        }
    }

    #[test]
    fn a_range_takes_little_room_whatever_its_length() {
        let view = ClusterView::default();
        let long = [spec(1, 60_000)];

        let entries = Entries::new(&long, std::iter::empty());

        assert_eq!(entries.ports, 2);
        assert!(entries.ranges <= 60, "{entries:?}");
        check(&limits(60), &view, entries).unwrap();
    }

    #[test]
    fn what_does_not_fit_is_refused_by_name() {
        let one_by_one: Vec<PortSpec> = (1..=50).map(|port| spec(port, 0)).collect();
        let new = Entries::new(&one_by_one, std::iter::empty());
        let service = overlay_model::ClusterService {
            id: ServiceId::from_random(1),
            name: "web".to_owned(),
            networks: std::collections::BTreeMap::new(),
            mode: overlay_model::EndpointMode::Vip,
            ports: [spec(80, 0).at(80)].into(),
            direct_return: false,
            drain_s: 0,
            health: None,
            labels: std::collections::BTreeMap::new(),
            options: std::collections::BTreeMap::new(),
            created: 0,
            updated: 0,
            version: 1,
        };
        let view = ClusterView {
            services: [(service.id, service.into())].into(),
            ..ClusterView::default()
        };

        let refused = check(&limits(101), &view, new).unwrap_err();

        assert_eq!(
            refused.error,
            "too many published ports: all services together would need 102 map entries, and the limit is 101"
        );
        check(&limits(102), &view, new).unwrap();
    }

    #[test]
    fn a_long_range_takes_programs_at_bind() {
        let long = [spec(10_000, 10_000)];

        check_ranges(&long, true).unwrap();
        assert!(check_ranges(&long, false).is_err());
        check_ranges(&[spec(10_000, 1023)], false).unwrap();
    }
}
