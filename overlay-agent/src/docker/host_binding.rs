//! A stack cannot bind a port to an address, so administrators set `host_binding_ipv4` on `docker_gwbridge`. It also holds for
//! the ports that our gateway publishes in Docker's place.

use std::net::IpAddr;

use overlay_docker::engine::EngineNetwork;
use overlay_model::PortRequest;

use crate::{
    agent::docker::records::{BridgeRecord, RecordError, Records},
    host_network::docker_gateway,
};

const OPTION: &str = "com.docker.network.bridge.host_binding_ipv4";

const RECORD: &str = "gateway";

/// Takes the option from a list of Docker's networks.
pub(super) fn note(records: &Records, networks: &[EngineNetwork]) -> Result<(), RecordError> {
    let Some(bridge) = networks.iter().find(|it| it.name == docker_gateway::NAME) else {
        return Ok(());
    };
    let address = bridge
        .options
        .get(OPTION)
        .and_then(|it| it.parse::<IpAddr>().ok());
    let wanted = address
        .filter(|it| !it.is_unspecified())
        .map(|host_binding| BridgeRecord { host_binding });
    match wanted {
        wanted if wanted == records.bridges.get(RECORD) => {}
        Some(record) => records.bridges.put(RECORD, record)?,
        None => drop(records.bridges.take(RECORD)),
    }
    Ok(())
}

pub(super) fn apply(records: &Records, mut ports: Vec<PortRequest>) -> Vec<PortRequest> {
    if let Some(bridge) = records.bridges.get(RECORD) {
        for port in &mut ports {
            port.spec.address.get_or_insert(bridge.host_binding);
        }
    }
    ports
}
