//! The ways round a container's rules: its interfaces on networks of other drivers.
//!
//! Docker puts a task with published ports on its own `ingress` network, and perhaps on `docker_gwbridge`. The task needs
//! neither, so these interfaces are down while it has rules. Networks that the user has added stay, and are reported.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use overlay_api::ApiError;
use overlay_datapath::control::policy::Subject;
use overlay_docker::engine::Container;
use overlay_model::Attachment;
use tokio::task::spawn_blocking;

use super::networks::Networks;
use crate::{
    docker::driver::DockerDriver,
    host_network::foreign,
    problems::{Kind, Problem},
};

/// Closes them before the container runs, once Docker has made all its interfaces. Returns whether nothing is left to do.
pub(in crate::docker) async fn close_early(
    driver: &DockerDriver,
    namespace: &Path,
    networks: &Networks,
) -> Result<bool, ApiError> {
    let ours = endpoints_in(driver, namespace)?;
    if ours.len() < networks.ours() {
        return Ok(false);
    }
    Ok(!has_rules(driver, &ours) || set_closed(namespace, ours, true).await?)
}

/// The running containers that have networks of other drivers, by identifier.
#[derive(Default)]
pub(super) struct Detours(BTreeMap<String, Known>);

struct Known {
    networks: Networks,
    namespace: PathBuf,
    /// Whether the container had rules when it was last guarded.
    had_rules: Option<bool>,
}

impl Detours {
    pub(super) fn note(
        &mut self,
        driver: &DockerDriver,
        container: &Container,
        networks: Networks,
    ) {
        if !networks.has_ingress && networks.added().is_empty() {
            return self.forget(driver, &container.id);
        }
        let (namespace, had_rules) = (container.namespace.clone(), None);
        self.0.insert(
            container.id.clone(),
            Known {
                networks,
                namespace,
                had_rules,
            },
        );
    }

    /// Follows a change of the container's rules.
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
        let has_rules = has_rules(driver, endpoints);
        if known.had_rules == Some(has_rules) {
            return Ok(());
        }
        let Known {
            networks,
            namespace,
            ..
        } = &*known;
        let problem = (has_rules && !networks.added().is_empty()).then(|| {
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
        set_closed(namespace, ours, has_rules && networks.may_close()).await?;
        known.had_rules = Some(has_rules);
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

fn has_rules(driver: &DockerDriver, endpoints: &[Arc<Attachment>]) -> bool {
    let view = driver
        .agent
        .access()
        .map(|access| access.view.borrow().clone());
    let view = view.unwrap_or_default();
    let mut subjects = endpoints
        .iter()
        .map(|it| Subject::new(it, view.networks.get(&it.vni)));
    subjects.any(|subject| subject.has_lists() && !subject.is_audited)
}

/// Returns whether there are such interfaces.
async fn set_closed(
    namespace: &Path,
    ours: Vec<Arc<Attachment>>,
    is_closed: bool,
) -> Result<bool, ApiError> {
    let path = namespace.to_owned();
    let set = spawn_blocking(move || foreign::set_closed(&path, &ours, is_closed)).await;
    match set.map_err(|panic| ApiError::internal(&panic))? {
        // The container has exited.
        Err(error) if error.is_not_found() => Ok(true),
        set => set.map_err(|error| ApiError::internal(&error)),
    }
}
