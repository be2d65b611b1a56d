//! The ways round a container's rules: its interfaces on networks of other drivers.
//!
//! Docker puts a task with published ports on its own `ingress` network, and perhaps on `docker_gwbridge`. The task needs
//! neither, so these interfaces are down while it has rules, or may have some. Networks that the user has added stay, and are reported.
//! Without rules, the interface on `ingress` is [confined](ingress) to the replies of Docker's routing mesh.

use std::{
    collections::BTreeSet,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::Arc,
};

use overlay_api::ApiError;
use overlay_datapath::control::policy::Subject;
use overlay_docker::engine::Container;
use overlay_kernel::netlink;
use overlay_model::{
    Attachment, ClusterNetwork, ClusterView, Protocol, PublishedPort, policy::RuleState,
};
use tokio::task::spawn_blocking;
use tracing::warn;

use super::networks::Networks;
use crate::{
    agent::Agent,
    docker::{changes::ClusterChanges, endpoints::attached},
    host_network::{
        foreign::{self, OtherNetworks},
        ingress,
    },
    member::Plane,
    problems::{Kind, Problem},
};

/// Closes or confines the interfaces that Docker has made so far, before the container runs. This needs no answer of Docker's API, and
/// nothing that an earlier call has found out. Returns whether the container has several networks with names.
pub(in crate::docker) async fn guard_early(
    agent: &Agent,
    namespace: &Path,
) -> Result<bool, ApiError> {
    let ours = endpoints_in(agent, namespace)?;
    let (path, endpoints) = (namespace.to_owned(), ours.clone());
    let Some(others) = in_container(move || OtherNetworks::find(&path, &endpoints)).await? else {
        return Ok(true);
    };
    let has_several = ours.len() > 1 || others.has_added;
    if others.ingress.is_some() {
        let mut wanted = Wanted::of(agent, others, &ours)?;
        // Docker may have further networks to join, and those may need the gateway.
        if wanted.rules == RuleState::Present {
            wanted.rules = RuleState::Unknown;
        }
        wanted.apply(namespace, others, ours).await?;
    }
    Ok(has_several)
}

/// Does the same whenever the cluster gives a running container its first rules, or takes its last. [`Detours`] only knows the
/// containers that Docker's API has shown, which may take long after a start of the agent.
pub(in crate::docker) async fn follow_rules(agent: Arc<Agent>) {
    let mut cluster = ClusterChanges::new(&agent);
    let mut before = None;
    loop {
        let view = agent.view();
        if let (Some(view), Ok(plane)) = (&view, agent.plane()) {
            for namespace in with_other_rules(&plane, before.as_deref(), view) {
                if let Err(error) = guard_early(&agent, &namespace).await {
                    warn!(%error, namespace = %namespace.display(), "could not apply a container's rules to Docker's own networks; trying again when Docker has listed it");
                }
            }
            before = Some(Arc::clone(view));
        } else {
            before = None;
        }
        cluster.next().await;
    }
}

/// The namespaces of Docker's containers whose rules differ between the views.
fn with_other_rules(
    plane: &Plane,
    before: Option<&ClusterView>,
    view: &ClusterView,
) -> BTreeSet<PathBuf> {
    // Every start changes the leases.
    if before.is_some_and(|it| it.services == view.services && it.networks == view.networks) {
        return BTreeSet::new();
    }
    let directory = plane.shared.directory();
    let changed = directory
        .iter()
        .filter(|it| it.is_dockers && have_rules_changed(it, before, view));
    changed.map(|it| it.netns.clone()).collect()
}

/// Without an earlier view, any rules are new.
fn have_rules_changed(
    endpoint: &Attachment,
    before: Option<&ClusterView>,
    view: &ClusterView,
) -> bool {
    let rules = |view| rules_of(endpoint, view, None);
    let Some(before) = before else {
        return rules(view) != RuleState::Absent;
    };
    // Nearly all changes are of other services, and the rules take longer to find.
    let service = endpoint.service;
    let is_alike = before.networks.get(&endpoint.vni) == view.networks.get(&endpoint.vni)
        && service.is_none_or(|id| before.services.get(&id) == view.services.get(&id));
    !is_alike && rules(before) != rules(view)
}

/// `None` if the container has exited, or has no namespace yet.
pub(super) async fn in_container<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, netlink::Error> + Send + 'static,
) -> Result<Option<T>, ApiError> {
    match spawn_blocking(work).await {
        Ok(Ok(result)) => Ok(Some(result)),
        Ok(Err(error)) if error.is_not_found() => Ok(None),
        Ok(Err(error)) => Err(ApiError::internal(&error)),
        Err(panic) => Err(ApiError::internal(&panic)),
    }
}

/// What a container's interfaces of other drivers depend on.
#[derive(Clone, Eq, PartialEq)]
struct Wanted {
    rules: RuleState,
    /// The targets of its UDP ports in Docker's routing mesh.
    udp_ports: Vec<RangeInclusive<u16>>,
    /// Whether rules for these ports would also take the replies to our own clients. On Docker's gateway, the programs give those a source
    /// address. During a migration, the clients are Docker's.
    are_replies_alike: bool,
}

impl Wanted {
    fn of(
        agent: &Agent,
        others: OtherNetworks,
        ours: &[Arc<Attachment>],
    ) -> Result<Self, ApiError> {
        let view = agent
            .view()
            .ok_or_else(|| ApiError::unavailable("this node has not rejoined its cluster yet"))?;
        let desired = agent.plane()?.shared.desired();
        // A static cluster has no view.
        let rules = (ours.iter()).map(|it| rules_of(it, &view, desired.network_by_vni(it.vni)));
        let service = ours.iter().find_map(|it| view.services.get(&it.service?));
        let service = service.filter(|_| others.ingress.is_some());
        let docker = service.map(|it| it.docker()).unwrap_or_default();
        let ports = service.into_iter().flat_map(|it| &it.ports);
        let ports = ports.filter(|it| it.protocol == Protocol::Udp && docker.publishes(it));
        Ok(Self {
            rules: rules.max().unwrap_or(RuleState::Unknown),
            udp_ports: ports.map(PublishedPort::targets).collect(),
            are_replies_alike: !docker.is_moving()
                && !ours.iter().any(|it| it.has_docker_gateway()),
        })
    }

    async fn apply(
        self,
        namespace: &Path,
        others: OtherNetworks,
        ours: Vec<Arc<Attachment>>,
    ) -> Result<(), ApiError> {
        let path = namespace.to_owned();
        let rules = if others.are_extra() {
            self.rules
        } else {
            RuleState::Absent
        };
        let applied = in_container(move || {
            foreign::guard(&path, &ours, rules)?;
            let Some(subnet) = others.ingress else {
                return Ok(());
            };
            let mut ports = self.udp_ports;
            if self.are_replies_alike && !ports.is_empty() && ingress::is_routed_by_host(subnet)? {
                ports.clear();
            }
            ingress::confine(&path, subnet, &ports)
        });
        applied.await.map(drop)
    }
}

/// The view counts where it has the endpoint's network or service. The data plane follows it later, and that is not reported here.
fn rules_of(
    endpoint: &Attachment,
    view: &ClusterView,
    network: Option<&ClusterNetwork>,
) -> RuleState {
    let mut subject = Subject::new(endpoint, view.networks.get(&endpoint.vni).or(network));
    let service = endpoint
        .service
        .or(subject.own.service.as_ref().map(|it| it.id));
    if let Some(service) = service.and_then(|id| view.services.get(&id)) {
        subject.own.service = Some((&**service).into());
    }
    subject.enforced_rules()
}

/// The networks of a running container, some of which are of other drivers.
pub(super) struct Detours {
    networks: Networks,
    /// As of the last time that it was guarded.
    applied: Option<Wanted>,
}

impl Detours {
    pub(super) fn of(networks: Networks) -> Option<Self> {
        let applied = None;
        (networks.others() != OtherNetworks::default()).then_some(Self { networks, applied })
    }

    /// Follows a change of the container's rules or ports.
    pub(super) async fn guard(
        &mut self,
        agent: &Agent,
        container: &Container,
    ) -> Result<(), ApiError> {
        let (others, endpoints) = (self.networks.others(), attached(agent, container));
        if endpoints.is_empty() {
            return Ok(());
        }
        let wanted = Wanted::of(agent, others, &endpoints)?;
        if self.applied.as_ref() == Some(&wanted) {
            return Ok(());
        }
        let problem = (wanted.rules == RuleState::Present && others.has_added).then(|| {
            Problem::new(
                format!(
                    "container {} can get round its rules on networks of other drivers: {}",
                    container.name,
                    self.networks.added().join(", ")
                ),
                "its rules, also those of a shared network, only cover networks of this driver; disconnect it from the others, or move them over with `overlay migrate`",
            )
        });
        agent
            .problems
            .report(Kind::Policy, container.id.as_str(), problem);
        let ours = endpoints_in(agent, &container.namespace)?;
        wanted
            .clone()
            .apply(&container.namespace, others, ours)
            .await?;
        self.applied = Some(wanted);
        Ok(())
    }
}

fn endpoints_in(agent: &Agent, namespace: &Path) -> Result<Vec<Arc<Attachment>>, ApiError> {
    let plane = agent.plane()?;
    let directory = plane.shared.directory();
    Ok(directory.all_of_path(namespace).cloned().collect())
}

#[cfg(test)]
mod tests {
    use overlay_datapath::control::planner::testing;
    use overlay_model::{ClusterService, policy::Direction};

    use super::*;
    use crate::testing::{attachment, blue};

    #[test]
    fn the_rules_of_a_service_count_before_its_task_has_them() {
        let open = testing::service(1, blue(), "10.1.0.200");
        let mut guarded = open.clone();
        guarded
            .labels
            .insert(Direction::From.label().to_owned(), "none".to_owned());
        let rules = |copied: &ClusterService, latest: Option<&ClusterService>| {
            let (mut task, mut view) = (attachment(1), ClusterView::default());
            task.policy.service = Some(copied.into());
            view.services
                .extend(latest.map(|it| (it.id, it.clone().into())));
            rules_of(&task, &view, None)
        };

        assert_eq!(rules(&open, Some(&guarded)), RuleState::Present);
        assert_eq!(rules(&guarded, Some(&open)), RuleState::Absent);
        assert_eq!(rules(&guarded, None), RuleState::Present);
    }
}
