//! Reasons to refuse a request about a service.

use overlay_model::{ClusterService, Protocol, PublishMode, ServiceId};
use serde::{Deserialize, Serialize};

use super::super::RefusalKind;

/// The reason why a request about a service was refused, with Docker's error message if it has one.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error, Serialize, Deserialize)]
pub enum ServiceRefusal {
    #[error("service {service} not found")]
    NotFound { service: String },
    #[error("service {service} is ambiguous ({count} matches found)")]
    Ambiguous { service: String, count: usize },
    #[error("invalid service name `{name}`: {problem}")]
    Name { name: String, problem: String },
    #[error("name conflicts with an existing object: service {name} already exists")]
    Exists { name: String },
    #[error("service ID {id} is in use by service {other}")]
    IdTaken {
        id: ServiceId,
        /// The other service's name.
        other: String,
    },
    #[error("label {label} not found on service {service}")]
    NoLabel { service: String, label: String },
    #[error("invalid option {option}={value}: {problem}")]
    Option {
        option: String,
        value: String,
        problem: String,
    },
    #[error("health check: {problem}")]
    HealthCheck { problem: String },
    #[error(
        "Service cannot be explicitly attached to the ingress network {network:?} which is a swarm \
         internal network"
    )]
    IngressByHand { network: String },
    #[error("service needs ingress network, but no ingress network is present")]
    NoIngress,
    /// The service is already on this network, or it was named twice.
    #[error("service is already attached to network {network}")]
    NetworkTwice { network: String },
    #[error("service {service} is not attached to network {network}")]
    NotOnNetwork { service: String, network: String },
    #[error("invalid port: 0")]
    PortZero,
    #[error("invalid port range: must not extend beyond 65535")]
    PortRange,
    #[error(
        "port {port} cannot be published: ports 61000 to 65535 are reserved for outside access"
    )]
    PortMasqueraded { port: u16 },
    #[error("EndpointSpec: duplicate published ports provided: {port}/{protocol}")]
    PortTwice { port: u16, protocol: Protocol },
    #[error(
        "EndpointSpec: port published with ingress mode can't be used with dnsrr mode: \
         {port}/{protocol}"
    )]
    PortWithDnsrr { port: u16, protocol: Protocol },
    #[error(
        "port '{port}/{protocol}' is already in use by service '{service}' ({id}) as {}",
        as_published(*mode)
    )]
    PortInUse {
        port: u16,
        protocol: Protocol,
        /// The other service's name.
        service: String,
        id: ServiceId,
        /// How the other service publishes it.
        mode: PublishMode,
    },
    #[error("all published ports from 30000 to 32767 are in use ({protocol})")]
    NoPortLeft { protocol: Protocol },
    #[error("service {service} has no matching published port for target port {port}/{protocol}")]
    NotPublished {
        service: String,
        /// The tasks' port.
        port: u16,
        protocol: Protocol,
    },
}

impl ServiceRefusal {
    pub(in super::super) fn kind(&self) -> RefusalKind {
        use RefusalKind::{BadRequest, Conflict, NotFound};
        match self {
            Self::Ambiguous { .. }
            | Self::Name { .. }
            | Self::Option { .. }
            | Self::HealthCheck { .. }
            | Self::IngressByHand { .. }
            | Self::PortZero
            | Self::PortRange
            | Self::PortMasqueraded { .. }
            | Self::PortTwice { .. }
            | Self::PortWithDnsrr { .. } => BadRequest,
            Self::NotFound { .. }
            | Self::NoLabel { .. }
            | Self::NotOnNetwork { .. }
            | Self::NotPublished { .. } => NotFound,
            Self::Exists { .. }
            | Self::IdTaken { .. }
            | Self::NoIngress
            | Self::NetworkTwice { .. }
            | Self::PortInUse { .. }
            | Self::NoPortLeft { .. } => Conflict,
        }
    }

    /// How to solve the problem.
    pub(in super::super) fn help(&self) -> &'static str {
        match self {
            Self::NotFound { .. } => "run `overlay service ls` to list the services",
            Self::Ambiguous { .. } => {
                "use the name, or the full ID shown by `overlay service ls --no-trunc`"
            }
            Self::Name { .. } => {
                "use 1 to 63 letters, digits and `-`, starting and ending with a letter or digit"
            }
            Self::Exists { .. } => "choose another name, or remove the existing service first",
            Self::IdTaken { .. } => "try again with a new ID",
            Self::NoLabel { .. } => "run `overlay service inspect` to see its labels",
            Self::Option { option, .. } => match option.as_str() {
                ClusterService::VIP => {
                    "use endpoint mode vip and at most one address for each network and family, or remove the fixed \
                     addresses with `overlay service update --vip auto`"
                }
                ClusterService::BALANCE => {
                    "use `local` or `client` with endpoint mode vip, or remove the option with `overlay service \
                     update --balance default`"
                }
                _ => "use `dsr`, `vip` or `balance`; see `overlay service create --help`",
            },
            Self::HealthCheck { .. } => {
                "use --health-tcp PORT or --health-http PORT/PATH, with --health-interval, \
                 --health-timeout and --health-retries"
            }
            Self::IngressByHand { .. } => {
                "omit --network to use the ingress network, or specify another network"
            }
            Self::NoIngress => {
                "create one with `overlay network create --ingress ingress`, or specify --network and publish ports \
                 with mode=host"
            }
            Self::NetworkTwice { .. } => "specify each network only once",
            Self::NotOnNetwork { .. } => "run `overlay service inspect` to see its networks",
            Self::NotPublished { .. } => {
                "run `overlay service inspect` to see its ports; specify mode=host to remove a port in host mode"
            }
            Self::PortZero | Self::PortRange => "choose a port from 1 to 65535",
            Self::PortMasqueraded { .. } => "upgrade the managers, or choose a port below 61000",
            Self::PortTwice { .. } => "publish each port only once per protocol",
            Self::PortWithDnsrr { .. } => {
                "upgrade the managers, use --endpoint-mode vip, or publish the port with mode=host"
            }
            Self::PortInUse { .. } => {
                "choose another port, or omit the published port to have one assigned"
            }
            Self::NoPortLeft { .. } => "specify the published port, for example 8080:80",
        }
    }
}

fn as_published(mode: PublishMode) -> &'static str {
    match mode {
        PublishMode::Ingress => "an ingress port",
        PublishMode::Host => "a host-published port",
    }
}
