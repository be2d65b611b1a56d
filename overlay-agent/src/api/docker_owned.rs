//! Refuses the changes that would be undone, because the cluster copies Docker Swarm. Each refusal has Docker's command.

use std::{collections::BTreeMap, time::Duration};

use overlay_api::{
    ApiError,
    types::{NodeState, NodeUpdate, ServiceUpdate},
};
use overlay_docker::engine::{Engine, EngineError, EngineNode};
use overlay_model::{
    ClusterNetwork, ClusterService, ClusterView, Member, NodeId, PortSpec, Role,
    policy::{Direction, STACK},
};

use crate::{
    agent::{Agent, docker::assignable_vip},
    member::Access,
    status::managers::observed_nodes,
};

const TIMEOUT: Duration = Duration::from_secs(3);

/// `None` if this host's Docker gives no answer.
async fn ask<T, F>(agent: &Agent, question: impl FnOnce(Engine) -> F) -> Option<T>
where
    F: Future<Output = Result<T, EngineError>>,
{
    agent.docker.client.ask(TIMEOUT, question).await
}

fn follows_docker(access: &Access) -> bool {
    access.node.local().docker.is_some()
}

fn refusal(kind: &str, name: &str, command: &str) -> ApiError {
    ApiError::conflict(format!(
        "{kind} {name} is managed by Docker Swarm, which would undo this change"
    ))
    .with_help(format!("run `docker {command}` instead"))
}

/// What Docker has removed is only waiting for its removal here. If Docker does not answer, it is taken to have the service.
async fn has_service(agent: &Agent, access: &Access, service: &ClusterService) -> bool {
    let Some(id) = service.labels.get(ClusterService::OF_DOCKER) else {
        return false;
    };
    let listed = ask(agent, async |engine: Engine| engine.services().await).await;
    listed.map_or_else(
        || follows_docker(access),
        |it| it.may_hide(id) || it.objects.iter().any(|it| it.id == *id),
    )
}

/// Fails if options set a new fixed virtual IP that Docker may assign. If Docker does not answer, the managers take the address away
/// when it does assign it.
pub(super) async fn check_fixed_vips(
    agent: &Agent,
    access: &Access,
    options: &BTreeMap<String, String>,
    present: Option<&ClusterService>,
) -> Result<(), ApiError> {
    let value = options.get(ClusterService::VIP).map_or("", String::as_str);
    let held = present.map(ClusterService::fixed_vips).unwrap_or_default();
    let view = access.view.borrow().clone();
    for address in ClusterService::parse_vips(value).unwrap_or_default() {
        let mut networks = view.networks.values();
        let known = networks.find(|it| it.network.subnet_of(address).is_some());
        if let Some(id) = known.and_then(ClusterNetwork::docker_network)
            && !held.contains(&address)
            && let Some(listed) = ask(agent, async |engine: Engine| engine.networks().await).await
            && let Some(network) = listed.objects.iter().find(|it| it.id == id)
            && network.may_assign(address)
        {
            return Err(assignable_vip(address, network));
        }
    }
    Ok(())
}

pub(super) async fn check_service_removal(
    agent: &Agent,
    access: &Access,
    service: &ClusterService,
) -> Result<(), ApiError> {
    if has_service(agent, access, service).await {
        return Err(refusal(
            "service",
            &service.name,
            &format!("service rm {}", service.name),
        ));
    }
    Ok(())
}

pub(super) async fn check_service_update(
    agent: &Agent,
    access: &Access,
    service: &ClusterService,
    call: &ServiceUpdate,
) -> Result<(), ApiError> {
    let flags = dockers_flags(service, &access.view.borrow(), call);
    if !flags.is_empty() && has_service(agent, access, service).await {
        let name = &service.name;
        return Err(refusal(
            "service",
            name,
            &format!("service update {} {name}", flags.join(" ")),
        ));
    }
    Ok(())
}

/// The flags of `docker service update` for those parts of an update that Docker decides. Options and rules for which Docker has
/// no label, the health check and other labels are ours.
fn dockers_flags(
    service: &ClusterService,
    view: &ClusterView,
    call: &ServiceUpdate,
) -> Vec<String> {
    let is_labelled = |option: &str| {
        service
            .listed(ClusterService::LABELLED)
            .any(|it| it == option)
    };
    let is_dockers = |label: &str| {
        let is_rule = Direction::BOTH
            .into_iter()
            .any(|it| it.label() == label && is_labelled(it.key()));
        is_rule
            || label.starts_with(ClusterService::OF_DOCKER)
            || label == STACK && service.labels.contains_key(STACK)
    };
    let is_on = |name: &str| {
        view.network(name)
            .is_some_and(|it| service.networks.contains_key(&it.network.vni))
    };
    let label =
        |name: &str, value: &str| format!("--label-add '{name}={}'", value.replace('\'', r"'\''"));

    let mut flags = Vec::new();
    let networks = call.add_networks.iter().filter(|name| !is_on(name));
    flags.extend(networks.map(|name| format!("--network-add {name}")));
    flags.extend(
        call.remove_networks
            .iter()
            .map(|name| format!("--network-rm {name}")),
    );
    let added = call
        .add_ports
        .iter()
        .filter(|port| !service.ports.contains(&port.at(0)));
    let (plain, special): (Vec<&PortSpec>, Vec<_>) =
        added.partition(|port| port.from.is_empty() && port.address.is_none());
    flags.extend(
        plain
            .iter()
            .map(|port| format!("--publish-add {}", short_syntax(port))),
    );
    if is_labelled("publish") && !call.remove_ports.is_empty() || !special.is_empty() {
        flags.push(label("overlay.publish", "PORTS"));
    } else {
        let targets = call.remove_ports.iter().map(|port| PortSpec {
            published: None,
            ..port.clone()
        });
        flags.extend(targets.map(|port| format!("--publish-rm {}", short_syntax(&port))));
    }
    let mode = call.mode.filter(|mode| *mode != service.mode);
    flags.extend(mode.map(|mode| format!("--endpoint-mode {mode}")));
    for (option, value) in &call.options {
        match (option.as_str(), value.as_str()) {
            _ if !is_labelled(option) || service.options.get(option) == Some(value) => {}
            (ClusterService::VIP | ClusterService::BALANCE, "") => {
                flags.push(format!("--label-rm overlay.{option}"));
            }
            _ => flags.push(label(&format!("overlay.{option}"), value)),
        }
    }
    let drain = call
        .drain_s
        .filter(|seconds| *seconds != service.drain_s && is_labelled("drain"));
    flags.extend(drain.map(|seconds| label("overlay.drain", &format!("{seconds}s"))));
    let removed = call.remove_labels.iter().filter(|name| is_dockers(name));
    flags.extend(removed.map(|name| format!("--label-rm {name}")));
    let changed = call
        .add_labels
        .iter()
        .filter(|(name, value)| is_dockers(name) && service.labels.get(*name) != Some(value));
    flags.extend(changed.map(|(name, value)| label(name, value)));
    flags
}

/// Such as `8080:80/tcp` or `8000-8019:80-99/udp`.
fn short_syntax(port: &PortSpec) -> String {
    let range = |first: u16| match port.following {
        0 => first.to_string(),
        more => format!("{first}-{}", first.saturating_add(more)),
    };
    let published = port.published.map(|first| format!("{}:", range(first)));
    format!(
        "{}{}/{}",
        published.unwrap_or_default(),
        range(port.target),
        port.protocol
    )
}

pub(super) async fn check_network_removal(
    agent: &Agent,
    access: &Access,
    network: &ClusterNetwork,
) -> Result<(), ApiError> {
    let Some(id) = network.docker_network() else {
        return Ok(());
    };
    let listed = ask(agent, async |engine: Engine| {
        // Docker lists services only if it also lists all networks.
        engine.services().await?;
        engine.networks().await
    });
    let is_listed = listed
        .await
        .map(|it| it.may_hide(id) || it.objects.iter().any(|it| it.id == id));
    if is_listed.unwrap_or_else(|| follows_docker(access)) {
        let name = &network.network.name;
        return Err(refusal("network", name, &format!("network rm {name}")));
    }
    Ok(())
}

/// Docker's node that a healthy node follows. Nodes that are down or damaged, and all while Docker has no leader, may need a
/// repair by hand.
async fn followed(agent: &Agent, access: &Access, node: NodeId) -> Option<EngineNode> {
    if !follows_docker(access) {
        return None;
    }
    let node = observed_nodes(access)
        .await
        .into_iter()
        .find(|it| it.id == node)?;
    let is_damaged = node
        .manager_status
        .as_ref()
        .is_some_and(|it| it.problem.is_some());
    if node.status.state != NodeState::Ready || is_damaged {
        return None;
    }
    let id = node.spec.labels.get(Member::OF_DOCKER)?;
    let listed = ask(agent, async |engine: Engine| engine.nodes().await).await?;
    listed.objects.into_iter().find(|it| it.id == *id)
}

pub(super) async fn check_node_update(
    agent: &Agent,
    access: &Access,
    node: NodeId,
    call: &NodeUpdate,
) -> Result<(), ApiError> {
    let Some(dockers) = followed(agent, access, node).await else {
        return Ok(());
    };
    let name = &dockers.hostname;
    let role = call.role.filter(|role| *role != dockers.role);
    let command = match (
        role,
        call.availability.filter(|it| *it != dockers.availability),
    ) {
        (None, None) => return Ok(()),
        (Some(Role::Manager), None) => "promote".to_owned(),
        (Some(Role::Worker), None) => "demote".to_owned(),
        (None, Some(availability)) => format!("update --availability {availability}"),
        (Some(role), Some(availability)) => {
            format!("update --role {role} --availability {availability}")
        }
    };
    Err(refusal("node", name, &format!("node {command} {name}")))
}

/// A node that Docker counts as ready is invited again.
pub(super) async fn check_node_removal(
    agent: &Agent,
    access: &Access,
    node: NodeId,
) -> Result<(), ApiError> {
    match followed(agent, access, node).await {
        Some(dockers) if dockers.is_ready && dockers.plugin.is_some() => {
            let name = &dockers.hostname;
            Err(refusal("node", name, &format!("node rm --force {name}")))
        }
        Some(_) | None => Ok(()),
    }
}

pub(super) async fn check_autolock_off(agent: &Agent, access: &Access) -> Result<(), ApiError> {
    if !follows_docker(access) {
        return Ok(());
    }
    let local = ask(agent, async |engine: Engine| engine.local_node().await).await;
    if local.and_then(|it| it.swarm).is_some_and(|it| it.autolock) {
        return Err(refusal(
            "the setting",
            "autolock",
            "swarm update --autolock=false",
        ));
    }
    Ok(())
}

/// Leaving is allowed, because it repairs a node that is in the wrong cluster.
pub(super) async fn warning_about_leaving(agent: &Agent) -> Option<String> {
    agent.lifecycle().ok()?.docker_node()?;
    ask(agent, async |engine: Engine| engine.local_node().await)
        .await?
        .id?;
    Some("this host is still in Docker Swarm, so it will join the cluster again; to leave for good, run `docker swarm leave`".to_owned())
}
