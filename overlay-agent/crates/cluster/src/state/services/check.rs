//! Validates requests about services, independent of the cluster's state.

use std::{collections::BTreeMap, net::IpAddr};

use overlay_model::{
    Balance, ClusterService, EndpointMode, HealthCheck, HealthProbe, PortSpec, PublishMode,
    PublishedPort,
};

use super::{
    super::{ChangeRefusal, command::high_port, entry::Entry},
    ServiceRefusal,
};

/// The maximum length of a DNS label.
const MAX_NAME: usize = 63;

/// The maximum length of a health check's path.
const MAX_PATH: usize = 1024;

/// More frequent checks would be more work than the tasks do themselves.
const MIN_INTERVAL_MS: u32 = 100;

/// Checks that the name is a valid DNS label, with Docker's error messages.
pub(super) fn name(name: &str) -> Result<(), ServiceRefusal> {
    let refuse = |problem: &str| ServiceRefusal::Name {
        name: name.chars().take(MAX_NAME + 1).collect(),
        problem: problem.to_owned(),
    };
    if name.is_empty() {
        return Err(refuse("name must be provided"));
    }
    let is_edge = |byte: Option<u8>| byte.is_some_and(|byte| byte.is_ascii_alphanumeric());
    let is_inside = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_label = is_edge(name.bytes().next())
        && is_edge(name.bytes().next_back())
        && name.bytes().all(is_inside);
    if !is_label {
        return Err(refuse("name must be valid as a DNS name component"));
    }
    if name.len() > MAX_NAME {
        return Err(refuse("name must be 63 characters or fewer"));
    }
    Ok(())
}

pub(super) fn labels(labels: &BTreeMap<String, String>) -> Result<(), ChangeRefusal> {
    if labels.contains_key("") {
        let what = "label".to_owned();
        return Err(ChangeRefusal::NoKey { what });
    }
    Ok(())
}

/// What the managers need of a service's options.
#[derive(Debug, Default)]
pub(super) struct Options {
    pub(super) direct_return: bool,
    pub(super) fixed_vips: Vec<IpAddr>,
}

/// Reads the options of a service in this mode, and removes those that only reset `vip` or `balance`: earlier releases
/// can change a service without them.
pub(super) fn options(
    options: &mut BTreeMap<String, String>,
    mode: EndpointMode,
    entry: &Entry,
) -> Result<Options, ServiceRefusal> {
    let is_new = |option: &str| {
        !entry.has_former_rules && [ClusterService::VIP, ClusterService::BALANCE].contains(&option)
    };
    options.retain(|option, value| !is_new(option) || !value.is_empty());
    let mut read = Options::default();
    for (option, value) in &*options {
        let refuse = |problem: &str| ServiceRefusal::Option {
            option: option.clone(),
            value: value.clone(),
            problem: problem.to_owned(),
        };
        if option == ClusterService::DSR {
            read.direct_return = overlay_model::typed::stored_switch(value)
                .ok_or_else(|| refuse("expected `true`, `false` or no value"))?;
        } else if !is_new(option) {
            return Err(refuse("not supported for services"));
        } else if mode == EndpointMode::Dnsrr {
            return Err(refuse("cannot be used with endpoint mode dnsrr"));
        } else if option == ClusterService::VIP {
            read.fixed_vips = ClusterService::parse_vips(value)
                .map_err(|part| refuse(&format!("`{part}` is not an IP address")))?;
        } else if Balance::parse(value).is_none() {
            return Err(refuse("expected `local`, `client` or no value"));
        }
    }
    Ok(read)
}

pub(super) fn health(check: &HealthCheck) -> Result<(), ServiceRefusal> {
    let refuse = |problem: String| ServiceRefusal::HealthCheck { problem };
    let port = match &check.probe {
        HealthProbe::Tcp { port } => *port,
        HealthProbe::Http { port, path } => {
            let is_plain = path.bytes().all(|byte| byte.is_ascii_graphic());
            if !path.starts_with('/') || !is_plain || path.len() > MAX_PATH {
                let shown: String = path.chars().take(64).collect();
                return Err(refuse(format!(
                    "invalid path `{shown}`: expected a path such as /healthz"
                )));
            }
            *port
        }
    };
    if port == 0 {
        return Err(refuse("invalid port: 0".to_owned()));
    }
    if check.interval_ms < MIN_INTERVAL_MS {
        let least = MIN_INTERVAL_MS;
        return Err(refuse(format!("interval cannot be less than {least}ms")));
    }
    if check.timeout_ms == 0 {
        return Err(refuse("timeout cannot be less than 1ms".to_owned()));
    }
    if check.retries == 0 {
        return Err(refuse("retries cannot be 0".to_owned()));
    }
    Ok(())
}

/// Refuses again what an earlier release has refused.
pub(super) fn former_ports(requested: &[PortSpec], entry: &Entry) -> Result<(), ServiceRefusal> {
    match requested.iter().find_map(high_port) {
        Some(port) if entry.has_former_rules => Err(ServiceRefusal::PortMasqueraded { port }),
        Some(_) | None => Ok(()),
    }
}

/// Checks that the ports fit each other and the endpoint mode, with Docker's error messages.
pub(super) fn ports(
    ports: &[PublishedPort],
    mode: EndpointMode,
    entry: &Entry,
) -> Result<(), ServiceRefusal> {
    for (position, port) in ports.iter().enumerate() {
        if port.published == 0 || port.target == 0 {
            return Err(ServiceRefusal::PortZero);
        }
        if mode == EndpointMode::Dnsrr
            && port.mode == PublishMode::Ingress
            && !entry.has_dnsrr_ports
        {
            return Err(ServiceRefusal::PortWithDnsrr {
                port: port.published,
                protocol: port.protocol,
            });
        }
        let mut before = ports.iter().take(position);
        if let Some(other) = before.find(|other| other.meets(port)) {
            return Err(ServiceRefusal::PortTwice {
                port: port.published.max(other.published),
                protocol: port.protocol,
            });
        }
    }
    Ok(())
}
