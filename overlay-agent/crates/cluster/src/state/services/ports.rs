//! Published ports: which are requested, and which are free.

use std::{collections::BTreeSet, net::IpAddr, ops::RangeInclusive};

use overlay_model::{EndpointMode, PortSpec, Protocol, PublishMode, PublishedPort, ServiceId};

use super::{
    super::{Change, Cluster, State, entry::Entry},
    ServiceRefusal, check,
    requests::PortPattern,
};

/// The range for automatically chosen ports, as in Docker.
const AUTOMATIC_PORTS: RangeInclusive<u16> = 30_000..=32_767;

impl State {
    /// Whether a service could have both `dnsrr` and a port in the routing mesh after a change.
    pub fn may_have_dnsrr_ports(&self, change: &Change) -> bool {
        let is_ingress = |port: &PortSpec| port.mode == PublishMode::Ingress;
        if let Change::CreateService(spec) = change {
            return spec.mode == EndpointMode::Dnsrr && spec.ports.iter().any(is_ingress);
        }
        let (Change::UpdateService { service, edit }, Some(cluster)) = (change, &self.cluster)
        else {
            return false;
        };
        cluster.services.get(*service).is_some_and(|known| {
            edit.mode.unwrap_or(known.mode) == EndpointMode::Dnsrr
                && (edit.add_ports.iter().any(is_ingress)
                    || known.ports.iter().any(|it| it.mode == PublishMode::Ingress))
        })
    }
}

impl Cluster {
    /// The ports of a service: the present and the requested ones. Requesting a present port only changes who may use it.
    pub(super) fn ports_of(
        &self,
        service: ServiceId,
        present: &BTreeSet<PublishedPort>,
        requested: &[PortSpec],
        mode: EndpointMode,
        entry: &Entry,
    ) -> Result<BTreeSet<PublishedPort>, ServiceRefusal> {
        if requested.iter().any(PortSpec::is_too_long) {
            return Err(ServiceRefusal::PortRange);
        }
        let mut ports: Vec<PublishedPort> = present.iter().cloned().collect();
        // Ports with a given number come first: a port that is chosen here must not conflict with them.
        let (chosen, open): (Vec<&PortSpec>, Vec<&PortSpec>) =
            requested.iter().partition(|spec| spec.published.is_some());
        for spec in chosen {
            let port = of_all_addresses(spec).at(0);
            // A port that is requested twice stays an error.
            if present.iter().any(|present| present.is_alike(&port)) {
                ports.retain(|present| !present.is_alike(&port));
            }
            ports.push(port);
        }
        for spec in open {
            if spec.target == 0 {
                return Err(ServiceRefusal::PortZero);
            }
            let spec = of_all_addresses(spec);
            let free = self
                .free_port(&ports, spec.protocol, spec.following)
                .ok_or(ServiceRefusal::NoPortLeft {
                    protocol: spec.protocol,
                })?;
            ports.push(spec.at(free));
        }
        check::ports(&ports, mode, entry)?;
        for port in &ports {
            if let Some((other, theirs)) = self.services.conflicting(service, port) {
                return Err(ServiceRefusal::PortInUse {
                    port: port.published.max(theirs.published),
                    protocol: port.protocol,
                    service: other.name.clone(),
                    id: other.id,
                    mode: theirs.mode,
                });
            }
        }
        Ok(ports.into_iter().collect())
    }

    /// The lowest port that no service publishes on any address, and so many after it.
    fn free_port(&self, own: &[PublishedPort], protocol: Protocol, following: u16) -> Option<u16> {
        let theirs = self.services.iter().flat_map(|service| &service.ports);
        let mut taken: Vec<RangeInclusive<u16>> = theirs
            .chain(own)
            .filter(|port| port.protocol == protocol)
            .map(PublishedPort::ports)
            .collect();
        taken.sort_unstable_by_key(|ports| *ports.start());
        let mut free = *AUTOMATIC_PORTS.start();
        for ports in taken {
            if *ports.start() > free.saturating_add(following) {
                break;
            }
            free = free.max(ports.end().saturating_add(1));
        }
        let last = free.checked_add(following)?;
        (last <= *AUTOMATIC_PORTS.end()).then_some(free)
    }
}

/// Removes the ports that match a pattern, also from ranges; refuses if none does.
pub(super) fn remove(
    name: &str,
    ports: &mut BTreeSet<PublishedPort>,
    pattern: PortPattern,
) -> Result<(), ServiceRefusal> {
    let targets = pattern.target..=pattern.target.saturating_add(pattern.following);
    let left = ports.iter().flat_map(|port| {
        let offset = pattern.target.wrapping_sub(port.target);
        let is_meant = (port.protocol, port.mode) == (pattern.protocol, pattern.mode)
            && pattern
                .address
                .is_none_or(|address| port.address == Some(address))
            && pattern
                .published
                .is_none_or(|published| published == port.published.wrapping_add(offset));
        if is_meant {
            port.without(&targets)
        } else {
            vec![port.clone()]
        }
    });
    let left: BTreeSet<PublishedPort> = left.collect();
    let is_changed = left != *ports;
    *ports = left;
    if !is_changed {
        return Err(ServiceRefusal::NotPublished {
            service: name.to_owned(),
            port: pattern.target,
            protocol: pattern.protocol,
        });
    }
    Ok(())
}

/// The unspecified address means all addresses.
fn of_all_addresses(spec: &PortSpec) -> PortSpec {
    PortSpec {
        address: spec
            .address
            .filter(|address| !IpAddr::is_unspecified(address)),
        ..spec.clone()
    }
}
