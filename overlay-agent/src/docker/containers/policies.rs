//! The rules of Docker's containers. No call of the driver has a container's labels. Unless [`starting`](super::starting) finds
//! them, a new endpoint is closed until its container runs, if any container that may be its own can have rules.

use std::{collections::BTreeMap, path::Path, time::Duration};

use overlay_docker::engine::{
    Container, ContainerId, ContainerState, Engine, EngineError, ListedContainer,
};
use overlay_model::{
    ClusterView, ServiceId, Vni, is_name,
    policy::{self, Direction, EndpointPolicy, Origin, Rules},
};
use tokio::time::timeout;

use super::{
    images::{self, COMPOSE_CONFIGURATION},
    labelled::Labelled,
};
use crate::{
    agent::Agent,
    docker::{
        labels::{self, misspelt},
        translation::service_id,
    },
    problems::Problem,
};

/// The labels by which Compose knows a container.
const PROJECT: &str = "com.docker.compose.project";
const SERVICE: &str = "com.docker.compose.service";

/// How long a start waits for Docker's lists while its API is known to answer, and otherwise. Docker restarts its
/// containers before it serves the API.
const TIMEOUTS: (Duration, Duration) = (Duration::from_secs(2), Duration::from_millis(300));

/// The policy of a new endpoint in a container's namespace, until its labels are read. `id` is that of the container, if it is known.
pub(in crate::docker) async fn pending(
    agent: &Agent,
    namespace: &Path,
    id: Option<&ContainerId>,
) -> EndpointPolicy {
    let is_connected = agent.docker.client.connected().is_some();
    let limit = if is_connected { TIMEOUTS.0 } else { TIMEOUTS.1 };
    let candidates = timeout(limit, candidates(agent, namespace, id)).await;
    let Some(view) = agent.view() else {
        return EndpointPolicy::pending(true);
    };
    if let Ok(Ok(candidates)) = candidates {
        return EndpointPolicy::pending(candidates.iter().any(|it| can_have_rules(it, &view)));
    }
    let labelled = Labelled::new(&agent.settings.data_dir);
    let lacks_lists = match id {
        Some(id) => labelled.lacks_lists(id),
        None => !is_connected && labelled.all_lack_lists(),
    };
    EndpointPolicy::pending(!lacks_lists || view.has_policies())
}

/// The container in a namespace; or else those with labels of rules or services that may be the one.
async fn candidates(
    agent: &Agent,
    namespace: &Path,
    id: Option<&ContainerId>,
) -> Result<Vec<ListedContainer>, EngineError> {
    let engine = agent.docker.client.engine().await?;
    // A running one may only share the namespace.
    if let Some(id) = id
        && let Some(listed) = engine
            .listed(id)
            .await?
            .filter(|it| it.state != ContainerState::Running)
    {
        return Ok(vec![listed]);
    }
    let [from, to] = Direction::BOTH.map(|direction| engine.labelled(direction.label()));
    let named = engine.labelled(labels::SERVICE);
    let mut all =
        <[_; 4]>::from(tokio::try_join!(from, to, named, engine.task_containers())?).concat();
    if all.iter().any(|it| policy::is_in_labels(&it.labels)) {
        Labelled::new(&agent.settings.data_dir).mark(true);
    }
    let inventory = &agent.docker.inventory;
    all.retain(|it| match it.state {
        // It may be joining another network.
        ContainerState::Running => inventory
            .namespace_of(&it.id)
            .is_none_or(|known| known == namespace),
        // Docker Swarm starts no container twice.
        ContainerState::Ended => it.swarm_service.is_none(),
        ContainerState::Created | ContainerState::Restarting | ContainerState::Unknown => true,
    });
    Ok(all)
}

/// The service of which a container is a task. No label takes a task of Docker Swarm from its service, and from its rules.
pub(super) fn service(
    swarm_service: Option<&str>,
    labels: &BTreeMap<String, String>,
    view: &ClusterView,
) -> Option<ServiceId> {
    let by_name = || Some(view.service(labels.get(labels::SERVICE)?)?.id);
    swarm_service.map(service_id).or_else(by_name)
}

fn can_have_rules(container: &ListedContainer, view: &ClusterView) -> bool {
    let service = service(container.swarm_service.as_deref(), &container.labels, view);
    policy::is_in_labels(&container.labels)
        || service.is_some_and(|id| {
            let known = view.services.get(&id);
            known.is_none_or(|it| policy::is_in_labels(&it.labels))
        })
}

/// What a container's own labels say.
pub(super) async fn read(
    agent: &Agent,
    engine: &Engine,
    labels: &BTreeMap<String, String>,
    image: &str,
    is_swarm_task: bool,
) -> Result<(EndpointPolicy, Vec<Problem>), Problem> {
    let mut policy = EndpointPolicy::default();
    if is_swarm_task {
        // Its service has the same lists, unless they come from the image, or the managers have not copied them yet.
        policy.fallback = Rules::of_labels(labels);
        return Ok((policy, Vec::new()));
    }
    let mut problems = misspelt(labels);
    if !policy::is_in_labels(labels) && !labels.contains_key(COMPOSE_CONFIGURATION) {
        return Ok((policy, problems));
    }
    let inherited = match images::labels(&agent.docker.records, engine, image).await {
        Ok(inherited) => inherited,
        // It only loses the names of its project.
        Err(error) if error.is_not_found() && !policy::is_in_labels(labels) => labels.clone(),
        Err(error) => return Err(images::problem("its rules are unknown", &error)),
    };
    for direction in Direction::BOTH {
        let label = direction.label();
        let list = labels.get(label).cloned();
        if list.is_none() || inherited.get(label) != list.as_ref() {
            policy.rules.set(direction, list);
            continue;
        }
        policy.fallback.set(direction, list);
        problems.push(Problem::new(
            format!("its image has the label {label}, too, so that list only restricts it, and adds nothing to another list"),
            "remove the label from the image, and set it on the container",
        ));
    }
    let name = |label| labels.get(label).filter(|name| is_name(name)).cloned();
    policy.origin = match (name(PROJECT), name(SERVICE)) {
        (Some(project), Some(service))
            if labels.get(COMPOSE_CONFIGURATION) != inherited.get(COMPOSE_CONFIGURATION) =>
        {
            Origin::Compose { project, service }
        }
        _ => Origin::Plain,
    };
    Ok((policy, problems))
}

/// Whether the cluster knows the service of a task of Docker's swarm on a network, or the container is no such task.
pub(super) fn is_service_known(container: &Container, view: &ClusterView, vni: Vni) -> bool {
    container.swarm_service.as_ref().is_none_or(|id| {
        let service = view.services.get(&service_id(id));
        service.is_some_and(|service| service.networks.contains_key(&vni))
    })
}

#[cfg(test)]
mod tests {
    use overlay_datapath::control::planner::testing;

    use super::*;
    use crate::testing::blue;

    #[test]
    fn a_container_can_have_rules_unless_it_and_its_service_are_known_to_lack_them() {
        let mut view = ClusterView::default();
        for (name, label) in [("open", "other"), ("db", Direction::From.label())] {
            let mut service = testing::service(1, blue(), "10.1.0.200");
            (service.id, service.name) = (service_id(name), name.to_owned());
            service.labels.insert(label.to_owned(), "none".to_owned());
            view.services.insert(service.id, service.into());
        }
        let own = Direction::To.label();

        for (swarm_service, label, expected) in [
            (None, ("other", ""), false),
            (None, (own, "none"), true),
            (None, (labels::SERVICE, "open"), false),
            (None, (labels::SERVICE, "db"), true),
            (Some("open"), ("other", ""), false),
            (Some("unknown"), ("other", ""), true),
            (Some("db"), (labels::SERVICE, "open"), true),
        ] {
            let container = ListedContainer {
                swarm_service: swarm_service.map(str::to_owned),
                labels: [(label.0.to_owned(), label.1.to_owned())].into(),
                ..ListedContainer::default()
            };

            assert_eq!(can_have_rules(&container, &view), expected, "{container:?}");
        }
    }
}
