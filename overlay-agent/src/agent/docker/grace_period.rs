//! The services of Docker Swarm that may lack tasks without a warning.

use std::{collections::BTreeMap, time::Duration};

use overlay_docker::engine::EngineService;
use tokio::time::Instant;

/// Time for the first task of a service that was deployed or scaled.
const START_TIME: Duration = Duration::from_mins(1);

/// Every service, by name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Excused(BTreeMap<String, Seen>);

#[derive(Clone, Copy, Debug)]
struct Seen {
    version: u64,
    /// When this version was first listed.
    since: Instant,
    /// It is scaled to zero, done, or being updated.
    is_on_purpose: bool,
}

impl Excused {
    pub(crate) fn update(&mut self, services: &[EngineService], now: Instant) {
        let seen = |service: &EngineService| {
            let known = self
                .0
                .get(&service.name)
                .filter(|it| it.version == service.version);
            Seen {
                version: service.version,
                since: known.map_or(now, |it| it.since),
                is_on_purpose: service.is_at_rest || service.is_updating,
            }
        };
        self.0 = services
            .iter()
            .map(|it| (it.name.clone(), seen(it)))
            .collect();
    }

    pub(crate) fn is_on_purpose(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|it| it.is_on_purpose)
    }

    /// Also while its first task may be starting.
    pub(crate) fn contains(&self, name: &str, now: Instant) -> bool {
        self.0
            .get(name)
            .is_some_and(|it| it.is_on_purpose || now < it.since + START_TIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_is_excused_at_rest_and_for_a_while_after_each_change() {
        let (mut excused, mut now) = (Excused::default(), Instant::now());
        for (version, is_at_rest, expected) in [
            (1, false, true),
            (1, false, false),
            (2, true, true),
            (2, true, true),
            (3, false, true),
            (3, false, false),
        ] {
            let service = EngineService {
                name: "web".to_owned(),
                version,
                is_at_rest,
                ..EngineService::default()
            };
            excused.update(&[service], now);

            assert_eq!(excused.contains("web", now), expected, "version {version}");
            now += START_TIME;
        }
    }
}
