//! The ways round a container's rules: its interfaces on networks of other drivers.
//!
//! Docker puts a task with published ports on its own `ingress` network, and perhaps on `docker_gwbridge`. The task needs
//! neither, so these interfaces are down while it has rules. Networks that the user has added stay, and are reported.
//! Without rules, the interface on `ingress` is [confined](ingress) to the replies of Docker's routing mesh.

use std::{
    collections::BTreeMap,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::Arc,
};

use overlay_api::ApiError;
use overlay_datapath::control::policy::Subject;
use overlay_docker::engine::Container;
use overlay_model::{Attachment, Protocol, PublishedPort};
use tokio::task::spawn_blocking;

use super::networks::Networks;
use crate::{
    docker::driver::DockerDriver,
    host_network::{foreign, ingress},
    problems::{Kind, Problem},
};

/// Closes or confines them before the container runs, once Docker has made all its interfaces. Returns whether nothing is left to do.
pub(in crate::docker) async fn close_early(
    driver: &DockerDriver,
    namespace: &Path,
    networks: &Networks,
) -> Result<bool, ApiError> {
    let ours = endpoints_in(driver, namespace)?;
    if ours.len() < networks.ours() {
        return Ok(false);
    }
    let wanted = Wanted::of(driver, networks, &ours);
    wanted.apply(namespace, networks, ours).await
}

/// What a container's interfaces of other drivers depend on.
#[derive(Clone, Eq, PartialEq)]
struct Wanted {
    has_rules: bool,
    /// The targets of its UDP ports in Docker's routing mesh.
    udp_ports: Vec<RangeInclusive<u16>>,
    /// Whether rules for these ports would also take the replies to our own clients. On Docker's gateway, the programs give those a source
    /// address. During a migration, the clients are Docker's.
    are_replies_alike: bool,
}

impl Wanted {
    fn of(driver: &DockerDriver, networks: &Networks, ours: &[Arc<Attachment>]) -> Self {
        let view = driver.agent.access().map(|it| it.view.borrow().clone());
        let view = view.unwrap_or_default();
        let mut subjects = ours
            .iter()
            .map(|it| Subject::new(it, view.networks.get(&it.vni)));
        let service = ours.iter().find_map(|it| view.services.get(&it.service?));
        let service = service.filter(|_| networks.ingress.is_some());
        let docker = service.map(|it| it.docker()).unwrap_or_default();
        let ports = service.into_iter().flat_map(|it| &it.ports);
        let ports = ports.filter(|it| it.protocol == Protocol::Udp && docker.publishes(it));
        Self {
            has_rules: subjects.any(|it| it.has_lists() && !it.is_audited),
            udp_ports: ports.map(PublishedPort::targets).collect(),
            are_replies_alike: !docker.is_moving()
                && !ours.iter().any(|it| it.has_docker_gateway()),
        }
    }

    /// Returns whether the container has such interfaces yet.
    async fn apply(
        self,
        namespace: &Path,
        networks: &Networks,
        ours: Vec<Arc<Attachment>>,
    ) -> Result<bool, ApiError> {
        let (path, subnet) = (namespace.to_owned(), networks.ingress);
        let is_closed = self.has_rules && networks.may_close();
        let applied = spawn_blocking(move || {
            let has_any = foreign::set_closed(&path, &ours, is_closed)?;
            let Some(subnet) = subnet.filter(|_| !is_closed) else {
                return Ok(has_any);
            };
            let mut ports = self.udp_ports;
            if self.are_replies_alike && !ports.is_empty() && ingress::is_routed_by_host(subnet)? {
                ports.clear();
            }
            ingress::confine(&path, subnet, &ports)
        });
        match applied.await.map_err(|panic| ApiError::internal(&panic))? {
            // The container has exited.
            Err(error) if error.is_not_found() => Ok(true),
            applied => applied.map_err(|error| ApiError::internal(&error)),
        }
    }
}

/// The running containers that have networks of other drivers, by identifier.
#[derive(Default)]
pub(super) struct Detours(BTreeMap<String, Known>);

struct Known {
    networks: Networks,
    namespace: PathBuf,
    /// As of the last time that it was guarded.
    applied: Option<Wanted>,
}

impl Detours {
    pub(super) fn note(
        &mut self,
        driver: &DockerDriver,
        container: &Container,
        networks: Networks,
    ) {
        if networks.ingress.is_none() && networks.added().is_empty() {
            return self.forget(driver, &container.id);
        }
        let (namespace, applied) = (container.namespace.clone(), None);
        self.0.insert(
            container.id.clone(),
            Known {
                networks,
                namespace,
                applied,
            },
        );
    }

    /// Follows a change of the container's rules or ports.
    pub(super) async fn guard(
        &mut self,
        driver: &DockerDriver,
        container: &Container,
        endpoints: &[Arc<Attachment>],
    ) -> Result<(), ApiError> {
        let Some(known) = self
            .0
            .get_mut(&container.id)
            .filter(|_| !endpoints.is_empty())
        else {
            return Ok(());
        };
        let wanted = Wanted::of(driver, &known.networks, endpoints);
        if known.applied.as_ref() == Some(&wanted) {
            return Ok(());
        }
        let Known {
            networks,
            namespace,
            ..
        } = &*known;
        let problem = (wanted.has_rules && !networks.added().is_empty()).then(|| {
            Problem::new(
                format!(
                    "container {} can get round its rules on networks of other drivers: {}",
                    container.name,
                    networks.added().join(", ")
                ),
                "its rules, also those of a shared network, only cover networks of this driver; disconnect it from the others, or move them over (see docs/migration.md)",
            )
        });
        driver
            .agent
            .problems
            .report(Kind::Policy, &namespace.to_string_lossy(), problem);
        let ours = endpoints_in(driver, namespace)?;
        wanted.clone().apply(namespace, networks, ours).await?;
        known.applied = Some(wanted);
        Ok(())
    }

    pub(super) fn forget(&mut self, driver: &DockerDriver, id: &str) {
        if let Some(known) = self.0.remove(id) {
            driver
                .agent
                .problems
                .resolve(Kind::Policy, &known.namespace.to_string_lossy());
        }
    }
}

fn endpoints_in(driver: &DockerDriver, namespace: &Path) -> Result<Vec<Arc<Attachment>>, ApiError> {
    let plane = driver.agent.plane()?;
    let directory = plane.shared.directory();
    Ok(directory.all_of_path(namespace).cloned().collect())
}
