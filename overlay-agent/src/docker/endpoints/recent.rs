//! Tells the endpoints that Docker has lost from those whose containers are still starting. Docker lists neither. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use overlay_model::Attachment;

/// How long an endpoint may belong to a container that is still starting.
const START_TIME: Duration = Duration::from_mins(2);

/// Endpoints are known by their identifiers.
#[derive(Debug, Default)]
pub(super) struct Recent {
    /// When this agent made the endpoints. The time of day may jump.
    attached: BTreeMap<String, Instant>,
    /// Those whose containers ran when the connection to Docker ended, until Docker lists its containers again.
    ran_before: BTreeSet<String>,
}

impl Recent {
    pub(super) fn note_attached(&mut self, endpoint: String, now: Instant) {
        self.attached.insert(endpoint, now);
    }

    pub(super) fn note_detached(&mut self, endpoint: &str) {
        self.attached.remove(endpoint);
    }

    /// The connection to Docker has ended while the containers of these endpoints ran.
    pub(super) fn note_interruption(&mut self, endpoints: impl Iterator<Item = String>) {
        self.ran_before.extend(endpoints);
    }

    /// Those of `unlisted` whose containers must have run by the time that Docker was `asked` for its list. `started` is when the
    /// agent did.
    pub(super) fn lost(
        &mut self,
        mut unlisted: Vec<Arc<Attachment>>,
        started: Instant,
        asked: Instant,
    ) -> Vec<Arc<Attachment>> {
        let is_recent = |since: Instant| asked.duration_since(since) <= START_TIME;
        let ran_before = std::mem::take(&mut self.ran_before);
        unlisted.retain(|it| {
            // An endpoint gets its aliases when an agent has seen its container run.
            let inherited = it.aliases.is_empty().then_some(started);
            let since = self.attached.get(&it.id).copied().or(inherited);
            ran_before.contains(&it.id) || !since.is_some_and(is_recent)
        });
        unlisted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::attachment;

    /// By the time of day, these endpoints were made in 1970.
    #[test]
    fn a_step_of_the_clock_ends_no_start() {
        let (mut recent, started) = (Recent::default(), Instant::now());
        let (new, inherited, mut seen) = (attachment(1), attachment(2), attachment(3));
        seen.aliases.push("web".to_owned());
        recent.note_attached(new.id.clone(), started + START_TIME);
        let all = [new, inherited, seen].map(Arc::new);

        let mut starting = |after: u32| {
            let asked = started + Duration::from_secs(1) + START_TIME * after;
            let lost = recent.lost(all.to_vec(), started, asked);
            all.each_ref().map(|it| !lost.contains(it))
        };

        assert_eq!(starting(0), [true, true, false]);
        assert_eq!(starting(1), [true, false, false]);
        assert_eq!(starting(2), [false; 3]);
    }

    #[test]
    fn an_endpoint_whose_container_ran_before_docker_stopped_is_not_starting() {
        let (mut recent, now) = (Recent::default(), Instant::now());
        let ran = vec![Arc::new(attachment(1))];
        recent.note_attached(ran[0].id.clone(), now);
        assert_eq!(recent.lost(ran.clone(), now, now), []);

        recent.note_interruption([ran[0].id.clone()].into_iter());

        assert_eq!(recent.lost(ran.clone(), now, now), ran);
    }
}
