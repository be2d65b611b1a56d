//! Remembers which containers have no rules among their labels. dockerd restarts its containers before it serves its API, and those must
//! not be closed meanwhile.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use overlay_docker::engine::{Container, ContainerId, ListedContainer};
use overlay_model::{chain, policy};
use tracing::{debug, warn};

#[derive(Debug)]
pub(super) struct Labelled {
    /// It has an empty file for each such container that dockerd may restart, named by its identifier. Labels never change, and a
    /// missing file proves nothing, so these are not synced.
    without_lists: PathBuf,
    /// A file that exists while some container has rules. It is for starts whose container cannot be told, as before Docker 28.
    marker: PathBuf,
}

impl Labelled {
    pub(super) fn new(data_dir: &Path) -> Self {
        Self {
            without_lists: data_dir.join("docker/without-rules"),
            marker: data_dir.join("docker/has-rules"),
        }
    }

    pub(super) fn lacks_lists(&self, container: &ContainerId) -> bool {
        self.without_lists.join(container.as_str()).exists()
    }

    pub(super) fn all_lack_lists(&self) -> bool {
        self.marker.try_exists().is_ok_and(|exists| !exists)
    }

    /// Takes a running container that has an endpoint.
    pub(super) fn note(&self, container: &Container) {
        if policy::is_in_labels(&container.labels) {
            self.mark(true);
        } else if container.swarm_service.is_none() {
            self.note_without_lists(&container.id);
        }
    }

    fn note_without_lists(&self, container: &ContainerId) {
        let write = || {
            overlay_files::create_directory(&self.without_lists)?;
            fs::write(self.without_lists.join(container.as_str()), "")
        };
        if !self.lacks_lists(container)
            && let Err(error) = overlay_files::blocking(write)
        {
            warn!(%error, %container, "could not note that a container has no rules; after a restart of Docker, it will be closed until Docker's API answers");
        }
    }

    /// Takes all containers that Docker has, whether they run or not.
    pub(super) fn note_all(&self, containers: &[ListedContainer]) {
        self.mark(containers.iter().any(|it| policy::is_in_labels(&it.labels)));
        let ids: BTreeSet<&str> = containers.iter().map(|it| it.id.as_str()).collect();
        let files = overlay_files::blocking(|| fs::read_dir(&self.without_lists));
        for file in files.into_iter().flatten().flatten() {
            if !ids.contains(&*file.file_name().to_string_lossy())
                && let Err(error) = overlay_files::remove(&file.path())
            {
                debug!(
                    error = chain(&error),
                    "could not forget a removed container"
                );
            }
        }
    }

    pub(super) fn mark(&self, has_any: bool) {
        let marked = match (has_any, self.marker.exists()) {
            (true, false) => {
                overlay_files::replace(&self.marker, &self.marker.with_extension("new"), b"")
            }
            (false, true) => overlay_files::remove(&self.marker),
            _ => Ok(()),
        };
        if let Err(error) = marked {
            warn!(
                error = chain(&error),
                "could not note whether containers have rules"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_proves_that_a_container_has_no_rules() {
        let data = tempfile::tempdir().unwrap();
        let labelled = Labelled::new(data.path());
        let [web, removed] = ["web", "removed"].map(ContainerId::new);
        assert!(!labelled.lacks_lists(&web));

        for container in [&web, &removed] {
            labelled.note_without_lists(container);
        }
        labelled.note_all(&[ListedContainer {
            id: web.clone(),
            ..ListedContainer::default()
        }]);

        let next = Labelled::new(data.path());
        assert!(next.lacks_lists(&web));
        assert!(!next.lacks_lists(&removed));
    }
}
