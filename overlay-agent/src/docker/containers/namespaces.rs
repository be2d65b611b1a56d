//! What the agent has learnt from Docker's API about containers, for the calls of the driver. Those only name an endpoint or a
//! network namespace, and may not wait for that API. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use overlay_model::Attachment;
use parking_lot::Mutex;

/// How long an endpoint may belong to a container that is still starting.
const START_TIME: Duration = Duration::from_mins(2);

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
    /// When the recent endpoints were made, by identifier. The time of day may jump.
    attached: BTreeMap<String, Instant>,
    /// The endpoints whose containers ran when the connection to Docker ended, until Docker lists its containers again.
    ran_before: BTreeSet<String>,
}

impl Namespaces {
    /// Whether the container with this network namespace is known to run.
    pub(in crate::docker) fn is_running(&self, namespace: &Path) -> bool {
        self.0.lock().running.values().any(|it| it == namespace)
    }

    pub(super) fn of_running(&self, container: &str) -> Option<PathBuf> {
        self.0.lock().running.get(container).cloned()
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

    pub(in crate::docker) fn note_attached(&self, endpoint: String, now: Instant) {
        let attached = &mut self.0.lock().attached;
        // Docker may take long for a list that was asked for earlier.
        attached.retain(|_, since| now.duration_since(*since) < 2 * START_TIME);
        attached.insert(endpoint, now);
    }

    /// Whether an endpoint's container may not have run yet when Docker was `asked` for those that run. `started` is when the agent did.
    pub(super) fn may_be_starting(
        &self,
        endpoint: &Attachment,
        started: Instant,
        asked: Instant,
    ) -> bool {
        let attached = self.0.lock().attached.get(&endpoint.id).copied();
        // An endpoint gets its aliases when an agent has seen its container run.
        let since = attached.or(endpoint.aliases.is_empty().then_some(started));
        since.is_some_and(|since| asked.duration_since(since) <= START_TIME)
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::attachment;

    /// By the time of day, these endpoints were made in 1970.
    #[test]
    fn a_step_of_the_clock_ends_no_start() {
        let (namespaces, started) = (Namespaces::default(), Instant::now());
        let (new, inherited, mut seen) = (attachment(1), attachment(2), attachment(3));
        seen.aliases.push("web".to_owned());
        namespaces.note_attached(new.id.clone(), started + START_TIME);

        let starting = |after: u32| {
            let asked = started + Duration::from_secs(1) + START_TIME * after;
            [&new, &inherited, &seen].map(|it| namespaces.may_be_starting(it, started, asked))
        };

        assert_eq!(starting(0), [true, true, false]);
        assert_eq!(starting(1), [true, false, false]);
        assert_eq!(starting(2), [false; 3]);
    }
}
