//! The published ports of a single endpoint: chooses those that the request leaves open, and reserves them on the host.

use std::{net::IpAddr, ops::RangeInclusive};

use overlay_api::ApiError;
use overlay_datapath::control::{OperationError, OperationErrorKind, planner};
use overlay_model::{MASQUERADE_PORTS, PortKey, PortSpec, PublishedPort};

use super::{Owner, addresses::Chosen};

/// Range of automatically chosen ports, the same as Docker's.
const DYNAMIC_PORTS: RangeInclusive<u16> = 32_768..=60_999;

/// How many ports are tried before the range counts as full.
const MAX_ATTEMPTS: u16 = 1024;

impl Owner {
    /// Chooses and reserves the ports of an endpoint with these addresses. If one fails, none is reserved.
    pub(crate) fn reserve_ports(
        &mut self,
        specs: &[PortSpec],
        chosen: &Chosen,
    ) -> Result<Vec<PublishedPort>, ApiError> {
        let addresses: Vec<IpAddr> = chosen.addresses().collect();
        let mut ports = Vec::with_capacity(specs.len());
        for spec in specs {
            match self.publish_one(spec, &addresses) {
                Ok(port) => ports.push(port),
                Err(error) => {
                    self.release_ports(&ports, &addresses);
                    return Err(error);
                }
            }
        }
        Ok(ports)
    }

    pub(crate) fn release_ports(&mut self, ports: &[PublishedPort], addresses: &[IpAddr]) {
        let all = ports.iter();
        let keys = all.flat_map(|port| planner::port_keys(port, addresses.iter().copied()));
        let keys: Vec<PortKey> = keys.collect();
        self.reconciler.release(keys);
    }

    fn publish_one(
        &mut self,
        spec: &PortSpec,
        addresses: &[IpAddr],
    ) -> Result<PublishedPort, ApiError> {
        if spec.is_too_long() {
            return Err(ApiError::bad_request(
                "invalid port range: the last port exceeds 65535",
            ));
        }
        let Some(published) = spec.published else {
            return self.publish_any(spec, addresses);
        };
        let port = spec.at(published);
        check(&port)?;
        self.reserve(&port, addresses).map_err(refused)?;
        Ok(port)
    }

    fn publish_any(
        &mut self,
        spec: &PortSpec,
        addresses: &[IpAddr],
    ) -> Result<PublishedPort, ApiError> {
        // All ports of a range must fit.
        let count = DYNAMIC_PORTS.end() - DYNAMIC_PORTS.start() + 1;
        let count = count.saturating_sub(spec.following);
        let attempts = MAX_ATTEMPTS.min(count);
        let first = rand::random::<u16>().checked_rem(count).unwrap_or_default();
        for step in 0..attempts {
            let port = spec.at(DYNAMIC_PORTS.start() + first.wrapping_add(step) % count);
            match self.reserve(&port, addresses) {
                Ok(()) => return Ok(port),
                Err(PublishError::Port(error)) if is_taken(&error) => {}
                Err(error) => return Err(refused(error)),
            }
        }
        Err(ApiError::conflict(format!(
            "no free port in the range {}-{}",
            DYNAMIC_PORTS.start(),
            DYNAMIC_PORTS.end()
        ))
        .with_help("specify the port to publish"))
    }

    fn reserve(&mut self, port: &PublishedPort, addresses: &[IpAddr]) -> Result<(), PublishError> {
        let keys = planner::port_keys(port, addresses.iter().copied());
        let keys: Vec<PortKey> = keys.collect();
        if keys.is_empty() {
            return Err(PublishError::Family(port.clone()));
        }
        self.reconciler.reserve(&keys).map_err(PublishError::Port)
    }
}

/// Why a port is not published.
enum PublishError {
    /// The host address is in a family that the network does not have.
    Family(PublishedPort),
    /// It is in use, or the system refuses it.
    Port(OperationError),
}

fn is_taken(error: &OperationError) -> bool {
    error.kind == OperationErrorKind::Taken
}

fn check(port: &PublishedPort) -> Result<(), ApiError> {
    if port.ports().end() < MASQUERADE_PORTS.start() {
        return Ok(());
    }
    let published = port.published.max(*MASQUERADE_PORTS.start());
    Err(
        ApiError::bad_request(format!("port {published} cannot be published")).with_help(format!(
            "ports {}-{} are reserved for outgoing connections from containers",
            MASQUERADE_PORTS.start(),
            MASQUERADE_PORTS.end()
        )),
    )
}

fn refused(error: PublishError) -> ApiError {
    match error {
        PublishError::Family(port) => {
            let at = port.address.map(|address| address.to_string());
            ApiError::bad_request(format!(
                "cannot publish on {}: the endpoint has no address in the same IP family",
                at.unwrap_or_else(|| port.to_string())
            ))
            .with_help("publish the port on an address in an IP family that the network uses")
        }
        PublishError::Port(error) if is_taken(&error) => {
            ApiError::conflict(error.source.to_string())
                .with_help("publish a different port, or free this one")
        }
        PublishError::Port(error) => ApiError::internal(&error),
    }
}
