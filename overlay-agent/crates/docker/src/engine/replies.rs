//! Reads the replies of Docker's API.

use std::collections::BTreeSet;

use bollard::models::{
    ContainerInspectResponse, EndpointPortConfig, EndpointPortConfigProtocolEnum,
    EndpointPortConfigPublishModeEnum, EndpointSettings, EndpointSpecModeEnum, EventMessage,
    EventMessageTypeEnum, HealthStatusEnum, Network, Service,
};
use ipnet::IpNet;
use overlay_model::{PortSpec, Protocol, PublishMode, SHORT_ID, TaskState};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::{Container, ContainerEndpoint, EngineEvent, EngineNetwork, EngineService};
use crate::NETWORK_OPTION;

pub(super) fn container(found: ContainerInspectResponse) -> Container {
    let id = found.id.unwrap_or_default();
    let name = found.name.unwrap_or_default();
    let name = name.trim_start_matches('/').to_owned();
    let config = found.config.unwrap_or_default();
    let state = found.state.unwrap_or_default();
    let health = state.health.and_then(|health| health.status);
    let started = OffsetDateTime::parse(&state.started_at.unwrap_or_default(), &Rfc3339);
    let settings = found.network_settings.unwrap_or_default();
    let networks = settings.networks.unwrap_or_default().into_values();
    Container {
        namespace: settings.sandbox_key.unwrap_or_default().into(),
        labels: config.labels.unwrap_or_default().into_iter().collect(),
        health: match health {
            Some(HealthStatusEnum::STARTING) => TaskState::Starting,
            Some(HealthStatusEnum::UNHEALTHY) => TaskState::Unhealthy,
            _ => TaskState::Running,
        },
        started_ns: started.map_or(0, OffsetDateTime::unix_timestamp_nanos),
        stop_signal: config.stop_signal.unwrap_or_default(),
        endpoints: networks.map(|found| endpoint(found, &name, &id)).collect(),
        id,
        name,
    }
}

pub(super) fn network(found: Network) -> EngineNetwork {
    let mut options = found.options.unwrap_or_default();
    let config = found.ipam.and_then(|ipam| ipam.config).unwrap_or_default();
    let subnets = config.into_iter().filter_map(|range| {
        let gateway = range.gateway.and_then(|gateway| gateway.parse().ok());
        Some((range.subnet?.parse().ok()?, gateway))
    });
    EngineNetwork {
        id: found.id.unwrap_or_default(),
        name: found.name.unwrap_or_default(),
        driver: found.driver.unwrap_or_default(),
        network: options.remove(NETWORK_OPTION),
        subnets: subnets.collect(),
        is_internal: found.internal.unwrap_or_default(),
        labels: found.labels.unwrap_or_default().into_iter().collect(),
        options: options.into_iter().collect(),
        ..EngineNetwork::default()
    }
}

/// The names are Docker's own list of them where it has one (26 and later).
fn endpoint(found: EndpointSettings, container: &str, id: &str) -> ContainerEndpoint {
    let names = found.dns_names.or(found.aliases).unwrap_or_default();
    let short = id.get(..SHORT_ID).unwrap_or(id).to_owned();
    let names = names.into_iter().chain([short]);
    let mut aliases: Vec<String> = names.filter(|name| name != container).collect();
    aliases.sort();
    aliases.dedup();
    ContainerEndpoint {
        id: found.endpoint_id.unwrap_or_default(),
        network: found.network_id.unwrap_or_default(),
        aliases,
    }
}

pub(super) fn service(found: Service) -> EngineService {
    let spec = found.spec.unwrap_or_default();
    let endpoint = found.endpoint.unwrap_or_default();
    // Old clients of Docker's put them into the service itself.
    let of_tasks = spec.task_template.and_then(|template| template.networks);
    let networks = of_tasks.or(spec.networks).unwrap_or_default().into_iter();
    let networks: Vec<String> = networks.filter_map(|network| network.target).collect();
    let wanted = spec.endpoint_spec.unwrap_or_default();
    let wanted_ports = wanted.ports.unwrap_or_default();
    let ports = endpoint.ports.unwrap_or_default();
    let given = endpoint.virtual_ips.unwrap_or_default();
    let has_address = |network: &String| {
        let mut given = given.iter();
        given.any(|address| address.network_id.as_ref() == Some(network))
    };
    let is_virtual = wanted.mode != Some(EndpointSpecModeEnum::DNSRR);
    let addresses = given.iter().filter_map(|address| address.addr.as_deref());
    EngineService {
        id: found.id.unwrap_or_default(),
        name: spec.name.unwrap_or_default(),
        is_virtual,
        is_pending: wanted_ports.len() != ports.len()
            || is_virtual && !networks.iter().all(has_address),
        addresses: addresses
            .filter_map(|address| Some(address.parse::<IpNet>().ok()?.addr()))
            .collect(),
        ports: PortSpec::joined(ports.iter().filter_map(mesh_port)),
        networks,
    }
}

/// A port that every node publishes. Docker itself publishes those of mode `host`, container by container.
fn mesh_port(port: &EndpointPortConfig) -> Option<PortSpec> {
    let number = |port: Option<i64>| u16::try_from(port?).ok().filter(|port| *port != 0);
    if port.publish_mode == Some(EndpointPortConfigPublishModeEnum::HOST) {
        return None;
    }
    Some(PortSpec {
        protocol: match port.protocol {
            Some(EndpointPortConfigProtocolEnum::UDP) => Protocol::Udp,
            Some(EndpointPortConfigProtocolEnum::SCTP) => Protocol::Sctp,
            _ => Protocol::Tcp,
        },
        published: Some(number(port.published_port)?),
        target: number(port.target_port)?,
        mode: PublishMode::Ingress,
        address: None,
        following: 0,
        from: BTreeSet::new(),
    })
}

pub(super) fn event(message: EventMessage) -> Option<EngineEvent> {
    let action = message.action.unwrap_or_default();
    let actor = message.actor.unwrap_or_default();
    let id = actor.id.unwrap_or_default();
    let mut attributes = actor.attributes.unwrap_or_default();
    match (message.typ?, action.as_str()) {
        (EventMessageTypeEnum::CONTAINER, "start" | "rename") => Some(EngineEvent::Container(id)),
        (EventMessageTypeEnum::CONTAINER, "die") => Some(EngineEvent::Ended(id)),
        (EventMessageTypeEnum::CONTAINER, "destroy") => Some(EngineEvent::Removed(id)),
        (EventMessageTypeEnum::CONTAINER, "kill") => Some(EngineEvent::Signalled {
            container: id,
            signal: attributes.remove("signal")?.parse().ok()?,
            at_ns: message.time_nano.map_or(i128::MAX, i128::from),
        }),
        (EventMessageTypeEnum::CONTAINER, action) => action
            .starts_with("health_status")
            .then_some(EngineEvent::Container(id)),
        (EventMessageTypeEnum::NETWORK, "connect") => {
            let container = attributes.remove("container");
            container.map(EngineEvent::Container)
        }
        (EventMessageTypeEnum::NETWORK, "create" | "remove" | "destroy") => {
            Some(EngineEvent::Networks)
        }
        (EventMessageTypeEnum::SERVICE, _) => Some(EngineEvent::Services),
        _ => None,
    }
}
