//! A client's packet for a published port of this node, as `from_underlay` sees it.

use std::net::IpAddr;

use overlay_api::{ApiError, types::Explanation};
use overlay_datapath::{
    bpf::{KernelInspector, SNAT_IPV4, SNAT_IPV6, program_name},
    control::{Hook, Inspect as _, OperationError, Program, Row, Table},
};
use overlay_model::{DirectPath, OverlayAddress, PortEntry, PortKey, Protocol, PublishedPort};

use super::{
    firewall, host,
    host::HostRoute,
    path::Carriage,
    port::Port,
    query::{networks_containing, no_common_family},
    service,
    steps::Steps,
};
use crate::{doctor, shared::Shared};

/// Whether a packet between these addresses comes from an external client rather than from a container.
pub(super) fn is_external(shared: &Shared, client: IpAddr, address: IpAddr) -> bool {
    let is_endpoint = |vni| {
        shared
            .directory()
            .at(OverlayAddress {
                vni,
                address: client,
            })
            .is_some()
    };
    let is_inside = networks_containing(shared, client)
        .into_iter()
        .any(is_endpoint)
        || !networks_containing(shared, address).is_empty();
    host::is_own(address) || !is_inside
}

pub(super) fn explain(
    shared: &Shared,
    inspector: &KernelInspector,
    client: IpAddr,
    port: PortKey,
    steps: &mut Steps,
) -> Result<Explanation, ApiError> {
    if client.is_ipv4() != port.address.is_ipv4() {
        return Err(no_common_family());
    }
    if !host::is_own(port.address) {
        let problem = format!("{} is not a local address of this host", port.address);
        return Err(
            ApiError::bad_request(problem).with_help("run this command on the node that has it")
        );
    }
    let internal = |error| ApiError::internal(&error);
    steps.pass(
        "address",
        format!(
            "{} is a local address of this host (routing table `local`)",
            port.address
        ),
    );
    let is_dockers =
        find(inspector, port).map_err(internal)?.is_none() && is_dockers(shared, port, steps);
    let found = if is_dockers {
        None
    } else {
        walk(shared, inspector, client, port, steps).map_err(internal)?
    };
    let desired = shared.desired();
    let network = found.and_then(|entry| desired.network_by_vni(entry.vni));
    Ok(Explanation {
        source: client.to_string(),
        destination: format!("port {}/{} at {}", port.port, port.protocol, port.address),
        network: network.map_or_else(String::new, |known| known.network.name.clone()),
        arrives: is_dockers || found.is_some(),
        steps: Vec::new(),
    })
}

/// Returns the port's entry if the packet arrives and can be answered.
fn walk(
    shared: &Shared,
    inspector: &KernelInspector,
    client: IpAddr,
    port: PortKey,
    steps: &mut Steps,
) -> Result<Option<PortEntry>, OperationError> {
    let address = port.address;
    let Some(published) = find(inspector, port)? else {
        let directory = shared.directory();
        let mut of_docker = directory.iter().flat_map(|it| &it.docker_ports);
        let exception = if of_docker.any(|it| it.published == 0) {
            ", unless Docker has chosen it for a container (see `docker ps`)"
        } else {
            ""
        };
        let detail =
            format!("{port} is not published, so the packet goes to the host itself{exception}");
        steps.stop("port", detail);
        return Ok(None);
    };
    if !serve(shared, inspector, &[client], port, published, steps)? {
        return Ok(None);
    }
    let (_, entry) = published;
    let route = HostRoute::find(client, Some(address));
    // The host's own processes pass no forward rule, and no device.
    if let Ok(route) = &route
        && !route.is_local
        && !passes_firewall(shared, (client, route), port, published, steps)
    {
        return Ok(None);
    }
    note_stand_in(shared, client, &entry, steps);
    let Ok(route) = route else {
        let detail = format!(
            "the host has no route to {client} (no-way-back); see `ip route get {client} from {address}`"
        );
        steps.stop("way back", detail);
        return Ok(None);
    };
    Ok((route.is_local || has_program(inspector, &route, steps)?).then_some(entry))
}

/// Whether Docker's gateway publishes a port for one of our containers; the steps then say so.
pub(super) fn is_dockers(shared: &Shared, port: PortKey, steps: &mut Steps) -> bool {
    let is_it = |it: &PublishedPort| {
        it.protocol == port.protocol
            && it.ports().contains(&port.port)
            && it
                .address
                .is_none_or(|at| at.is_unspecified() || at == port.address)
    };
    let directory = shared.directory();
    let Some(endpoint) = directory
        .iter()
        .find(|it| it.docker_ports.iter().any(is_it))
    else {
        return false;
    };
    let name = &endpoint.name;
    steps.pass("port", format!("Docker publishes {port} for {name}"));
    steps.note(
        "firewall",
        "Docker's rules and the host's apply, as for a container on Docker's overlay driver; they are not checked",
    );
    true
}

/// The published port or range that contains a port.
pub(super) fn find(
    inspector: &KernelInspector,
    port: PortKey,
) -> Result<Option<(PortKey, PortEntry)>, OperationError> {
    let mut published = Vec::new();
    inspector.rows(Table::Port, &mut |row| {
        if let Row::Port(key, entry) = row
            && contains(&key, &port)
        {
            published.push((key, entry));
        }
    })?;
    // As in the eBPF programs, a single port takes precedence over a range.
    Ok(published.into_iter().min_by_key(|(key, _)| key.is_range()))
}

/// Whether a task accepts the packet of a client with one of these addresses for a published port.
pub(super) fn serve(
    shared: &Shared,
    inspector: &KernelInspector,
    client: &[IpAddr],
    port: PortKey,
    (key, entry): (PortKey, PortEntry),
    steps: &mut Steps,
) -> Result<bool, OperationError> {
    steps.pass("port", format!("{key} is published"));
    if !entry.is_restricted {
        steps.pass("client", "all clients are allowed");
    } else if !is_allowed(inspector, client, key, steps)? {
        return Ok(false);
    }
    let ring = if entry.is_host {
        entry.here
    } else {
        entry.everywhere
    };
    if ring.size == 0 {
        return Ok(steps.stop("task", service::NO_TASK));
    }
    let target = target(port, key, &entry);
    let (choice, tasks) = service::choice(inspector, ring, entry.is_by_client)?;
    steps.pass(
        "task",
        format!("forwarded to port {target} of a task, {choice}"),
    );
    let port = Port {
        protocol: port.protocol,
        number: target,
    };
    let carriage = Carriage {
        is_encrypted: entry.is_encrypted,
        protocol: Some(port.protocol),
    };
    Ok(service::reach(
        shared,
        &tasks,
        (carriage, Some(port)),
        steps,
    ))
}

fn is_allowed(
    inspector: &KernelInspector,
    client: &[IpAddr],
    key: PortKey,
    steps: &mut Steps,
) -> Result<bool, OperationError> {
    let mut allowed = Vec::new();
    inspector.rows(Table::Client, &mut |row| {
        if let Row::Client(row, ()) = row
            && row.port == key
        {
            allowed.push(row.clients);
        }
    })?;
    allowed.sort_unstable();
    let all: Vec<String> = allowed.iter().map(ToString::to_string).collect();
    let all = if all.is_empty() {
        "clients of the other address family".to_owned()
    } else {
        all.join(", ")
    };
    let is_listed = |address: &&IpAddr| allowed.iter().any(|clients| clients.contains(*address));
    let Some(client) = client.iter().rfind(is_listed) else {
        let client = client.last().map(ToString::to_string).unwrap_or_default();
        let detail = format!(
            "{client} is not allowed (client-not-allowed); the port is restricted to {all}"
        );
        return Ok(steps.stop("client", detail));
    };
    steps.pass(
        "client",
        format!("{client} is allowed; the port is restricted to {all}"),
    );
    Ok(true)
}

/// Whether the host's forward rules let the client in, as far as they can be read.
fn passes_firewall(
    shared: &Shared,
    (client, route): (IpAddr, &HostRoute),
    port: PortKey,
    (key, entry): (PortKey, PortEntry),
    steps: &mut Steps,
) -> bool {
    let direct = shared.summary().port_paths[usize::from(client.is_ipv6())].direct();
    if direct == DirectPath::All || direct == DirectPath::DirectReturn && entry.is_direct_return {
        steps.note(
            "firewall",
            "skipped on the direct path; `overlay doctor` says why",
        );
        return true;
    }
    let seen = if entry.is_host && port.protocol != Protocol::Sctp {
        target(port, key, &entry)
    } else {
        port.port
    };
    let pools = shared.transit_pools().unwrap_or_default();
    firewall::walk(
        doctor::verdict_for_client(pools, client, port, seen, &route.link.name),
        steps,
    )
}

/// The task's port behind a port of a published range.
fn target(port: PortKey, range: PortKey, entry: &PortEntry) -> u16 {
    let offset = port.port.wrapping_sub(range.port);
    entry.target.wrapping_add(offset)
}

fn note_stand_in(shared: &Shared, client: IpAddr, entry: &PortEntry, steps: &mut Steps) {
    let (zone, desired) = (shared.names.zone(), shared.desired());
    // The network of the tasks need not exist on this node.
    let known = zone.view().networks.get(&entry.vni);
    if let Some(known) = known.or_else(|| desired.network_by_vni(entry.vni))
        && known.network.subnet_of(client).is_some()
    {
        let stand_in = IpAddr::from(if client.is_ipv4() {
            SNAT_IPV4
        } else {
            SNAT_IPV6
        });
        let name = &known.network.name;
        let detail = format!(
            "{client} is also in a subnet of network {name}, so the task sees {stand_in} as the source"
        );
        steps.note("source", detail);
    }
}

/// Whether there is a program at the device of the route to the client.
fn has_program(
    inspector: &KernelInspector,
    route: &HostRoute,
    steps: &mut Steps,
) -> Result<bool, OperationError> {
    steps.pass("way back", format!("replies are sent {route}"));
    let (ifindex, device) = (route.link.ifindex, &route.link.name);
    for program in [Program::FromUnderlay, Program::FromLayer3] {
        if inspector.is_attached(Hook { program, ifindex })? {
            let name = program_name(program);
            steps.pass("program", format!("{name} is attached to {device}"));
            return Ok(true);
        }
    }
    let detail = format!("no program is attached to {device}; run `overlay repair` to attach it");
    Ok(steps.stop("program", detail))
}

/// Whether a published port or range contains this address and port.
fn contains(key: &PortKey, port: &PortKey) -> bool {
    let is_there = key.address == port.address
        || key.address.is_unspecified() && key.address.is_ipv4() == port.address.is_ipv4();
    is_there && key.protocol == port.protocol && key.ports().contains(&port.port)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Option<PortKey> {
        let (address, port) = crate::explain::port::split(text).ok()?;
        Some(port?.at(address.parse().ok()?))
    }

    #[test]
    fn a_range_at_all_addresses_has_its_ports_in_one_family() {
        let range = PortKey {
            following: 10,
            ..parse("0.0.0.0:8000").unwrap()
        };

        assert!(contains(&range, &parse("192.0.2.1:8010").unwrap()));
        assert!(!contains(&range, &parse("192.0.2.1:8011").unwrap()));
        assert!(!contains(&range, &parse("[::1]:8010").unwrap()));
        assert!(!contains(&range, &parse("192.0.2.1:8010/udp").unwrap()));
    }
}
