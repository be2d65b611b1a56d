//! When the invitation of a worker pauses. Docker writes each of its tasks to the disks of the managers and the worker, and starts one
//! every second. Pure.

use std::time::Duration;

use tokio::time::Instant;

/// How long a node may go on answering before a pause. That outlasts an election among the managers.
const PATIENCE: Duration = Duration::from_secs(30);

/// `overlay setup` on a worker waits longer than this for an invitation, before it concludes that there is no cluster.
const PAUSE: Duration = Duration::from_secs(30);

/// What a node has last answered.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Heard {
    /// It needs another task, once the managers accept its secret.
    Asks,
    /// It has failed or joined, and another task would most likely say the same.
    Outcome,
}

/// The invitations of one node, for as long as it needs them.
#[derive(Debug, Default)]
pub(super) struct Pace {
    answering_since: Option<Instant>,
    /// When the latest pause began.
    paused: Option<Instant>,
}

impl Pace {
    pub(super) fn is_paused(&self, now: Instant) -> bool {
        self.paused.is_some_and(|began| now < began + PAUSE)
    }

    /// After the first pause, a node gets one attempt at a time.
    pub(super) fn note(&mut self, heard: Heard, now: Instant) {
        let since = *self.answering_since.get_or_insert(now);
        if now >= since + PATIENCE || self.paused.is_some() && heard == Heard::Outcome {
            (self.answering_since, self.paused) = (None, Some(now));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds of the first five minutes in which a node that always gives this answer gets a task.
    fn tasks(heard: Heard) -> Vec<u64> {
        let (mut pace, start) = (Pace::default(), Instant::now());
        let mut has_task = |second: &u64| {
            let now = start + Duration::from_secs(*second);
            let is_invited = !pace.is_paused(now);
            if is_invited {
                pace.note(heard, now);
            }
            is_invited
        };
        (0..300).filter(|second| has_task(second)).collect()
    }

    #[test]
    fn a_node_that_keeps_failing_gets_two_attempts_a_minute() {
        let expected = (0..=30).chain((60..300).step_by(30));

        assert_eq!(tasks(Heard::Outcome), expected.collect::<Vec<_>>());
    }

    #[test]
    fn a_node_that_asks_has_time_to_join_after_each_pause() {
        let expected = (0..300).filter(|second| second % 60 <= 30);

        assert_eq!(tasks(Heard::Asks), expected.collect::<Vec<_>>());
    }
}
