//! What the agent has learnt from Docker's API about containers, for the calls of the driver. Those only name an endpoint or a
//! network namespace, and may not wait for that API. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use parking_lot::Mutex;

use super::networks::Networks;

/// All of it is in memory only, and outlives a connection to Docker. After a restart of the agent, the first comparison of
/// the containers rebuilds it.
#[derive(Debug, Default)]
pub(in crate::docker) struct Namespaces(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Those of the containers that are known to run, by identifier.
    running: BTreeMap<String, PathBuf>,
    /// Those of containers whose ports come from a label.
    with_labelled_ports: BTreeSet<PathBuf>,
    /// Those of starting tasks on Docker's ingress network, with their networks, by endpoint.
    closing: BTreeMap<String, (PathBuf, Networks)>,
    /// The endpoints whose containers ran when the connection to Docker ended, until Docker lists its containers again.
    ran_before: BTreeSet<String>,
}

impl Namespaces {
    /// Whether the container with this network namespace is known to run.
    pub(in crate::docker) fn is_running(&self, namespace: &Path) -> bool {
        self.0.lock().running.values().any(|it| it == namespace)
    }

    pub(super) fn note_running(&self, container: String, namespace: PathBuf) {
        self.0.lock().running.insert(container, namespace);
    }

    pub(super) fn retain_running(&self, is_listed: impl Fn(&str) -> bool) {
        self.0.lock().running.retain(|id, _| is_listed(id));
    }

    /// `namespace` is that of a container with endpoints of this driver.
    pub(super) fn forget(&self, container: &str, namespace: Option<&Path>) {
        let mut state = self.0.lock();
        state.running.remove(container);
        if let Some(namespace) = namespace {
            state.with_labelled_ports.remove(namespace);
        }
    }

    /// Whether the container's ports come from a label. Docker cannot revoke such ports.
    pub(in crate::docker) fn has_labelled_ports(&self, namespace: &Path) -> bool {
        self.0.lock().with_labelled_ports.contains(namespace)
    }

    pub(super) fn note_labelled_ports(&self, namespace: PathBuf) {
        self.0.lock().with_labelled_ports.insert(namespace);
    }

    /// The task with this endpoint must not start before its interfaces on Docker's own networks are closed.
    pub(in crate::docker) fn begin_closing(
        &self,
        endpoint: String,
        namespace: PathBuf,
        networks: Networks,
    ) {
        self.0
            .lock()
            .closing
            .insert(endpoint, (namespace, networks));
    }

    pub(in crate::docker) fn closing(&self, endpoint: &str) -> Option<(PathBuf, Networks)> {
        self.0.lock().closing.get(endpoint).cloned()
    }

    pub(in crate::docker) fn end_closing(&self, endpoint: &str) {
        self.0.lock().closing.remove(endpoint);
    }

    /// The connection to Docker has ended while the containers of these endpoints ran.
    pub(super) fn note_interruption(&self, endpoints: impl Iterator<Item = String>) {
        self.0.lock().ran_before.extend(endpoints);
    }

    /// The endpoints of all interruptions since the last call.
    pub(super) fn take_interrupted(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.0.lock().ran_before)
    }
}
