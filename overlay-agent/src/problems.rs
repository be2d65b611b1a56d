//! What should be so and is not, for `doctor`, `status` and the metrics. Whoever reports a problem tries again after
//! [`Problems::retry_delay`], and withdraws it once it is mended.

use std::{collections::BTreeMap, time::Duration};

use overlay_api::ApiError;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{info, warn};

/// The shortest and the longest time between two attempts.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(30));

pub(crate) const RETRYING: &str = "fix the cause; the agent keeps retrying";

/// What has a problem.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Kind {
    /// The socket at which Docker finds the driver.
    Driver,
    Network,
    Service,
    Container,
    Node,
    /// A container with rules that has a network of another driver.
    Policy,
    DataPlane,
    /// The routes for a container's replies.
    Routes,
    /// An endpoint's file.
    File,
    /// An address or a group that other nodes must learn.
    Announcement,
    Group,
    /// The path to another node.
    Path,
    /// A worker's connection to the managers.
    Managers,
    /// The DNS server's sockets in a container.
    Names,
}

impl Kind {
    pub(crate) const OF_DOCKER: [Self; 4] =
        [Self::Network, Self::Service, Self::Container, Self::Node];

    /// These end with the data plane.
    pub(crate) const OF_PLANE: [Self; 8] = [
        Self::DataPlane,
        Self::Routes,
        Self::File,
        Self::Announcement,
        Self::Group,
        Self::Path,
        Self::Managers,
        Self::Names,
    ];

    pub(crate) fn all() -> impl Iterator<Item = Self> {
        [Self::Driver, Self::Policy]
            .into_iter()
            .chain(Self::OF_DOCKER)
            .chain(Self::OF_PLANE)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Driver => "driver",
            Self::Network => "network",
            Self::Service => "service",
            Self::Container => "container",
            Self::Node => "node",
            Self::Policy => "policy",
            Self::DataPlane => "data-plane",
            Self::Routes => "routes",
            Self::File => "file",
            Self::Announcement => "announcement",
            Self::Group => "group",
            Self::Path => "path",
            Self::Managers => "managers",
            Self::Names => "names",
        }
    }
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Problem {
    /// The name of the service that it concerns.
    pub(crate) service: Option<String>,
    pub(crate) detail: String,
    pub(crate) remedy: String,
    /// Whether it breaks traffic or the start of a task. Some kinds always do.
    pub(crate) is_outage: bool,
    /// For a path: the packets of which none arrives.
    pub(crate) blocked: Option<Blocked>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Blocked {
    Unencrypted,
    Encrypted,
    Tcp,
}

impl Problem {
    pub(crate) fn new(detail: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            service: None,
            detail: detail.into(),
            remedy: remedy.into(),
            is_outage: false,
            blocked: None,
        }
    }

    /// `what` says what could not be done.
    pub(crate) fn failed(what: &str, error: ApiError) -> Self {
        let remedy = error.help.filter(|help| !help.is_empty());
        let remedy = remedy.unwrap_or_else(|| RETRYING.to_owned());
        Self::new(format!("{what}: {}", error.error), remedy)
    }

    #[must_use]
    pub(crate) fn outage(self) -> Self {
        Self {
            is_outage: true,
            ..self
        }
    }

    #[must_use]
    pub(crate) fn blocking(self, packets: Blocked) -> Self {
        Self {
            blocked: Some(packets),
            ..self
        }
    }

    #[must_use]
    pub(crate) fn of_service(self, name: &str) -> Self {
        Self {
            service: Some(name.to_owned()),
            detail: format!("service {name}: {}", self.detail),
            ..self
        }
    }
}

/// A problem in the list.
#[derive(Clone, Debug)]
pub(crate) struct Listed {
    pub(crate) kind: Kind,
    pub(crate) problem: Problem,
    pub(crate) since: Instant,
}

/// The present problems, by kind and object. An object is known by any text that is unique in its kind.
#[derive(Debug, Default)]
pub(crate) struct Problems(Mutex<BTreeMap<(Kind, String), Vec<Listed>>>);

impl Problems {
    /// Replaces those of an object, and logs the new ones.
    pub(crate) fn report(
        &self,
        kind: Kind,
        object: &str,
        problems: impl IntoIterator<Item = Problem>,
    ) {
        let (mut all, key) = (self.0.lock(), (kind, object.to_owned()));
        let before = all.remove(&key).unwrap_or_default();
        // An object whose cause changes has not been well in between.
        let first = before.first().filter(|_| !object.is_empty());
        let list = |problem: Problem| {
            let known = before.iter().find(|it| it.problem == problem);
            let Problem { detail, remedy, .. } = &problem;
            match (known, kind) {
                (Some(_), _) => {}
                // The swarms differ for a moment after every change of Docker's.
                (None, Kind::Node) => info!(help = remedy, "{detail}"),
                (None, _) => warn!(help = remedy, "{detail}"),
            }
            let since = known.or(first).map_or_else(Instant::now, |it| it.since);
            Listed {
                kind,
                problem,
                since,
            }
        };
        let listed: Vec<Listed> = problems.into_iter().map(list).collect();
        if !listed.is_empty() {
            all.insert(key, listed);
        }
    }

    /// The same for those that one comparison finds for all objects of a kind.
    pub(crate) fn set(&self, kind: Kind, problems: Vec<Problem>) {
        self.report(kind, "", problems);
    }

    pub(crate) fn resolve(&self, kind: Kind, object: &str) {
        self.report(kind, object, None);
    }

    pub(crate) fn clear(&self, kinds: &[Kind]) {
        self.0.lock().retain(|(kind, _), _| !kinds.contains(kind));
    }

    pub(crate) fn all(&self) -> Vec<Listed> {
        self.0.lock().values().flatten().cloned().collect()
    }

    pub(crate) fn of(&self, kind: Kind, object: &str) -> Vec<Listed> {
        let all = self.0.lock();
        all.get(&(kind, object.to_owned()))
            .cloned()
            .unwrap_or_default()
    }

    pub(crate) fn objects(&self, kind: Kind) -> Vec<String> {
        let all = self.0.lock();
        let keys = all.keys().filter(|key| key.0 == kind);
        keys.map(|(_, object)| object.clone()).collect()
    }

    /// As long as the object has had its problem, which doubles with each attempt. `None` if it has none.
    pub(crate) fn retry_delay(&self, kind: Kind, object: &str) -> Option<Duration> {
        let age = self
            .of(kind, object)
            .iter()
            .map(|it| it.since.elapsed())
            .min()?;
        Some(age.clamp(RETRY_DELAYS.0, RETRY_DELAYS.1))
    }

    /// The shortest one of a kind.
    pub(crate) fn next_retry(&self, kind: Kind) -> Option<Duration> {
        let objects = self.objects(kind).into_iter();
        objects
            .filter_map(|object| self.retry_delay(kind, &object))
            .min()
    }

    /// How many each kind has, by its name.
    pub(crate) fn counts(&self, kinds: impl IntoIterator<Item = Kind>) -> Vec<(&'static str, u64)> {
        let all = self.all();
        let count = |kind| all.iter().filter(|it| it.kind == kind).count() as u64;
        kinds
            .into_iter()
            .map(|kind| (kind.name(), count(kind)))
            .collect()
    }

    pub(crate) fn of_service(&self, name: &str) -> Vec<String> {
        let all = self.0.lock();
        let own = all.values().flatten().map(|it| &it.problem);
        let own = own.filter(|problem| problem.service.as_deref() == Some(name));
        own.map(|problem| problem.detail.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn attempts_slow_down_whatever_the_cause_and_end_with_the_problem() {
        let (problems, mut delays) = (Problems::default(), Vec::new());

        for cause in 0..10 {
            problems.report(Kind::File, "one", [Problem::new(cause.to_string(), "")]);
            let delay = problems.next_retry(Kind::File).unwrap();
            delays.push(delay.as_millis());
            sleep(delay).await;
        }

        assert_eq!(
            delays,
            [
                250, 250, 500, 1000, 2000, 4000, 8000, 16_000, 30_000, 30_000
            ]
        );
        assert_eq!(
            problems.counts([Kind::File, Kind::Path]),
            [("file", 1), ("path", 0)]
        );
        problems.resolve(Kind::File, "one");
        assert_eq!(problems.next_retry(Kind::File), None);
    }
}
