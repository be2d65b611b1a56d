//! Which services may have tasks that are about to end. Docker sends no event for tasks, and listing tasks costs the more,
//! the longer the swarm's history is. So they are only listed while Docker has a reason to end some. Pure.

use std::{collections::BTreeMap, time::Duration};

use overlay_docker::engine::EngineService;
use tokio::time::Instant;

/// How long after a change Docker may decide to end tasks.
const ACTIVE_FOR: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Activity {
    /// The version of each service, and when it was first seen.
    versions: BTreeMap<String, (u64, Instant)>,
}

impl Activity {
    /// Treats all services as changed: a node may be drained.
    pub(super) fn reset(&mut self) {
        self.versions.clear();
    }

    /// Takes the list of all services, and returns the identifiers of the active ones.
    pub(super) fn active<'a>(
        &mut self,
        services: impl Iterator<Item = &'a EngineService>,
        now: Instant,
    ) -> Vec<&'a str> {
        let before = std::mem::take(&mut self.versions);
        let mut active = Vec::new();
        for service in services {
            let known = before
                .get(&service.id)
                .filter(|(version, _)| *version == service.version);
            let since = known.map_or(now, |(_, since)| *since);
            self.versions
                .insert(service.id.clone(), (service.version, since));
            if service.is_updating || now < since + ACTIVE_FOR {
                active.push(service.id.as_str());
            }
        }
        active
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_is_active_after_a_change_and_during_an_update() {
        let service = |id: &str, version, is_updating| EngineService {
            id: id.to_owned(),
            version,
            is_updating,
            ..EngineService::default()
        };
        let (mut activity, began) = (Activity::default(), Instant::now());
        let mut services = [service("web", 1, false), service("db", 1, true)];

        assert_eq!(activity.active(services.iter(), began), ["web", "db"]);
        assert_eq!(activity.active(services.iter(), began + ACTIVE_FOR), ["db"]);
        services = [service("web", 2, false), service("db", 1, false)];
        assert_eq!(
            activity.active(services.iter(), began + ACTIVE_FOR),
            ["web"]
        );
        assert_eq!(
            activity.active(services.iter(), began + 2 * ACTIVE_FOR),
            [""; 0]
        );
        activity.reset();
        assert_eq!(
            activity.active(services.iter(), began + 2 * ACTIVE_FOR),
            ["web", "db"]
        );
    }
}
