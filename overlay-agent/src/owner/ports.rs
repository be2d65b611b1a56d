//! The published ports of a single endpoint: chooses those that the request leaves open, and reserves them on the host.

use std::{net::IpAddr, ops::RangeInclusive};

use overlay_api::ApiError;
use overlay_datapath::control::{OperationErrorKind, planner};
use overlay_model::{ClusterView, PortKey, PortRequest, PublishMode, PublishedPort, ServiceId};

use super::{Owner, addresses::Chosen, interface::refused};

/// Range of automatically chosen ports, the same as Docker's.
const DYNAMIC_PORTS: RangeInclusive<u16> = 32_768..=60_999;

/// How many ports are tried before the range counts as full.
const MAX_ATTEMPTS: u16 = 1024;

impl Owner {
    /// Chooses and reserves the ports of an endpoint with these addresses. If one fails, none is reserved.
    pub(crate) fn reserve_ports(
        &mut self,
        requests: impl IntoIterator<Item = PortRequest>,
        chosen: &Chosen,
    ) -> Result<Vec<PublishedPort>, ApiError> {
        let addresses: Vec<IpAddr> = chosen.addresses().collect();
        let mut ports = Vec::new();
        for request in requests {
            match self.publish_one(&request, &addresses, &ports) {
                Ok(port) => ports.push(port),
                Err(error) => {
                    self.release_ports(&ports, &addresses);
                    return Err(error);
                }
            }
        }
        Ok(ports)
    }

    /// Checks that no task of another service on this node has a `mode=host` port of this one. For its own services,
    /// Docker's scheduler does that.
    pub(crate) fn check_host_ports(
        &self,
        view: &ClusterView,
        id: ServiceId,
    ) -> Result<(), ApiError> {
        let Some(service) = view.services.get(&id).filter(|it| !it.is_of_docker()) else {
            return Ok(());
        };
        let ports = service.ports.iter();
        for port in ports.filter(|port| port.mode == PublishMode::Host) {
            let rival = |other: ServiceId| {
                let other = view.services.get(&other).filter(|other| other.id != id)?;
                other.ports.iter().any(|it| it.meets(port)).then_some(other)
            };
            let directory = self.shared.directory();
            let mut tasks = directory.iter();
            if let Some((task, other)) = tasks.find_map(|it| Some((it, rival(it.service?)?))) {
                return Err(ApiError::conflict(format!(
                    "port {}/{} of this node is in use by task {} of service {}",
                    port.published, port.protocol, task.name, other.name
                ))
                .with_help("start the task on another node, or stop that one"));
            }
        }
        Ok(())
    }

    pub(crate) fn release_ports(&mut self, ports: &[PublishedPort], addresses: &[IpAddr]) {
        let all = ports.iter();
        let keys = all.flat_map(|port| planner::port_keys(port, addresses.iter().copied()));
        let keys: Vec<PortKey> = keys.collect();
        self.reconciler.release(keys);
    }

    /// `own`: the ports that this endpoint has reserved so far.
    fn publish_one(
        &mut self,
        request: &PortRequest,
        addresses: &[IpAddr],
        own: &[PublishedPort],
    ) -> Result<PublishedPort, ApiError> {
        let spec = &request.spec;
        if spec.is_too_long() {
            return Err(ApiError::bad_request(
                "invalid port range: the last port exceeds 65535",
            ));
        }
        if let Some(published) = spec.published {
            let port = spec.at(published);
            let reserved = self.reconciler.reserve(&keys_of(&port, addresses)?);
            reserved.map_err(|error| refused(&error))?;
            return Ok(port);
        }
        let (range, candidates) = match request.among.clone() {
            Some(among) => (among.clone(), among.collect()),
            None => (DYNAMIC_PORTS, dynamic_ports(spec.following)),
        };
        let candidates = candidates.into_iter().map(|port| spec.at(port));
        for port in candidates.filter(|port| !own.iter().any(|own| own.meets(port))) {
            match self.reconciler.reserve(&keys_of(&port, addresses)?) {
                Ok(()) => return Ok(port),
                Err(error) if error.kind == OperationErrorKind::Taken => {}
                Err(error) => return Err(refused(&error)),
            }
        }
        Err(ApiError::conflict(format!(
            "no free port in the range {}-{}",
            range.start(),
            range.end()
        ))
        .with_help("specify another port to publish"))
    }
}

/// Ports to try, from a random one on. After each, `following` more fit into the range.
fn dynamic_ports(following: u16) -> Vec<u16> {
    let count = DYNAMIC_PORTS.end() - DYNAMIC_PORTS.start() + 1;
    let count = count.saturating_sub(following);
    let first = rand::random::<u16>().checked_rem(count).unwrap_or_default();
    (0..MAX_ATTEMPTS.min(count))
        .map(|step| DYNAMIC_PORTS.start() + (first + step) % count)
        .collect()
}

/// Fails if the host address is in a family that the network does not have.
fn keys_of(port: &PublishedPort, addresses: &[IpAddr]) -> Result<Vec<PortKey>, ApiError> {
    let keys: Vec<PortKey> = planner::port_keys(port, addresses.iter().copied()).collect();
    if !keys.is_empty() {
        return Ok(keys);
    }
    let at = port.address.map(|address| address.to_string());
    Err(ApiError::bad_request(format!(
        "cannot publish on {}: the endpoint has no address in the same IP family",
        at.unwrap_or_else(|| port.to_string())
    ))
    .with_help("publish the port on an address in an IP family that the network uses"))
}
