//! What Docker asks for that could not be done, for `doctor`, `service ls` and the metrics.

use std::collections::BTreeMap;

use overlay_api::ApiError;
use parking_lot::Mutex;
use tracing::{info, warn};

/// The kind of Docker's object that has a problem.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Kind {
    Network,
    Service,
    Container,
    Node,
}

impl Kind {
    pub(crate) const ALL: [Self; 4] = [Self::Network, Self::Service, Self::Container, Self::Node];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Network => "network",
            Self::Service => "service",
            Self::Container => "container",
            Self::Node => "node",
        }
    }
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Problem {
    /// The name of the service that it concerns.
    pub(crate) service: Option<String>,
    pub(crate) detail: String,
    pub(crate) remedy: String,
}

impl Problem {
    pub(crate) fn new(detail: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            service: None,
            detail: detail.into(),
            remedy: remedy.into(),
        }
    }

    /// `what` says what could not be done.
    pub(crate) fn failed(what: &str, error: ApiError) -> Self {
        let remedy = error.help.filter(|help| !help.is_empty());
        let remedy = remedy.unwrap_or_else(|| "fix the cause; the agent keeps retrying".to_owned());
        Self::new(format!("{what}: {}", error.error), remedy)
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

/// The present problems.
#[derive(Debug, Default)]
pub(crate) struct Problems(Mutex<BTreeMap<Kind, Vec<Problem>>>);

impl Problems {
    /// Replaces all of one kind, and logs the new ones.
    pub(crate) fn set(&self, kind: Kind, problems: Vec<Problem>) {
        let mut all = self.0.lock();
        let before = all.entry(kind).or_default();
        for Problem { detail, remedy, .. } in problems.iter().filter(|it| !before.contains(it)) {
            // The swarms differ for a moment after every change of Docker's.
            if kind == Kind::Node {
                info!(help = remedy, "{detail}");
            } else {
                warn!(help = remedy, "{detail}");
            }
        }
        *before = problems;
    }

    pub(crate) fn all(&self) -> Vec<Problem> {
        self.0.lock().values().flatten().cloned().collect()
    }

    pub(crate) fn count(&self, kind: Kind) -> usize {
        self.0.lock().get(&kind).map_or(0, Vec::len)
    }

    pub(crate) fn of_service(&self, name: &str) -> Vec<String> {
        let all = self.0.lock();
        let own = all.values().flatten();
        let own = own.filter(|problem| problem.service.as_deref() == Some(name));
        own.map(|problem| problem.detail.clone()).collect()
    }
}
