//! Does what the labels of a container ask for. With `overlay.service` they describe that service; without it, the
//! container's own ports. A task of Docker's swarm only has `overlay.source-check`: its service has the others.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use overlay_api::ApiError;
use overlay_docker::{
    SOURCE_CHECK_LABEL,
    engine::{Container, Engine},
};
use overlay_model::{
    Attachment, ClusterView, EndpointMode, PortRequest, PortSpec, PublishMode, ServiceId,
    policy::{GROUP, network_rule},
};

use super::{images, routers};
use crate::{
    agent::Agent,
    docker::{
        labels::{Labels, PUBLISH, SERVICE, option_of},
        service_steps::{Wanted, networks_of},
    },
    owner::{Amendment, published_addresses},
    problems::Problem,
};

/// Returns what could not be done. A service is only defined `with_service`: containers with different labels would
/// otherwise change it in turn.
pub(super) async fn apply(
    agent: &Agent,
    engine: &Engine,
    container: &Container,
    with_service: bool,
    endpoints: &[Arc<Attachment>],
) -> Vec<Problem> {
    let mut labels = container.labels.clone();
    let has_options =
        container.swarm_service.is_none() && (with_service || !labels.contains_key(SERVICE));
    labels.retain(|label, _| {
        label == SOURCE_CHECK_LABEL || has_options && option_of(label).is_some()
    });
    if labels.is_empty() {
        return Vec::from_iter(routers::presume(agent, container, endpoints).await);
    }
    let mut problems = match images::labels(&agent.docker.records, engine, &container.image).await {
        Ok(inherited) => remove_inherited(&mut labels, &inherited),
        Err(error) => return vec![images::problem("its labels are ignored", &error)],
    };
    if let Some(value) = labels.remove(SOURCE_CHECK_LABEL) {
        let failed = format!("could not apply the label {SOURCE_CHECK_LABEL}");
        let error = set_source_check(agent, &value, endpoints).await.err();
        problems.extend(error.map(|error| Problem::failed(&failed, error).outage()));
    } else {
        problems.extend(routers::presume(agent, container, endpoints).await);
    }
    let is_for_swarm = |label: &str| label == GROUP || network_rule(label).is_some();
    for (label, _) in labels.extract_if(.., |label, _| is_for_swarm(label)) {
        problems.push(Problem::new(
            format!("the label {label} only has an effect on services of Docker Swarm"),
            "remove it",
        ));
    }
    if let Some(service) = container.labels.get(SERVICE) {
        let asked = Labels::read(&labels, PublishMode::Ingress);
        problems.extend(define_service(agent, service, &asked, endpoints).await);
        problems.extend(asked.problems);
        return problems;
    }
    let asked = Labels::read(&labels, PublishMode::Host);
    if asked.need_service() {
        problems.push(Problem::new(
            format!("only the label {PUBLISH} has an effect without {SERVICE}"),
            format!("add the label {SERVICE}=NAME, or remove the others"),
        ));
    }
    if let Some(ports) = asked.ports
        && let Err(error) = publish(agent, container, ports, endpoints).await
    {
        problems
            .push(Problem::failed(&format!("could not apply the label {PUBLISH}"), error).outage());
    }
    problems.extend(asked.problems);
    problems
}

/// Whether a container's ports come from a label. Docker cannot revoke such ports.
pub(in crate::docker) fn has_labelled_ports(container: &Container) -> bool {
    let has = |label| container.labels.contains_key(label);
    container.swarm_service.is_none() && container.ports.is_empty() && has(PUBLISH) && !has(SERVICE)
}

/// The author of an image must not be able to open ports.
fn remove_inherited(
    labels: &mut BTreeMap<String, String>,
    inherited: &BTreeMap<String, String>,
) -> Vec<Problem> {
    let removed = labels.extract_if(.., |label, value| inherited.get(label) == Some(value));
    let problem = |(label, _)| {
        let detail = format!("the label {label} is ignored, because it comes from the image");
        Problem::new(
            detail,
            "remove it from the image, and set it on the container",
        )
    };
    removed.map(problem).collect()
}

async fn set_source_check(
    agent: &Agent,
    value: &str,
    endpoints: &[Arc<Attachment>],
) -> Result<(), ApiError> {
    let check = value.trim().parse().map_err(|problem: String| {
        ApiError::bad_request(problem).with_help("correct the label; until then it has no effect")
    })?;
    for endpoint in endpoints {
        agent
            .amend(endpoint.id.clone(), Amendment::SourceCheck(check))
            .await?;
    }
    Ok(())
}

async fn publish(
    agent: &Agent,
    container: &Container,
    ports: Vec<PortSpec>,
    endpoints: &[Arc<Attachment>],
) -> Result<(), ApiError> {
    if ports.iter().any(|port| port.mode == PublishMode::Ingress) {
        let error = ApiError::bad_request("mode=ingress is only supported for services");
        return Err(error.with_help(format!("add the label {SERVICE}=NAME")));
    }
    let present: Vec<_> = endpoints
        .iter()
        .flat_map(|endpoint| &endpoint.ports)
        .collect();
    if !container.ports.is_empty() && !ports.iter().all(|port| present.contains(&&port.at(0))) {
        return Err(ApiError::conflict("the container also uses --publish")
            .with_help("move all ports into the label"));
    }
    publish_missing(
        agent,
        ports.into_iter().map(Into::into).collect(),
        endpoints,
    )
    .await
}

/// Publishes a container's ports in each IP family that lacks them, on the first endpoint that leads outside in it.
pub(super) async fn publish_missing(
    agent: &Agent,
    ports: Vec<PortRequest>,
    endpoints: &[Arc<Attachment>],
) -> Result<(), ApiError> {
    if ports.is_empty() {
        return Ok(());
    }
    let is_open = |endpoint: &&Arc<Attachment>| {
        let network = agent.network(&endpoint.network);
        network.is_ok_and(|network| !network.internal)
    };
    let open: Vec<_> = endpoints.iter().filter(is_open).collect();
    if open.is_empty() {
        return Err(
            ApiError::conflict("the container is only on internal networks")
                .with_help("connect it to another network"),
        );
    }
    let mut families: BTreeSet<bool> = endpoints
        .iter()
        .flat_map(|endpoint| published_addresses(endpoint))
        .map(|address| address.is_ipv4())
        .collect();
    for endpoint in open {
        let before = families.len();
        families.extend(endpoint.addresses().map(|address| address.is_ipv4()));
        if families.len() > before {
            let publish = Amendment::Publish(ports.clone());
            agent.amend(endpoint.id.clone(), publish).await?;
        }
    }
    Ok(())
}

/// Creates or changes the service. On a worker that fails, unless the service is as wanted already.
async fn define_service(
    agent: &Agent,
    name: &str,
    asked: &Labels,
    endpoints: &[Arc<Attachment>],
) -> Vec<Problem> {
    if asked.ports.is_none() && !asked.need_service() {
        return Vec::new();
    }
    let access = match agent.access() {
        Ok(access) => access,
        Err(error) => return vec![Problem::failed("could not apply its labels", error)],
    };
    loop {
        let view = access.view.borrow().clone();
        let exists = view.service(name).is_some();
        let mut problems = Vec::new();
        for step in wanted(name, asked, endpoints, &view).steps(&view) {
            let changed = if agent.manager().is_ok() {
                access.change(step.change.clone()).await.map(drop)
            } else {
                Err(ApiError::conflict("only a manager can change services").with_help(
                    "start a container with these labels on a manager, or use `overlay service` there",
                ))
            };
            problems.extend(changed.err().map(|error| step.problem(error)));
        }
        // A service that was just created gets its ports and options next.
        if exists || !problems.is_empty() {
            return problems;
        }
    }
}

fn wanted(name: &str, asked: &Labels, endpoints: &[Arc<Attachment>], view: &ClusterView) -> Wanted {
    let known = view.service(name);
    let own = endpoints
        .iter()
        .filter_map(|it| Some(view.networks.get(&it.vni)?.id));
    Wanted {
        id: known.map_or_else(|| ServiceId::from_random(rand::random()), |known| known.id),
        name: name.to_owned(),
        networks: known.map_or_else(|| own.collect(), |known| networks_of(known, view)),
        mode: known.map_or(EndpointMode::Vip, |known| known.mode),
        ports: asked.ports.clone(),
        drain_s: asked.drain_s,
        labels: BTreeMap::new(),
        removed_labels: BTreeSet::new(),
        options: asked.options.clone(),
    }
}
